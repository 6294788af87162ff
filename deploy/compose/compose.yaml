# Runs a three-region mesh on a three-datacenter Cassandra cluster, all on one Docker host:
#
#   docker compose -f deploy/compose/compose.yaml up --build
#   docker compose -f deploy/compose/compose.yaml run --rm setup    # prints the link that creates the first admin
#
# For ScyllaDB, see compose.scylla.yaml. These ports are published on 127.0.0.1:
#
#   8081-8083  each region's edge, with the web client
#   9401-9403  the admin port of each region's first core, with the console at /console/
#   9090       Prometheus; Alertmanager is at 9093 and Grafana at 3000
#
# To see that no acknowledged message is lost, kill a region:
#
#   docker compose -f deploy/compose/compose.yaml kill eu-west-store eu-west-core-1 eu-west-core-2 eu-west-edge eu-west-worker
#
# Backups go to ./trial-backups, or to the folder in HEARTH_BACKUPS, which `down --volumes` keeps. Empty it before you
# start a new mesh. They contain the uploaded files of eu-west only.
#
# Do not use this in production: each datacenter has one server, all share one disk, and clients connect without TLS.
# See docs/guides/deploy.md.
name: hearth-cassandra

x-node: &node
  image: hearth
  volumes: [config:/config:ro]
  healthcheck:
    test: [CMD, hearth, ready]
    interval: 10s
    start_period: 5m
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

x-cassandra: &cassandra
  CASSANDRA_SEEDS: eu-west-store
  CASSANDRA_ENDPOINT_SNITCH: GossipingPropertyFileSnitch
  MAX_HEAP_SIZE: 768M
  HEAP_NEWSIZE: 192M

x-store: &store
  image: hearth-trial-store
  pull_policy: never
  # The image has no variables for the two settings that Hearth requires.
  entrypoint: [bash, -ec]
  command:
    - |
      sed -i '/^commitlog_sync/d; /^paxos_variant/d' /etc/cassandra/cassandra.yaml
      printf '\ncommitlog_sync: batch\npaxos_variant: v2\n' >> /etc/cassandra/cassandra.yaml
      hearth upkeep --config /config/hosts/$$CASSANDRA_DC-core-1/core.toml &
      exec docker-entrypoint.sh cassandra -f
  healthcheck:
    # A server opens its CQL port after it has joined the cluster.
    test: [CMD, bash, -c, ": < /dev/tcp/127.0.0.1/9042"]
    interval: 5s
    start_period: 10m

x-redis: &redis
  image: redis:7
  # Holds only transient state that a region's edges share, so persistence is off.
  command: ["redis-server", "--save", "", "--appendonly", "no", "--maxmemory", "128mb", "--maxmemory-policy", "volatile-ttl"]

services:
  # Writes each node's configuration, certificate and keys from trial/plan.toml. Later runs keep the keys.
  prepare:
    image: hearth
    build: { context: ../.., dockerfile: deploy/Dockerfile }
    pull_policy: never
    command: [init, /plan/plan.toml, --out, /var/lib/hearth/hosts, --days, "1825"]
    volumes:
      # A new volume takes its owner from this directory of the image.
      - config:/var/lib/hearth
      - ./trial:/plan:ro

  # Docker creates a missing folder for root.
  backup-folder:
    image: debian:bookworm-slim
    command: [chown, "65532:65532", /var/backups/hearth]
    volumes: [&backups "${HEARTH_BACKUPS:-./trial-backups}:/var/backups/hearth"]

  # Creates keyspaces and tables. Run it again after changing the plan.
  schema:
    image: hearth
    pull_policy: never
    command: ["admin", "schema", "apply", "--config", "/config/hosts/eu-west-core-1/core.toml"]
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
    command: ["admin", "account", "setup", "--admin", "http://eu-west-core-1:9400", "--token-file", "/config/hosts/secrets/admin.token"]
    volumes: [config:/config:ro]

  # Runs any other hearth command: docker compose run --rm admin …
  admin:
    image: hearth
    profiles: [by-hand]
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
    build: { context: ../.., dockerfile: deploy/Dockerfile, target: trial-store }
    environment: { <<: *cassandra, CASSANDRA_DC: eu-west }
    depends_on:
      prepare: { condition: service_completed_successfully }
    volumes: [config:/config:ro, eu-west-cassandra:/var/lib/cassandra]

  eu-west-redis:
    <<: *redis

  eu-west-core-1:
    <<: *core
    command: [core]
    environment: { HEARTH_CONFIG: /config/hosts/eu-west-core-1/core.toml }
    ports: ["127.0.0.1:9401:9400"]

  eu-west-core-2:
    <<: *core
    command: [core]
    environment: { HEARTH_CONFIG: /config/hosts/eu-west-core-2/core.toml }

  eu-west-worker:
    <<: *core
    command: [worker]
    environment: { HEARTH_CONFIG: /config/hosts/eu-west-worker/worker.toml }
    volumes: [config:/config:ro, eu-west-services:/var/lib/hearth, *backups]
    depends_on:
      schema: { condition: service_completed_successfully }
      backup-folder: { condition: service_completed_successfully }

  eu-west-edge:
    <<: *edge
    command: [edge]
    environment: { HEARTH_CONFIG: /config/hosts/eu-west-edge/edge.toml }
    ports: ["127.0.0.1:8081:8080"]

  us-east-store:
    <<: *store
    environment: { <<: *cassandra, CASSANDRA_DC: us-east }
    volumes: [config:/config:ro, us-east-cassandra:/var/lib/cassandra]
    # Servers must join the cluster one at a time.
    depends_on:
      eu-west-store: { condition: service_healthy }

  us-east-redis:
    <<: *redis

  us-east-core-1:
    <<: *core
    command: [core]
    environment: { HEARTH_CONFIG: /config/hosts/us-east-core-1/core.toml }
    ports: ["127.0.0.1:9402:9400"]

  us-east-core-2:
    <<: *core
    command: [core]
    environment: { HEARTH_CONFIG: /config/hosts/us-east-core-2/core.toml }

  us-east-worker:
    <<: *core
    command: [worker]
    environment: { HEARTH_CONFIG: /config/hosts/us-east-worker/worker.toml }
    volumes: [config:/config:ro, us-east-services:/var/lib/hearth]

  us-east-edge:
    <<: *edge
    command: [edge]
    environment: { HEARTH_CONFIG: /config/hosts/us-east-edge/edge.toml }
    ports: ["127.0.0.1:8082:8080"]

  ap-south-store:
    <<: *store
    environment: { <<: *cassandra, CASSANDRA_DC: ap-south }
    volumes: [config:/config:ro, ap-south-cassandra:/var/lib/cassandra]
    # Servers must join the cluster one at a time.
    depends_on:
      us-east-store: { condition: service_healthy }

  ap-south-redis:
    <<: *redis

  ap-south-core-1:
    <<: *core
    command: [core]
    environment: { HEARTH_CONFIG: /config/hosts/ap-south-core-1/core.toml }
    ports: ["127.0.0.1:9403:9400"]

  ap-south-core-2:
    <<: *core
    command: [core]
    environment: { HEARTH_CONFIG: /config/hosts/ap-south-core-2/core.toml }

  ap-south-worker:
    <<: *core
    command: [worker]
    environment: { HEARTH_CONFIG: /config/hosts/ap-south-worker/worker.toml }
    volumes: [config:/config:ro, ap-south-services:/var/lib/hearth]

  ap-south-edge:
    <<: *edge
    command: [edge]
    environment: { HEARTH_CONFIG: /config/hosts/ap-south-edge/edge.toml }
    ports: ["127.0.0.1:8083:8080"]

volumes:
  config:
  prometheus:
  eu-west-cassandra:
  eu-west-services:
  us-east-cassandra:
  us-east-services:
  ap-south-cassandra:
  ap-south-services:
