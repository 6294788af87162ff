# Runs a three-region mesh on a three-datacenter ScyllaDB cluster, all on one Docker host:
#
#   docker compose -f deploy/compose/compose.yaml up --build
#   docker compose -f deploy/compose/compose.yaml run --rm setup    # prints the link that creates the first admin
#
# For Cassandra, add -f deploy/compose/compose.cassandra.yaml. These ports are published on 127.0.0.1:
#
#   8081-8083  each region's edge, with the web client
#   9401-9403  the admin port of each region's first core, with the console at /console/
#   9090       Prometheus; Alertmanager is at 9093 and Grafana at 3000
#
# To see that no acknowledged message is lost, kill a region:
#
#   docker compose -f deploy/compose/compose.yaml kill eu-west-store eu-west-core-1 eu-west-core-2 eu-west-edge eu-west-worker
#
# Do not use this in production: each datacenter has one server, all share one disk, and clients connect without TLS.
# See docs/guides/deploy.md.
name: hearth

x-node: &node
  image: hearth
  volumes: [config:/config:ro]
  restart: unless-stopped
  pull_policy: never
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # More than shutdown_delay_s + drain_timeout_s + stop_timeout_s + 3
  stop_grace_period: 50s

x-core: &core
  <<: *node
  depends_on:
    schema: { condition: service_completed_successfully }

x-edge: &edge
  <<: *node
  depends_on:
    prepare: { condition: service_completed_successfully }

x-store: &store
  image: scylladb/scylla:2025.4
  healthcheck:
    # `nodetool status` lists every server, so look for this one's own line.
    test: ["CMD-SHELL", "nodetool status | grep -Eq \"^UN +$$(hostname -i) \""]
    interval: 5s
    timeout: 10s
    retries: 60

x-redis: &redis
  image: redis:7
  # Holds only transient state that a region's edges share, so persistence is off.
  command: ["redis-server", "--save", "", "--appendonly", "no", "--maxmemory", "128mb", "--maxmemory-policy", "volatile-ttl"]

services:
  # Creates the CA, certificates, keys and configuration files on the first run, and renews the
  # certificates on later runs.
  prepare:
    build: { context: ../.., dockerfile: deploy/Dockerfile, target: shell }
    user: root
    entrypoint: ["/bin/sh", "-c", "/prepare.sh /config /world.toml && chown -R 65532:65532 /config"]
    volumes:
      - config:/config
      - ./prepare.sh:/prepare.sh:ro
      - ../../topology/worlds/three-regions.toml:/world.toml:ro

  # Creates keyspaces and tables. Run it again after changing the world file.
  schema:
    image: hearth
    build: { context: ../.., dockerfile: deploy/Dockerfile }
    command: ["admin", "schema", "apply", "--config", "/config/eu-west-core-1/config.toml"]
    volumes: [config:/config:ro]
    # A server accepts CQL connections a little after it has joined.
    restart: on-failure:10
    depends_on:
      prepare: { condition: service_completed_successfully }
      eu-west-store: { condition: service_healthy }
      us-east-store: { condition: service_healthy }
      ap-south-store: { condition: service_healthy }

  # Prints the link that creates the first admin.
  setup:
    image: hearth
    profiles: [by-hand]
    command: ["admin", "account", "setup", "--admin", "http://eu-west-core-1:9400", "--token-file", "/config/admin.token"]
    volumes: [config:/config:ro]

  # Runs any other hearth command: docker compose run --rm admin …
  admin:
    image: hearth
    profiles: [by-hand]
    environment: { HEARTH_DATA: /config }
    volumes: [config:/config:ro]

  prometheus:
    image: prom/prometheus:v3.5.0
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ../prometheus/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/rules.yml:/etc/prometheus/rules.yml:ro
      - ./targets:/etc/prometheus/targets:ro
      - prometheus:/prometheus

  alertmanager:
    image: prom/alertmanager:v0.28.1
    ports: ["127.0.0.1:9093:9093"]
    volumes: [../prometheus/alertmanager.yml:/etc/alertmanager/alertmanager.yml:ro]

  grafana:
    image: grafana/grafana:12.1.0
    ports: ["127.0.0.1:3000:3000"]
    environment: { GF_AUTH_ANONYMOUS_ENABLED: "true" }
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana/dashboards:/var/lib/grafana/dashboards:ro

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
      # Sync to disk before acknowledging a write.
      - --commitlog-sync=batch
    volumes: [eu-west-data:/var/lib/scylla]

  eu-west-redis:
    <<: *redis

  eu-west-core-1:
    <<: *core
    command: ["core", "--config", "/config/eu-west-core-1/config.toml"]
    ports: ["127.0.0.1:9401:9400"]

  eu-west-core-2:
    <<: *core
    command: ["core", "--config", "/config/eu-west-core-2/config.toml"]

  eu-west-worker:
    <<: *core
    command: ["worker", "--config", "/config/eu-west-worker-1/config.toml"]
    volumes: [config:/config:ro, eu-west-services:/var/lib/hearth]

  eu-west-edge:
    <<: *edge
    command: ["edge", "--config", "/config/eu-west-edge-1/config.toml"]
    ports: ["127.0.0.1:8081:8080"]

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
      # Sync to disk before acknowledging a write.
      - --commitlog-sync=batch
    volumes: [us-east-data:/var/lib/scylla]
    # Servers must join the cluster one at a time.
    depends_on:
      eu-west-store: { condition: service_healthy }

  us-east-redis:
    <<: *redis

  us-east-core-1:
    <<: *core
    command: ["core", "--config", "/config/us-east-core-1/config.toml"]
    ports: ["127.0.0.1:9402:9400"]

  us-east-core-2:
    <<: *core
    command: ["core", "--config", "/config/us-east-core-2/config.toml"]

  us-east-worker:
    <<: *core
    command: ["worker", "--config", "/config/us-east-worker-1/config.toml"]
    volumes: [config:/config:ro, us-east-services:/var/lib/hearth]

  us-east-edge:
    <<: *edge
    command: ["edge", "--config", "/config/us-east-edge-1/config.toml"]
    ports: ["127.0.0.1:8082:8080"]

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
      # Sync to disk before acknowledging a write.
      - --commitlog-sync=batch
    volumes: [ap-south-data:/var/lib/scylla]
    # Servers must join the cluster one at a time.
    depends_on:
      us-east-store: { condition: service_healthy }

  ap-south-redis:
    <<: *redis

  ap-south-core-1:
    <<: *core
    command: ["core", "--config", "/config/ap-south-core-1/config.toml"]
    ports: ["127.0.0.1:9403:9400"]

  ap-south-core-2:
    <<: *core
    command: ["core", "--config", "/config/ap-south-core-2/config.toml"]

  ap-south-worker:
    <<: *core
    command: ["worker", "--config", "/config/ap-south-worker-1/config.toml"]
    volumes: [config:/config:ro, ap-south-services:/var/lib/hearth]

  ap-south-edge:
    <<: *edge
    command: ["edge", "--config", "/config/ap-south-edge-1/config.toml"]
    ports: ["127.0.0.1:8083:8080"]

volumes:
  config:
  prometheus:
  eu-west-data:
  eu-west-services:
  us-east-data:
  us-east-services:
  ap-south-data:
  ap-south-services:
