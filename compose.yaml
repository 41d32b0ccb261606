# Three raft nodes on one host, for evaluation. To survive the loss of a host, run each node on its own host.
#
#   export ORCHESTRAY_RAFT_SECRET=… ORCHESTRAY_PASSWORD=… ORCHESTRAY_API_PASSWORD=…
#   docker compose up --build
#
# docs/deploy/containers.md shows how to register servers.

x-node: &node
  image: orchestray
  pull_policy: never # orc-1 builds it
  init: true # reaps Ray's orphaned processes
  restart: unless-stopped
  stop_grace_period: 20s
  shm_size: 128m # for Ray's object store
  environment:
    ORCHESTRAY_RAFT_SECRET: ${ORCHESTRAY_RAFT_SECRET:?at least 16 characters, the same for all}
    ORCHESTRAY_PASSWORD: ${ORCHESTRAY_PASSWORD:?of MySQLTopologyUser}
    ORCHESTRAY_API_PASSWORD: ${ORCHESTRAY_API_PASSWORD:?of the user dba in the API and on the web page}
  networks: [orchestray]

services:
  orc-1:
    <<: *node
    build: .
    pull_policy: build
    command: &command
      [serve, --config, /etc/orchestray/orchestray.conf.json, --config, /etc/orchestray/node.json]
    ports: ["127.0.0.1:3001:3000"]
    volumes:
      - ./deploy/docker/orchestray.conf.json:/etc/orchestray/orchestray.conf.json:ro
      - ./deploy/docker/orc-1.json:/etc/orchestray/node.json:ro
      - orc-1:/var/lib/orchestray
  orc-2:
    <<: *node
    command: *command
    ports: ["127.0.0.1:3002:3000"]
    volumes:
      - ./deploy/docker/orchestray.conf.json:/etc/orchestray/orchestray.conf.json:ro
      - ./deploy/docker/orc-2.json:/etc/orchestray/node.json:ro
      - orc-2:/var/lib/orchestray
  orc-3:
    <<: *node
    command: *command
    ports: ["127.0.0.1:3003:3000"]
    volumes:
      - ./deploy/docker/orchestray.conf.json:/etc/orchestray/orchestray.conf.json:ro
      - ./deploy/docker/orc-3.json:/etc/orchestray/node.json:ro
      - orc-3:/var/lib/orchestray

networks:
  orchestray: {}

volumes:
  orc-1: {}
  orc-2: {}
  orc-3: {}
