# Replaces Cassandra with ScyllaDB. This file has never been run, and neither has Hearth on ScyllaDB.
# Its servers do not run `hearth upkeep`, so nothing repairs or purges them.
#
#   docker compose -f deploy/compose/compose.yaml -f deploy/compose/compose.scylla.yaml up --build
name: hearth

x-store: &store
  image: scylladb/scylla:2026.2
  build: !reset null
  pull_policy: missing
  entrypoint: !reset null
  environment: !reset null
  healthcheck:
    # `nodetool status` lists every server, so look for this one's own line.
    test: ["CMD-SHELL", "nodetool status | grep -Eq \"^UN +$$(hostname -i) \""]
    timeout: 10s

services:
  eu-west-store:
    <<: *store
    command:
      - --seeds=eu-west-store
      - --endpoint-snitch=GossipingPropertyFileSnitch
      - --dc=eu-west
      - --rack=rack1
      - --smp=1
      - --memory=1G
      - --overprovisioned=1
      # With the default backend, three servers on one host exceed fs.aio-max-nr.
      - --reactor-backend=epoll
      # Sync to disk before acknowledging a write.
      - --commitlog-sync=batch
    volumes: !override [eu-west-data:/var/lib/scylla]

  us-east-store:
    <<: *store
    command:
      - --seeds=eu-west-store
      - --endpoint-snitch=GossipingPropertyFileSnitch
      - --dc=us-east
      - --rack=rack1
      - --smp=1
      - --memory=1G
      - --overprovisioned=1
      - --reactor-backend=epoll
      - --commitlog-sync=batch
    volumes: !override [us-east-data:/var/lib/scylla]

  ap-south-store:
    <<: *store
    command:
      - --seeds=eu-west-store
      - --endpoint-snitch=GossipingPropertyFileSnitch
      - --dc=ap-south
      - --rack=rack1
      - --smp=1
      - --memory=1G
      - --overprovisioned=1
      - --reactor-backend=epoll
      - --commitlog-sync=batch
    volumes: !override [ap-south-data:/var/lib/scylla]

volumes:
  eu-west-data:
  us-east-data:
  ap-south-data:
