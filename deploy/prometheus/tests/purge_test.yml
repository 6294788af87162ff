rule_files: [../rules.yml]
evaluation_interval: 10m
tests:
  - name: a zone needs a purge within three quarters of its purge_days
    interval: 5m
    input_series:
      - series: hearth_purge_last_success_timestamp_seconds{zone="stopped"}
        values: 1x450
      - series: hearth_purge_period_seconds{zone="stopped"}
        values: 172800x450
      - series: hearth_purge_last_success_timestamp_seconds{zone="daily"}
        values: 1x287 86400x162
      - series: hearth_purge_period_seconds{zone="daily"}
        values: 172800x450
      - series: hearth_purge_last_success_timestamp_seconds{zone="without-compliance"}
        values: 0x450
      - series: hearth_purge_period_seconds{zone="without-compliance"}
        values: 0x450
    alert_rule_test:
      - {alertname: HearthPurgeOverdue, eval_time: 36h, exp_alerts: []}
      - alertname: HearthPurgeOverdue
        eval_time: 36h30m
        exp_alerts:
          - exp_labels: {severity: warning, zone: stopped}
            exp_annotations:
              summary: Zone stopped has not been purged for three quarters of its purge_days
              runbook_url: docs/runbooks/purge-overdue.md
