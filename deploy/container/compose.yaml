# Three nodes on this machine, each in a container, with certificates and a token as on machines of their own:
#
#   gramme cluster init n1 n2 n3 --out shop
#   podman compose --file deploy/container/compose.yaml up       # or docker compose
#
# See how they are:
#
#   podman compose --file deploy/container/compose.yaml exec n1 /bin/gramme status --node https://n1:7400 \
#     --ca /etc/gramme/ca.pem --token-file /etc/gramme/token
#
# Only programs on this machine reach the ports of n1, and they need the token, and TLS with the authority's ca.pem.

x-node: &node
  image: gramme
  restart: on-failure
  environment:
    GRAMME_TLS__CLIENTS: required
  depends_on:
    prepare: { condition: service_completed_successfully }
  # At least 30 seconds more than server.drain_seconds.
  stop_grace_period: 60s
  ulimits:
    nofile: 65536
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges"]

services:
  # The nodes run as user 7400, who cannot read your private files. This copies each node's settings into a volume of its own, and hands
  # over the volumes, including data that an earlier release wrote as root. It runs with every `up`.
  prepare:
    image: docker.io/library/busybox:1.37
    network_mode: none
    command:
      - sh
      - -ec
      - |
        for node in n1 n2 n3; do cp -Rp /shop/$$node/. /settings/$$node; done
        chown -R 7400:7400 /settings/* /data/*
    volumes:
      - "${SHOP:-../../shop}/n1:/shop/n1:ro"
      - "${SHOP:-../../shop}/n2:/shop/n2:ro"
      - "${SHOP:-../../shop}/n3:/shop/n3:ro"
      - "n1-settings:/settings/n1"
      - "n2-settings:/settings/n2"
      - "n3-settings:/settings/n3"
      - "n1:/data/n1"
      - "n2:/data/n2"
      - "n3:/data/n3"
  n1:
    <<: *node
    hostname: n1
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401"]
    volumes: ["n1-settings:/etc/gramme:ro", "n1:/var/lib/gramme"]
  n2:
    <<: *node
    hostname: n2
    volumes: ["n2-settings:/etc/gramme:ro", "n2:/var/lib/gramme"]
  n3:
    <<: *node
    hostname: n3
    volumes: ["n3-settings:/etc/gramme:ro", "n3:/var/lib/gramme"]

volumes:
  n1:
  n2:
  n3:
  n1-settings:
  n2-settings:
  n3-settings:
