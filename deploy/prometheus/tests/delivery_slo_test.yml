rule_files: [../rules.yml]
tests:
  - name: a burn rate of 15 pages within minutes, and one of 14 does not
    interval: 1m
    input_series:
      - series: hearth_delivery_seconds_bucket{region="eu",scope="local",le="0.3"}
        values: 0+8500x200
      - series: hearth_delivery_seconds_count{region="eu",scope="local"}
        values: 0+10000x200
      - series: hearth_delivery_seconds_bucket{region="us",scope="local",le="0.3"}
        values: 0+8600x200
      - series: hearth_delivery_seconds_count{region="us",scope="local"}
        values: 0+10000x200
    alert_rule_test:
      - {alertname: HearthDeliveryLatencyBudgetBurn, eval_time: 2m, exp_alerts: []}
      - alertname: HearthDeliveryLatencyBudgetBurn
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, region: eu, window: 1h}
            exp_annotations:
              summary: Too many deliveries in eu take more than 300 ms
              runbook_url: docs/runbooks/delivery-latency-budget-burn.md

  - name: a burn rate of 7 pages later, and one of 5 does not
    interval: 1m
    input_series:
      - series: hearth_delivery_seconds_bucket{region="eu",scope="local",le="0.3"}
        values: 0+9300x200
      - series: hearth_delivery_seconds_count{region="eu",scope="local"}
        values: 0+10000x200
      - series: hearth_delivery_seconds_bucket{region="us",scope="local",le="0.3"}
        values: 0+9500x200
      - series: hearth_delivery_seconds_count{region="us",scope="local"}
        values: 0+10000x200
    alert_rule_test:
      - {alertname: HearthDeliveryLatencyBudgetBurn, eval_time: 10m, exp_alerts: []}
      - alertname: HearthDeliveryLatencyBudgetBurn
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, region: eu, window: 6h}
            exp_annotations:
              summary: Too many deliveries in eu take more than 300 ms
              runbook_url: docs/runbooks/delivery-latency-budget-burn.md

  - name: a burn rate above 1 warns, and one below does not
    interval: 1m
    input_series:
      - series: hearth_delivery_seconds_bucket{region="eu",scope="local",le="0.3"}
        values: 0+9890x200
      - series: hearth_delivery_seconds_count{region="eu",scope="local"}
        values: 0+10000x200
      - series: hearth_delivery_seconds_bucket{region="us",scope="local",le="0.3"}
        values: 0+9910x200
      - series: hearth_delivery_seconds_count{region="us",scope="local"}
        values: 0+10000x200
    alert_rule_test:
      - {alertname: HearthDeliveryLatencyBudgetBurn, eval_time: 2h, exp_alerts: []}
      - alertname: HearthDeliveryLatencyBudgetBurn
        eval_time: 190m
        exp_alerts:
          - exp_labels: {severity: warning, region: eu, window: 3d}
            exp_annotations:
              summary: Too many deliveries in eu take more than 300 ms
              runbook_url: docs/runbooks/delivery-latency-budget-burn.md

  - name: a short burst after a good hour stays within the long window
    interval: 1m
    input_series:
      - series: hearth_delivery_seconds_bucket{region="eu",scope="local",le="0.3"}
        values: 0+10000x60 605000+5000x4 635000+10000x29
      - series: hearth_delivery_seconds_count{region="eu",scope="local"}
        values: 0+10000x95
    alert_rule_test:
      - {alertname: HearthDeliveryLatencyBudgetBurn, eval_time: 66m, exp_alerts: []}
      - {alertname: HearthDeliveryLatencyBudgetBurn, eval_time: 85m, exp_alerts: []}

  - name: the short window resolves the page after the outage
    interval: 1m
    input_series:
      - series: hearth_delivery_seconds_bucket{region="eu",scope="local",le="0.3"}
        values: 0+10000x60 600000+0x11 610000+10000x59
      - series: hearth_delivery_seconds_count{region="eu",scope="local"}
        values: 0+10000x132
    alert_rule_test:
      - alertname: HearthDeliveryLatencyBudgetBurn
        eval_time: 75m
        exp_alerts:
          - exp_labels: {severity: critical, region: eu, window: 1h}
            exp_annotations:
              summary: Too many deliveries in eu take more than 300 ms
              runbook_url: docs/runbooks/delivery-latency-budget-burn.md
      - {alertname: HearthDeliveryLatencyBudgetBurn, eval_time: 110m, exp_alerts: []}

  - name: deliveries from another region may be slow
    interval: 1m
    input_series:
      - series: hearth_delivery_seconds_bucket{region="eu",scope="local",le="0.3"}
        values: 0+10000x20
      - series: hearth_delivery_seconds_count{region="eu",scope="local"}
        values: 0+10000x20
      - series: hearth_delivery_seconds_bucket{region="eu",scope="remote",le="0.3"}
        values: 0+0x20
      - series: hearth_delivery_seconds_count{region="eu",scope="remote"}
        values: 0+10000x20
    alert_rule_test:
      - {alertname: HearthDeliveryLatencyBudgetBurn, eval_time: 10m, exp_alerts: []}
