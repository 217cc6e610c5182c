# Extends compose.yaml to three servers that require a token: see docs/guides/containers.md.
x-server: &server
  extends: { file: compose.yaml, service: raft }
  environment:
    RAFT_PEERS: raft=raft:12000,raft-2=raft-2:12000,raft-3=raft-3:12000
    RAFT_TOKEN_FILE: /run/secrets/root-token
  secrets: [root-token]

x-application: &application
  environment:
    RAFT_ENDPOINTS: raft:12000,raft-2:12000,raft-3:12000
    RAFT_TOKEN_FILE: /run/secrets/app-token
  secrets: [app-token]

services:
  raft:
    <<: *server
    command: raft-server raft 12000 --host 0.0.0.0 --data-dir /raft
  raft-2:
    <<: *server
    command: raft-server raft-2 12000 --host 0.0.0.0 --data-dir /raft
    volumes: ["raft-2:/raft"]
  raft-3:
    <<: *server
    command: raft-server raft-3 12000 --host 0.0.0.0 --data-dir /raft
    volumes: ["raft-3:/raft"]
  migrate: *application
  web: *application
  worker: *application
  beat: *application

secrets:
  root-token: { file: secrets/root-token }
  app-token: { file: secrets/app-token }

volumes:
  raft-2:
  raft-3:
