# Replaces ScyllaDB with Cassandra:
#
#   docker compose -f deploy/compose/compose.yaml -f deploy/compose/compose.cassandra.yaml up --build
name: hearth-cassandra

x-environment: &environment
  CASSANDRA_SEEDS: eu-west-store
  CASSANDRA_ENDPOINT_SNITCH: GossipingPropertyFileSnitch
  MAX_HEAP_SIZE: 768M
  HEAP_NEWSIZE: 192M

x-store: &store
  image: cassandra:5.0
  # The image has no variables for the two settings that Hearth requires.
  entrypoint: [bash, -ec]
  command:
    - |
      sed -i '/^commitlog_sync/d; /^paxos_variant/d' /etc/cassandra/cassandra.yaml
      printf '\ncommitlog_sync: batch\npaxos_variant: v2\n' >> /etc/cassandra/cassandra.yaml
      exec docker-entrypoint.sh cassandra -f
  healthcheck:
    # A server opens its CQL port after it has joined the cluster.
    test: [CMD, bash, -c, ": < /dev/tcp/127.0.0.1/9042"]
    start_period: 5m

services:
  eu-west-store:
    <<: *store
    environment: { <<: *environment, CASSANDRA_DC: eu-west }
    volumes: [eu-west-cassandra:/var/lib/cassandra]

  us-east-store:
    <<: *store
    environment: { <<: *environment, CASSANDRA_DC: us-east }
    volumes: [us-east-cassandra:/var/lib/cassandra]

  ap-south-store:
    <<: *store
    environment: { <<: *environment, CASSANDRA_DC: ap-south }
    volumes: [ap-south-cassandra:/var/lib/cassandra]

volumes:
  eu-west-cassandra:
  us-east-cassandra:
  ap-south-cassandra:
