rule_files: [../rules.yml]
tests:
  - name: the quorum is lost when no core has it
    interval: 1m
    input_series:
      - series: hearth_zone_quorum{zone="global",role="core",instance="a"}
        values: 0x20
      - series: hearth_zone_quorum{zone="global",role="core",instance="b"}
        values: 1x9 0x10
      - series: hearth_zone_quorum{zone="global",role="edge",instance="c"}
        values: 1x20
    alert_rule_test:
      - {alertname: HearthQuorumLost, eval_time: 11m, exp_alerts: []}
      - alertname: HearthQuorumLost
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, zone: global}
            exp_annotations:
              summary: The store has no quorum in zone global
              runbook_url: docs/runbooks/quorum-lost.md

  - name: the store is unavailable when no core of a region can write
    interval: 1m
    input_series:
      - series: hearth_store_available{region="eu",kind="k",instance="a"}
        values: 0x20
      - series: hearth_store_available{region="eu",kind="k",instance="b"}
        values: 1x9 0x10
      - series: hearth_store_available{region="us",kind="k",instance="c"}
        values: 1x20
    alert_rule_test:
      - {alertname: HearthStoreUnavailable, eval_time: 12m, exp_alerts: []}
      - alertname: HearthStoreUnavailable
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: critical, region: eu, kind: k}
            exp_annotations:
              summary: No core in eu can write to the store (k)
              runbook_url: docs/runbooks/store-unavailable.md

  - name: lost redundancy warns, unlike the restart of a server
    interval: 1m
    input_series:
      - series: hearth_store_redundant{region="eu",zone="global",durability="region"}
        values: 0x9 1x9 0x20
    alert_rule_test:
      - {alertname: HearthStoreRedundancyLost, eval_time: 9m, exp_alerts: []}
      - {alertname: HearthStoreRedundancyLost, eval_time: 34m, exp_alerts: []}
      - alertname: HearthStoreRedundancyLost
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, region: eu, zone: global, durability: region}
            exp_annotations:
              summary: One more store failure stops region conversations of zone global
              runbook_url: docs/runbooks/store-redundancy-lost.md

  - name: a brief jump of a server's clock warns, and blocked leases page
    interval: 1m
    input_series:
      - series: hearth_store_clock_skew_seconds{region="eu",datacenter="dc3"}
        values: 0.2x9 30 0x20
      - series: hearth_store_leases_blocked{region="us"}
        values: 0x19 1x10
    alert_rule_test:
      - {alertname: HearthStoreClockSkewed, eval_time: 9m, exp_alerts: []}
      - alertname: HearthStoreClockSkewed
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, datacenter: dc3}
            exp_annotations:
              summary: The clock of a store server in dc3 differs from the others
              runbook_url: docs/runbooks/store-clock-skewed.md
      - {alertname: HearthStoreClockSkewed, eval_time: 20m, exp_alerts: []}
      - alertname: HearthStoreClockSkewed
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: critical, region: us}
            exp_annotations:
              summary: Nodes in us cannot write leases, probably because a store server's clock was ahead
              runbook_url: docs/runbooks/store-clock-skewed.md

  - name: a disk warns below 10 % and pages below 3 %
    interval: 1m
    input_series:
      - series: hearth_disk_free_bytes{instance="a"}
        values: 11x19 9x19 4x9 2x9
      - series: hearth_disk_size_bytes{instance="a"}
        values: 100x60
      - series: hearth_disk_free_bytes{instance="diskless"}
        values: 0x60
      - series: hearth_disk_size_bytes{instance="diskless"}
        values: 0x60
    alert_rule_test:
      - {alertname: HearthDiskSpaceLow, eval_time: 29m, exp_alerts: []}
      - alertname: HearthDiskSpaceLow
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Less than 10 % of the disk of a is free
              runbook_url: docs/runbooks/disk-space-low.md
      - alertname: HearthDiskSpaceLow
        eval_time: 51m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Less than 10 % of the disk of a is free
              runbook_url: docs/runbooks/disk-space-low.md
      - alertname: HearthDiskSpaceLow
        eval_time: 52m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Less than 10 % of the disk of a is free
              runbook_url: docs/runbooks/disk-space-low.md
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: The disk of a is almost full
              runbook_url: docs/runbooks/disk-space-low.md

  - name: the embedded store pages before it reaches its reserve
    interval: 1m
    input_series:
      - series: hearth_store_free_bytes{instance="a"}
        values: 130x9 120x9
      - series: hearth_store_reserve_bytes{instance="a"}
        values: 100x20
    alert_rule_test:
      - {alertname: HearthDiskSpaceLow, eval_time: 11m, exp_alerts: []}
      - alertname: HearthDiskSpaceLow
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: The disk of a is almost full
              runbook_url: docs/runbooks/disk-space-low.md

  - name: stalled replication warns
    interval: 1m
    input_series:
      - series: hearth_follower_lag_seconds{region="eu"}
        values: 0+60x20
      - series: hearth_follower_lag_seconds{region="us"}
        values: 290x20
    alert_rule_test:
      - {alertname: HearthReplicationLagging, eval_time: 15m, exp_alerts: []}
      - alertname: HearthReplicationLagging
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, region: eu}
            exp_annotations:
              summary: Replication to eu is more than five minutes behind
              runbook_url: docs/runbooks/replication-lagging.md

  - name: a stalled consumer warns, even if its shard moves
    interval: 1m
    input_series:
      - series: hearth_consumer_lag_seconds{consumer="media",region="eu"}
        values: 0+60x9 0x10
      - series: hearth_consumer_lag_seconds{consumer="media",region="us"}
        values: 0x9 600+60x10
      - series: hearth_consumer_lag_seconds{consumer="push",region="eu"}
        values: 290x20
      - series: hearth_consumer_lag_seconds{consumer="push-retries"}
        values: 900x20
    alert_rule_test:
      - {alertname: HearthConsumerLagging, eval_time: 15m, exp_alerts: []}
      - alertname: HearthConsumerLagging
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, consumer: media}
            exp_annotations:
              summary: Consumer media is more than five minutes behind
              runbook_url: docs/runbooks/consumer-lagging.md

  - name: one edge without Redis warns
    interval: 1m
    input_series:
      - series: hearth_region_cache_up{region="eu",zone="global",instance="a"}
        values: 1x9 0x20
      - series: hearth_region_cache_up{region="eu",zone="global",instance="b"}
        values: 1x30
    alert_rule_test:
      - {alertname: HearthRedisUnreachable, eval_time: 19m, exp_alerts: []}
      - alertname: HearthRedisUnreachable
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, region: eu, zone: global}
            exp_annotations:
              summary: Edges in eu cannot reach the Redis server of zone global
              runbook_url: docs/runbooks/redis-unreachable.md
