# Recording and alerting rules for Hearth. See docs/guides/monitoring.md.
#
# Targets need the labels `region` and `role`, and a job name that contains "hearth". A `critical`
# alert should page someone; a `warning` can wait until the next working day.
#
# The two SLOs use multi-window, multi-burn-rate alerts on a 30-day budget:
# https://sre.google/workbook/alerting-on-slos/
#
# Write thresholds in seconds as `N * 60` or `N * 3600`, so that `tests/soak alerts` can shorten
# them together with the windows.
groups:
  # 99.99 % of valid sends are acknowledged.
  - name: hearth-send-slo
    rules:
      # From here on, `region` is the home of the conversation.
      - record: hearth:sends_by_outcome:rate5m
        expr: |
          sum by (region, outcome) (
            label_replace(rate(hearth_home_sends_total[5m]), "region", "$1", "home", "(.+)")
          )
      - record: hearth:sends:rate5m
        expr: sum by (region) (hearth:sends_by_outcome:rate5m{outcome=~"acked|duplicate|unavailable|overloaded|internal"})
      - record: hearth:send_errors:rate5m
        expr: sum by (region) (hearth:sends_by_outcome:rate5m{outcome=~"unavailable|overloaded|internal"})
      # The lower bound on the rate keeps a single failure in a quiet region from paging.
      - record: hearth:send_errors:ratio_rate5m
        expr: |
          hearth:send_errors:rate5m
          / clamp_min(hearth:sends:rate5m, 1)
      - record: hearth:send_errors:ratio_rate30m
        expr: |
          avg_over_time(hearth:send_errors:rate5m[30m])
          / clamp_min(avg_over_time(hearth:sends:rate5m[30m]), 1)
      - record: hearth:send_errors:ratio_rate1h
        expr: |
          avg_over_time(hearth:send_errors:rate5m[1h])
          / clamp_min(avg_over_time(hearth:sends:rate5m[1h]), 1)
      - record: hearth:send_errors:ratio_rate6h
        expr: |
          avg_over_time(hearth:send_errors:rate5m[6h])
          / clamp_min(avg_over_time(hearth:sends:rate5m[6h]), 1)
      - record: hearth:send_errors:ratio_rate3d
        expr: |
          avg_over_time(hearth:send_errors:rate5m[3d])
          / clamp_min(avg_over_time(hearth:sends:rate5m[3d]), 1)

      - alert: HearthSendErrorBudgetBurn
        expr: |
          hearth:send_errors:ratio_rate1h > 14.4 * 0.0001
          and hearth:send_errors:ratio_rate5m > 14.4 * 0.0001
        for: 2m
        labels: {severity: critical, window: 1h}
        annotations:
          summary: Too many sends fail in conversations homed in {{ $labels.region }}
          runbook_url: docs/runbooks/send-error-budget-burn.md

      - alert: HearthSendErrorBudgetBurn
        expr: |
          hearth:send_errors:ratio_rate6h > 6 * 0.0001
          and hearth:send_errors:ratio_rate30m > 6 * 0.0001
        for: 15m
        labels: {severity: critical, window: 6h}
        annotations:
          summary: Too many sends fail in conversations homed in {{ $labels.region }}
          runbook_url: docs/runbooks/send-error-budget-burn.md

      - alert: HearthSendErrorBudgetBurn
        expr: |
          hearth:send_errors:ratio_rate3d > 1 * 0.0001
          and hearth:send_errors:ratio_rate6h > 1 * 0.0001
        for: 3h
        labels: {severity: warning, window: 3d}
        annotations:
          summary: Too many sends fail in conversations homed in {{ $labels.region }}
          runbook_url: docs/runbooks/send-error-budget-burn.md

  # 99 % of the messages sent in their conversation's home region are delivered within 300 ms.
  - name: hearth-delivery-slo
    rules:
      - record: hearth:deliveries:rate5m
        expr: sum by (region) (rate(hearth_delivery_seconds_count{scope="local"}[5m]))
      - record: hearth:slow_deliveries:rate5m
        expr: |
          hearth:deliveries:rate5m
          - sum by (region) (rate(hearth_delivery_seconds_bucket{scope="local",le="0.3"}[5m]))
      - record: hearth:slow_deliveries:ratio_rate5m
        expr: |
          hearth:slow_deliveries:rate5m
          / clamp_min(hearth:deliveries:rate5m, 0.01)
      - record: hearth:slow_deliveries:ratio_rate30m
        expr: |
          avg_over_time(hearth:slow_deliveries:rate5m[30m])
          / clamp_min(avg_over_time(hearth:deliveries:rate5m[30m]), 0.01)
      - record: hearth:slow_deliveries:ratio_rate1h
        expr: |
          avg_over_time(hearth:slow_deliveries:rate5m[1h])
          / clamp_min(avg_over_time(hearth:deliveries:rate5m[1h]), 0.01)
      - record: hearth:slow_deliveries:ratio_rate6h
        expr: |
          avg_over_time(hearth:slow_deliveries:rate5m[6h])
          / clamp_min(avg_over_time(hearth:deliveries:rate5m[6h]), 0.01)
      - record: hearth:slow_deliveries:ratio_rate3d
        expr: |
          avg_over_time(hearth:slow_deliveries:rate5m[3d])
          / clamp_min(avg_over_time(hearth:deliveries:rate5m[3d]), 0.01)

      - alert: HearthDeliveryLatencyBudgetBurn
        expr: |
          hearth:slow_deliveries:ratio_rate1h > 14.4 * 0.01
          and hearth:slow_deliveries:ratio_rate5m > 14.4 * 0.01
        for: 2m
        labels: {severity: critical, window: 1h}
        annotations:
          summary: Too many deliveries in {{ $labels.region }} take more than 300 ms
          runbook_url: docs/runbooks/delivery-latency-budget-burn.md

      - alert: HearthDeliveryLatencyBudgetBurn
        expr: |
          hearth:slow_deliveries:ratio_rate6h > 6 * 0.01
          and hearth:slow_deliveries:ratio_rate30m > 6 * 0.01
        for: 15m
        labels: {severity: critical, window: 6h}
        annotations:
          summary: Too many deliveries in {{ $labels.region }} take more than 300 ms
          runbook_url: docs/runbooks/delivery-latency-budget-burn.md

      - alert: HearthDeliveryLatencyBudgetBurn
        expr: |
          hearth:slow_deliveries:ratio_rate3d > 1 * 0.01
          and hearth:slow_deliveries:ratio_rate6h > 1 * 0.01
        for: 3h
        labels: {severity: warning, window: 3d}
        annotations:
          summary: Too many deliveries in {{ $labels.region }} take more than 300 ms
          runbook_url: docs/runbooks/delivery-latency-budget-burn.md

  - name: hearth-mesh
    rules:
      # Here `region` is the observed region. Isolated nodes are ignored, because they report every
      # other region as lost. So are edges, or a few points of presence could outvote the cores.
      - record: hearth:region_reachable:ratio
        expr: avg by (region) (hearth_region_reachable{role!="edge"} and on (job, instance) hearth_peers > 0)

      - alert: HearthRegionUnreachable
        expr: |
          hearth:region_reachable:ratio <= 0.5
          unless on (region) hearth_region_out_of_service == 1
          unless on (region) hearth_region_point_of_presence == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: Region {{ $labels.region }} is unreachable
          runbook_url: docs/runbooks/region-unreachable.md

      # Its clients have moved to other edges, and no data is at risk.
      - alert: HearthRegionUnreachable
        expr: hearth:region_reachable:ratio <= 0.5 and on (region) hearth_region_point_of_presence == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Point of presence {{ $labels.region }} is unreachable
          runbook_url: docs/runbooks/region-unreachable.md

      # The range covers targets that have disappeared from service discovery.
      - alert: HearthNoReadyNodes
        expr: |
          count by (region, role) (last_over_time(up{job=~".*hearth.*"}[1d]))
          unless count by (region, role) (hearth_ready == 1)
          unless on (region) hearth_region_out_of_service == 1
          unless on (region) hearth_region_point_of_presence == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No {{ $labels.role }} node in {{ $labels.region }} is ready
          runbook_url: docs/runbooks/no-ready-nodes.md

      # Counting owners requires the metrics of every region with cores. A Prometheus that scrapes
      # only some of them detects only claims that do not complete.
      - alert: HearthShardsUnavailable
        expr: |
          (
            min by (zone) (hearth_shards_configured > 0) > sum by (zone) (hearth_shards_served)
            unless on () (
              hearth_region_reachable
              unless on (region) last_over_time(up{job=~".*hearth.*"}[1d])
              unless on (region) hearth_region_point_of_presence == 1
            )
          )
          or sum by (zone) (hearth_shards_claiming unless on (job, instance) hearth_peers == 0) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Some shards of zone {{ $labels.zone }} have no owner
          runbook_url: docs/runbooks/shards-unavailable.md

      # A shard may be stalled on a core in another region, so `region` is replaced by its home.
      - alert: HearthWritesStalled
        expr: sum by (region) (label_replace(hearth_shards_stalled, "region", "$1", "home", "(.+)")) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Writes have stalled in conversations homed in {{ $labels.region }}
          runbook_url: docs/runbooks/writes-stalled.md

      - alert: HearthWritesStalled
        expr: hearth_stepped_down > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Core {{ $labels.instance }} in {{ $labels.region }} cannot commit and has stepped down
          runbook_url: docs/runbooks/writes-stalled.md

      - alert: HearthMetricsAbsent
        expr: absent(hearth_ready)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus receives no metrics from any Hearth node
          runbook_url: docs/runbooks/metrics-absent.md

  - name: hearth-nodes
    rules:
      - alert: HearthNodeDown
        expr: up{job=~".*hearth.*"} == 0 unless on (region) hearth_region_out_of_service == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} does not respond to scrapes
          runbook_url: docs/runbooks/node-down.md

      - alert: HearthNodeNotReady
        expr: hearth_ready == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is not ready
          runbook_url: docs/runbooks/node-not-ready.md

      - alert: HearthNodeNotAdmitted
        expr: hearth_peers == 0 and hearth_peers_missing > 0 and hearth_started == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is running, but no peer admits it
          runbook_url: docs/runbooks/node-not-admitted.md

      # Each restart resets the timers of the alerts above.
      - alert: HearthNodeRestarting
        expr: changes(process_start_time_seconds{job=~".*hearth.*"}[1h]) > 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has restarted more than three times in an hour
          runbook_url: docs/runbooks/node-restarting.md

      - alert: HearthConfigRejected
        expr: hearth_config_rejected > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has rejected a changed configuration file
          runbook_url: docs/runbooks/config-rejected.md

      - alert: HearthCertificateExpiring
        expr: (hearth_certificate_expiry_seconds > 0) - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in less than 14 days
          runbook_url: docs/runbooks/certificate-expiring.md

      - alert: HearthCertificateExpiring
        expr: (hearth_certificate_expiry_seconds > 0) - time() < 3 * 86400
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in less than 3 days
          runbook_url: docs/runbooks/certificate-expiring.md

  - name: hearth-storage
    rules:
      # Edges have no connection to the store.
      - alert: HearthQuorumLost
        expr: max by (zone) (hearth_zone_quorum{role!="edge"}) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The store has no quorum in zone {{ $labels.zone }}
          runbook_url: docs/runbooks/quorum-lost.md

      - alert: HearthStoreUnavailable
        expr: max by (region, kind) (hearth_store_available) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: No core in {{ $labels.region }} can write to the store ({{ $labels.kind }})
          runbook_url: docs/runbooks/store-unavailable.md

      - alert: HearthStoreRedundancyLost
        expr: max by (region, zone, durability) (hearth_store_redundant) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: One more store failure stops {{ $labels.durability }} conversations of zone {{ $labels.zone }}
          runbook_url: docs/runbooks/store-redundancy-lost.md

      # The window keeps a jump of a few seconds visible.
      - alert: HearthStoreClockSkewed
        expr: max by (datacenter) (max_over_time(hearth_store_clock_skew_seconds[5m])) > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The clock of a store server in {{ $labels.datacenter }} differs from the others
          runbook_url: docs/runbooks/store-clock-skewed.md

      - alert: HearthStoreClockSkewed
        expr: max by (region) (hearth_store_leases_blocked) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Nodes in {{ $labels.region }} cannot write leases, probably because a store server's clock was ahead
          runbook_url: docs/runbooks/store-clock-skewed.md

      - alert: HearthDiskSpaceLow
        expr: hearth_disk_free_bytes / hearth_disk_size_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Less than 10 % of the disk of {{ $labels.instance }} is free
          runbook_url: docs/runbooks/disk-space-low.md

      # The embedded store rejects writes when it reaches its reserve.
      - alert: HearthDiskSpaceLow
        expr: |
          hearth_disk_free_bytes / hearth_disk_size_bytes < 0.03
          or hearth_store_free_bytes < 1.25 * hearth_store_reserve_bytes
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} is almost full
          runbook_url: docs/runbooks/disk-space-low.md

      - alert: HearthReplicationLagging
        expr: max by (region) (hearth_follower_lag_seconds) > 5 * 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Replication to {{ $labels.region }} is more than five minutes behind
          runbook_url: docs/runbooks/replication-lagging.md

      # `push-retries` holds its cursor for as long as it backs off from a provider.
      - alert: HearthConsumerLagging
        expr: max by (consumer) (hearth_consumer_lag_seconds{consumer!="push-retries"}) > 5 * 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Consumer {{ $labels.consumer }} is more than five minutes behind
          runbook_url: docs/runbooks/consumer-lagging.md

      - record: hearth:last_backup:timestamp_seconds
        expr: max by (zone) (hearth_backup_last_success_timestamp_seconds)
      # The time advances every minute while a backup runs. A new zone has 26 hours for its first one.
      - alert: HearthBackupTooOld
        expr: |
          time() - (hearth:last_backup:timestamp_seconds > 0) > 10 * 60
          or (
            hearth:last_backup:timestamp_seconds == 0
            and last_over_time(hearth:last_backup:timestamp_seconds[1d] offset 26h)
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Zone {{ $labels.zone }} has no current backup
          runbook_url: docs/runbooks/backup-too-old.md

      - alert: HearthBackupDrillFailing
        expr: max by (zone) (hearth_backup_drill_failing) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The backup of zone {{ $labels.zone }} has failed or missed its drill
          runbook_url: docs/runbooks/backup-drill-failing.md

      # Repairs run every three days, and tombstones are kept for at least ten.
      - alert: HearthRepairOverdue
        expr: time() - max by (zone) (hearth_repair_last_success_timestamp_seconds > 0) > 7 * 24 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The database of zone {{ $labels.zone }} has not been repaired for seven days
          runbook_url: docs/runbooks/repair-overdue.md

      # 18 hours for each of the zone's purge_days, which leaves a quarter of them to act.
      - alert: HearthPurgeOverdue
        expr: |
          time() - max by (zone) (hearth_purge_last_success_timestamp_seconds > 0)
          > max by (zone) (hearth_purge_period_seconds) / 86400 * 18 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Zone {{ $labels.zone }} has not been purged for three quarters of its purge_days
          runbook_url: docs/runbooks/purge-overdue.md

      - alert: HearthColdHistoryFailing
        expr: sum by (region) (increase(hearth_cold_history_failures_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: Nodes in {{ $labels.region }} have failed to read or maintain cold history
          runbook_url: docs/runbooks/cold-history-failing.md

      - alert: HearthRedisUnreachable
        expr: min by (region, zone) (hearth_region_cache_up) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Edges in {{ $labels.region }} cannot reach the Redis server of zone {{ $labels.zone }}
          runbook_url: docs/runbooks/redis-unreachable.md
