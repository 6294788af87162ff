rule_files: [../rules.yml]
evaluation_interval: 10m
tests:
  - name: a backup may be ten minutes behind, and the first one may take 26 hours
    interval: 1m
    input_series:
      - series: hearth_backup_last_success_timestamp_seconds{zone="stopped"}
        values: 1+60x59 3600x1540
      - series: hearth_backup_last_success_timestamp_seconds{zone="never"}
        values: 0x1600
      - series: hearth_backup_last_success_timestamp_seconds{zone="running",instance="a"}
        values: 1+60x1600
      - series: hearth_backup_last_success_timestamp_seconds{zone="running",instance="starting"}
        values: 0x1600
    alert_rule_test:
      - {alertname: HearthBackupTooOld, eval_time: 70m, exp_alerts: []}
      - alertname: HearthBackupTooOld
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: warning, zone: stopped}
            exp_annotations:
              summary: Zone stopped has no current backup
              runbook_url: docs/runbooks/backup-too-old.md
      - alertname: HearthBackupTooOld
        eval_time: 26h30m
        exp_alerts:
          - exp_labels: {severity: warning, zone: stopped}
            exp_annotations:
              summary: Zone stopped has no current backup
              runbook_url: docs/runbooks/backup-too-old.md
          - exp_labels: {severity: warning, zone: never}
            exp_annotations:
              summary: Zone never has no current backup
              runbook_url: docs/runbooks/backup-too-old.md

  - name: a drill that has failed
    interval: 1m
    input_series:
      - series: hearth_backup_drill_failing{zone="eu",instance="a"}
        values: 0x29 1x30
      - series: hearth_backup_drill_failing{zone="eu",instance="without-backups"}
        values: 0x60
    alert_rule_test:
      - {alertname: HearthBackupDrillFailing, eval_time: 20m, exp_alerts: []}
      - alertname: HearthBackupDrillFailing
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, zone: eu}
            exp_annotations:
              summary: The backup of zone eu has failed or missed its drill
              runbook_url: docs/runbooks/backup-drill-failing.md
