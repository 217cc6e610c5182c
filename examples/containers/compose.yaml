# A Django and Celery application without Redis: see docs/guides/containers.md.
x-container: &container
  read_only: true
  tmpfs: [/tmp]
  restart: unless-stopped
  stop_grace_period: 30s  # Without it, Podman 4 kills a container at once.

x-application: &application
  <<: *container
  build: .
  environment:
    RAFT_ENDPOINTS: raft:12000
    SECRET_KEY: only-for-this-example
  volumes: ["database:/database"]
  depends_on:
    migrate: { condition: service_completed_successfully }

services:
  raft:
    <<: *container
    build: { context: ., target: server }
    command: raft-server raft 12000 --single --host 0.0.0.0 --advertise raft:12000 --insecure --data-dir /raft
    environment: { RAFT_MAX_STORE_MIB: 256, RAFT_MAX_KEYS: 500000, RAFT_MAX_BUFFER_MIB: 64 }
    mem_limit: 1g  # What a single server needs for these limits: see docs/reference/limits.md#memory.
    volumes: ["raft:/raft"]
    healthcheck:
      test: [CMD, raft-server, client, probe, ready, --endpoints, "127.0.0.1:12000"]
      interval: 10s
      start_period: 30s
      start_interval: 1s
  migrate:
    <<: *application
    command: python manage.py migrate
    restart: "no"
    depends_on:
      raft: { condition: service_healthy }
  web:
    <<: *application
    command: gunicorn mysite.wsgi --bind 0.0.0.0:8000 --workers 2
    ports: ["127.0.0.1:8000:8000"]
  worker:
    <<: *application
    command: celery --app mysite worker --concurrency 2
    stop_grace_period: 1m  # A task that takes longer is killed at a deployment, and runs again.
  beat:
    <<: *application
    command: celery --app mysite beat --scheduler raft_py.celery:RaftScheduler

volumes:
  database:
  raft:
