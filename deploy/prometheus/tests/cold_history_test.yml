rule_files: [../rules.yml]

tests:
  - name: one failure opens a ticket for an hour
    interval: 1m
    input_series:
      - series: hearth_cold_history_failures_total{region="eu-west"}
        values: 0x10 1x80
    alert_rule_test:
      - {alertname: HearthColdHistoryFailing, eval_time: 10m, exp_alerts: []}
      - alertname: HearthColdHistoryFailing
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, region: eu-west}
            exp_annotations:
              summary: Nodes in eu-west have failed to read or maintain cold history
              runbook_url: docs/runbooks/cold-history-failing.md
      - {alertname: HearthColdHistoryFailing, eval_time: 80m, exp_alerts: []}
