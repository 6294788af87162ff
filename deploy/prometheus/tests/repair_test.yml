rule_files: [../rules.yml]
evaluation_interval: 2h
tests:
  - name: a zone on CQL needs a repair every seven days
    interval: 2h
    input_series:
      - series: hearth_repair_last_success_timestamp_seconds{zone="stopped"}
        values: 1x90
      - series: hearth_repair_last_success_timestamp_seconds{zone="regular"}
        values: 1x35 259200x35 518400x18
      - series: hearth_repair_last_success_timestamp_seconds{zone="embedded"}
        values: 0x90
    alert_rule_test:
      - {alertname: HearthRepairOverdue, eval_time: 168h, exp_alerts: []}
      - alertname: HearthRepairOverdue
        eval_time: 172h
        exp_alerts:
          - exp_labels: {severity: warning, zone: stopped}
            exp_annotations:
              summary: The database of zone stopped has not been repaired for seven days
              runbook_url: docs/runbooks/repair-overdue.md
