rule_files: [../rules.yml]
evaluation_interval: 10m
tests:
  - name: a zone needs a backup every 26 hours, including its first
    interval: 1m
    input_series:
      - series: hearth_backup_last_success_timestamp_seconds{zone="stopped"}
        values: 1x1600
      - series: hearth_backup_last_success_timestamp_seconds{zone="never"}
        values: 0x1600
      - series: hearth_backup_last_success_timestamp_seconds{zone="daily",instance="a"}
        values: 1x1439 86400x160
      - series: hearth_backup_last_success_timestamp_seconds{zone="daily",instance="starting"}
        values: 0x1600
    alert_rule_test:
      - {alertname: HearthBackupTooOld, eval_time: 26h, exp_alerts: []}
      - alertname: HearthBackupTooOld
        eval_time: 26h30m
        exp_alerts:
          - exp_labels: {severity: warning, zone: stopped}
            exp_annotations:
              summary: Zone stopped has had no backup for 26 hours
              runbook_url: docs/runbooks/backup-too-old.md
          - exp_labels: {severity: warning, zone: never}
            exp_annotations:
              summary: Zone never has had no backup for 26 hours
              runbook_url: docs/runbooks/backup-too-old.md
