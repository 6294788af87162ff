# One node of the test cluster. `src/cassandra.rs` fills in the placeholders between @ signs.
cluster_name: hearth-tests
partitioner: org.apache.cassandra.dht.Murmur3Partitioner
endpoint_snitch: GossipingPropertyFileSnitch
listen_address: @ADDRESS@
rpc_address: @ADDRESS@
seed_provider:
  - class_name: org.apache.cassandra.locator.SimpleSeedProvider
    parameters:
      - seeds: "@SEEDS@"
num_tokens: 1
initial_token: @TOKEN@
auto_bootstrap: @BOOTSTRAP@

# Settings that Hearth requires (docs/reference/database.md).
commitlog_sync: batch
paxos_variant: v2

# ScyllaDB's default limits. Guardrails apply only to a role that has logged in and is no superuser.
maximum_timestamp_fail_threshold: 3d
partition_keys_in_select_fail_threshold: 100
in_select_cartesian_product_fail_threshold: 100

# Every client needs a password. The second port also requires a client certificate.
authenticator: PasswordAuthenticator
authorizer: CassandraAuthorizer
native_transport_port_ssl: 9142
client_encryption_options:
  enabled: true
  optional: false
  require_client_auth: true
  ssl_context_factory:
    class_name: org.apache.cassandra.security.PEMBasedSslContextFactory
  keystore: @ACCESS@/server.pem
  truststore: @ACCESS@/ca.pem

# Tuned for low memory use and speed: three nodes share a machine with the code under test.
commitlog_segment_size: 8MiB
commitlog_total_space: 128MiB
memtable_heap_space: 64MiB
memtable_offheap_space: 64MiB
file_cache_size: 64MiB
key_cache_size: 0MiB
concurrent_reads: 8
concurrent_writes: 8
concurrent_compactors: 1
dynamic_snitch: false
auto_snapshot: false
phi_convict_threshold: 5
hinted_handoff_throttle: 16MiB
hints_flush_period: 1s
read_request_timeout: 2s
range_request_timeout: 5s
write_request_timeout: 2s
cas_contention_timeout: 2s
request_timeout: 5s
