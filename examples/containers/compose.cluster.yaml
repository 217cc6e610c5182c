# Extends compose.yaml to three servers that require a token: see docs/guides/containers.md.
x-server: &server
  extends: { file: compose.yaml, service: raft }
  environment:
    RAFT_PEERS: raft=raft:12000,raft-2=raft-2:12000,raft-3=raft-3:12000
    RAFT_TOKEN_FILE: /run/secrets/root-token
  secrets: [root-token]
  # A member of a cluster holds the store twice while it catches up from a snapshot.
  mem_limit: 1536m

x-application: &application
  environment:
    RAFT_ENDPOINTS: raft:12000,raft-2:12000,raft-3:12000
    RAFT_TOKEN_FILE: /run/secrets/app-token
  secrets: [app-token]

services:
  raft:
    <<: *server
    command: raft-server raft 12000 --host 0.0.0.0 --data-dir /raft
    ports: ["127.0.0.1:8001:12000"]  # For the dashboard.
  raft-2:
    <<: *server
    command: raft-server raft-2 12000 --host 0.0.0.0 --data-dir /raft
    volumes: ["raft-2:/raft"]
  raft-3:
    <<: *server
    command: raft-server raft-3 12000 --host 0.0.0.0 --data-dir /raft
    volumes: ["raft-3:/raft"]
  migrate:
    <<: *application
    # The other services depend on migrate, so they all stop before any server. They do not wait for the servers'
    # health, so they start even if one server is broken.
    depends_on:
      raft: { condition: service_started }
      raft-2: { condition: service_started }
      raft-3: { condition: service_started }
  web: *application
  worker: *application
  beat: *application

secrets:
  root-token: { file: secrets/root-token }
  app-token: { file: secrets/app-token }

volumes:
  raft-2:
  raft-3:
