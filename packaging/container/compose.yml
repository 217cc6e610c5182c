# Three nodes on one machine: docker compose -f packaging/container/compose.yml up --detach
#
# Clients need a certificate: before version 28, Docker lets neighbours of this machine reach the ports of 127.0.0.1.
# docs/operations/deployment.md shows how to copy one from the volume. Clients then use 127.0.0.1:12000 to 12002.
x-node: &node
  image: raft-server:latest
  restart: unless-stopped
  stop_grace_period: 30s
  mem_limit: 1536m
  depends_on: { certificates: { condition: service_completed_successfully } }
  environment:
    RAFT_HOST: 0.0.0.0
    # The store's quota and the buffers. If you raise them, raise mem_limit: see docs/reference/limits.md#memory.
    RAFT_MAX_STORE_MIB: 256
    RAFT_MAX_KEYS: 500000
    RAFT_MAX_BUFFER_MIB: 64
    RAFT_PEERS: node_0=node-0:12000,node_1=node-1:12000,node_2=node-2:12000
    RAFT_TLS_CA: /certs/ca.crt
    RAFT_TLS_CLIENT_AUTH: "true"
    # For the health check and the CLI. Each node has a certificate of its own.
    RAFT_ENDPOINTS: 127.0.0.1:12000
    RAFT_TLS_CERT: /certs/client.crt
    RAFT_TLS_KEY: /certs/client.key
  healthcheck:
    test: ["CMD", "raft-server", "client", "probe", "live", "--endpoints", "127.0.0.1:12000", "--timeout", "2000"]
    interval: 10s
services:
  # Makes the certificates anew with each `up`, by the same authority. Running nodes read them by themselves.
  certificates:
    image: raft-server:latest
    command: ["certs", "--dir", "/certs", "--ca-key", "ca.key", "node_0=node-0", "node_1=node-1", "node_2=node-2"]
    # The CA's key stays in the working directory, whose volume no node mounts.
    volumes: ["ca:/var/lib/raft", "certs:/certs"]
  node-0:
    <<: *node
    command: ["node_0", "12000", "--tls-cert", "/certs/node_0.crt", "--tls-key", "/certs/node_0.key"]
    ports: ["127.0.0.1:12000:12000"]
    volumes: ["node-0:/var/lib/raft", "certs:/certs:ro"]
  node-1:
    <<: *node
    command: ["node_1", "12000", "--tls-cert", "/certs/node_1.crt", "--tls-key", "/certs/node_1.key"]
    ports: ["127.0.0.1:12001:12000"]
    volumes: ["node-1:/var/lib/raft", "certs:/certs:ro"]
  node-2:
    <<: *node
    command: ["node_2", "12000", "--tls-cert", "/certs/node_2.crt", "--tls-key", "/certs/node_2.key"]
    ports: ["127.0.0.1:12002:12000"]
    volumes: ["node-2:/var/lib/raft", "certs:/certs:ro"]
volumes:
  ca:
  certs:
  node-0:
  node-1:
  node-2:
