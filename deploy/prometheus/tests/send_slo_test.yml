rule_files: [../rules.yml]
tests:
  - name: a burn rate of 15 pages within minutes, and one of 14 does not
    interval: 1m
    input_series:
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="unavailable"}
        values: 0+1500x200
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="acked"}
        values: 0+1000000x200
      - series: hearth_home_sends_total{instance="e",region="ap",home="us",outcome="unavailable"}
        values: 0+1400x200
      - series: hearth_home_sends_total{instance="e",region="ap",home="us",outcome="acked"}
        values: 0+1000000x200
    alert_rule_test:
      - {alertname: HearthSendErrorBudgetBurn, eval_time: 2m, exp_alerts: []}
      - alertname: HearthSendErrorBudgetBurn
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, region: eu, window: 1h}
            exp_annotations:
              summary: Too many sends fail in conversations homed in eu
              runbook_url: docs/runbooks/send-error-budget-burn.md

  - name: a burn rate of 7 pages later, and one of 5 does not
    interval: 1m
    input_series:
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="unavailable"}
        values: 0+700x200
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="acked"}
        values: 0+1000000x200
      - series: hearth_home_sends_total{instance="e",region="ap",home="us",outcome="unavailable"}
        values: 0+500x200
      - series: hearth_home_sends_total{instance="e",region="ap",home="us",outcome="acked"}
        values: 0+1000000x200
    alert_rule_test:
      - {alertname: HearthSendErrorBudgetBurn, eval_time: 10m, exp_alerts: []}
      - alertname: HearthSendErrorBudgetBurn
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, region: eu, window: 6h}
            exp_annotations:
              summary: Too many sends fail in conversations homed in eu
              runbook_url: docs/runbooks/send-error-budget-burn.md

  - name: a burn rate above 1 warns, and one below does not
    interval: 1m
    input_series:
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="unavailable"}
        values: 0+110x200
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="acked"}
        values: 0+1000000x200
      - series: hearth_home_sends_total{instance="e",region="ap",home="us",outcome="unavailable"}
        values: 0+90x200
      - series: hearth_home_sends_total{instance="e",region="ap",home="us",outcome="acked"}
        values: 0+1000000x200
    alert_rule_test:
      - {alertname: HearthSendErrorBudgetBurn, eval_time: 2h, exp_alerts: []}
      - alertname: HearthSendErrorBudgetBurn
        eval_time: 190m
        exp_alerts:
          - exp_labels: {severity: warning, region: eu, window: 3d}
            exp_annotations:
              summary: Too many sends fail in conversations homed in eu
              runbook_url: docs/runbooks/send-error-budget-burn.md

  - name: a short burst after a good hour stays within the long window
    interval: 1m
    input_series:
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="unavailable"}
        values: 0+0x60 5000+5000x4 25000+0x29
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="acked"}
        values: 0+1000000x200
    alert_rule_test:
      - {alertname: HearthSendErrorBudgetBurn, eval_time: 66m, exp_alerts: []}
      - {alertname: HearthSendErrorBudgetBurn, eval_time: 85m, exp_alerts: []}

  - name: the short window resolves the page after the outage
    interval: 1m
    input_series:
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="unavailable"}
        values: 0+0x60 10000+10000x11 120000+0x59
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="acked"}
        values: 0+1000000x200
    alert_rule_test:
      - alertname: HearthSendErrorBudgetBurn
        eval_time: 75m
        exp_alerts:
          - exp_labels: {severity: critical, region: eu, window: 1h}
            exp_annotations:
              summary: Too many sends fail in conversations homed in eu
              runbook_url: docs/runbooks/send-error-budget-burn.md
      - {alertname: HearthSendErrorBudgetBurn, eval_time: 110m, exp_alerts: []}

  - name: client errors, drains and a counter reset spend no budget
    interval: 1m
    input_series:
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="rejected"}
        values: 0+500x20
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="rate_limited"}
        values: 0+500x20
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="draining"}
        values: 0+500x20
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="cancelled"}
        values: 0+500x20
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="internal"}
        values: 900x5 0x15
    alert_rule_test:
      - {alertname: HearthSendErrorBudgetBurn, eval_time: 9m, exp_alerts: []}

  - name: one failure in a quiet region does not page
    interval: 1m
    input_series:
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="acked"}
        values: 0+1x90
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="unavailable"}
        values: 0x60 1x30
    alert_rule_test:
      - {alertname: HearthSendErrorBudgetBurn, eval_time: 64m, exp_alerts: []}
      - {alertname: HearthSendErrorBudgetBurn, eval_time: 85m, exp_alerts: []}

  - name: a region that acknowledges nothing pages
    interval: 1m
    input_series:
      - series: hearth_home_sends_total{instance="e",region="ap",home="eu",outcome="overloaded"}
        values: 0+5x20
      - series: hearth_home_sends_total{instance="e",region="ap",home="us",outcome="internal"}
        values: 0+5x20
    alert_rule_test:
      - alertname: HearthSendErrorBudgetBurn
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, region: eu, window: 1h}
            exp_annotations:
              summary: Too many sends fail in conversations homed in eu
              runbook_url: docs/runbooks/send-error-budget-burn.md
          - exp_labels: {severity: critical, region: us, window: 1h}
            exp_annotations:
              summary: Too many sends fail in conversations homed in us
              runbook_url: docs/runbooks/send-error-budget-burn.md

  - name: the alert names the home that fails, and not the regions of the senders
    interval: 1m
    input_series:
      - series: hearth_home_sends_total{instance="us-1",region="us",home="eu",outcome="unavailable"}
        values: 0+600x20
      - series: hearth_home_sends_total{instance="us-1",region="us",home="us",outcome="acked"}
        values: 0+600x20
      - series: hearth_sends_total{instance="us-1",region="us",outcome="unavailable"}
        values: 0+600x20
      - series: hearth_home_sends_total{instance="ap-1",region="ap",home="eu",outcome="unavailable"}
        values: 0+600x20
      - series: hearth_sends_total{instance="ap-1",region="ap",outcome="unavailable"}
        values: 0+600x20
    alert_rule_test:
      - alertname: HearthSendErrorBudgetBurn
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, region: eu, window: 1h}
            exp_annotations:
              summary: Too many sends fail in conversations homed in eu
              runbook_url: docs/runbooks/send-error-budget-burn.md
