# The settings of the stand-in for the Cassandra image. The last three are the image's defaults,
# which Hearth rejects.
cluster_name: Test Cluster
partitioner: org.apache.cassandra.dht.Murmur3Partitioner
num_tokens: 4
commitlog_sync: periodic
commitlog_sync_period: 10000ms
paxos_variant: v1
