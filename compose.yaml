# Three nodes on this machine, which form a cluster by themselves. docs/operations.md#containers explains it.
#
#   docker compose up --detach        # or podman compose
#   docker compose exec n1 gramme status
#
# Programs on this machine reach n1 from another address, so they need TLS as well as the token:
#
#   docker compose cp n1:/etc/gramme/token . && docker compose cp n1:/etc/gramme/ca.pem .
#   REDISCLI_AUTH=$(cat token) redis-cli --tls --cacert ca.pem -p 7401 incr visits

x-hardened: &hardened
  image: gramme
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges"]

x-settings: &settings
  GRAMME_CLUSTER__SEED_FILE: /etc/gramme/seed.toml
  GRAMME_CLUSTER__SEEDS: n1:7402,n2:7402,n3:7402
  GRAMME_STORAGE__DATA_DIR: /var/lib/gramme/data
  GRAMME_LISTEN__HTTP: 0.0.0.0:7400
  GRAMME_LISTEN__RESP: 0.0.0.0:7401
  GRAMME_LISTEN__PEER: 0.0.0.0:7402
  GRAMME_SERVER__REDIS_ROLE: standalone
  GRAMME_SECURITY__TOKEN_FILE: /etc/gramme/token
  GRAMME_TLS__CERT: /etc/gramme/node.pem
  GRAMME_TLS__KEY: /etc/gramme/node.key
  GRAMME_TLS__CA: /etc/gramme/ca.pem
  GRAMME_TLS__CLIENTS: required
  # For the command line in the container.
  GRAMME_NODE: https://localhost:7400
  GRAMME_CA: /etc/gramme/ca.pem
  GRAMME_TOKEN_FILE: /etc/gramme/token

x-node: &node
  <<: *hardened
  command: [server]
  restart: unless-stopped
  depends_on:
    seed: { condition: service_completed_successfully }
  stop_grace_period: 60s
  ulimits:
    nofile: 65536

services:
  # Writes the seed, the token and the certificate once. It mounts their volume where the image lets its user write.
  seed:
    <<: *hardened
    network_mode: none
    command: [cluster, seed, n1, n2, n3, --partitions, "256", --out, /var/lib/gramme]
    volumes: ["secret:/var/lib/gramme"]
  n1:
    <<: *node
    environment: { <<: *settings, GRAMME_NODE__NAME: n1 }
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401"]
    volumes: ["secret:/etc/gramme:ro", "n1:/var/lib/gramme"]
  n2:
    <<: *node
    environment: { <<: *settings, GRAMME_NODE__NAME: n2 }
    volumes: ["secret:/etc/gramme:ro", "n2:/var/lib/gramme"]
  n3:
    <<: *node
    environment: { <<: *settings, GRAMME_NODE__NAME: n3 }
    volumes: ["secret:/etc/gramme:ro", "n3:/var/lib/gramme"]

volumes:
  secret:
  n1:
  n2:
  n3:
