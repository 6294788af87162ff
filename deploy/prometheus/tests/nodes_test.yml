rule_files: [../rules.yml]
tests:
  - name: a dead node warns, unlike a restart or another job
    interval: 1m
    input_series:
      - series: up{job="hearth",instance="a"}
        values: 0x20
      - series: up{job="hearth",instance="b"}
        values: 1x5 0x4 1x9
      - series: up{job="other",instance="c"}
        values: 0x20
    alert_rule_test:
      - {alertname: HearthNodeDown, eval_time: 9m, exp_alerts: []}
      - alertname: HearthNodeDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: hearth, instance: a}
            exp_annotations:
              summary: Node a does not respond to scrapes
              runbook_url: docs/runbooks/node-down.md

  - name: a node that stays unready warns
    interval: 1m
    input_series:
      - series: hearth_ready{instance="a"}
        values: 0x20
      - series: hearth_ready{instance="b"}
        values: 1x20
    alert_rule_test:
      - {alertname: HearthNodeNotReady, eval_time: 14m, exp_alerts: []}
      - alertname: HearthNodeNotReady
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Node a is not ready
              runbook_url: docs/runbooks/node-not-ready.md

  - name: a node without peers warns, unless it waits for the store or expects none
    interval: 1m
    input_series:
      - series: hearth_peers{instance="rejected"}
        values: 0x9
      - series: hearth_peers_missing{instance="rejected"}
        values: 8x9
      - series: hearth_started{instance="rejected"}
        values: 1x9
      - series: hearth_peers{instance="waiting"}
        values: 0x9
      - series: hearth_peers_missing{instance="waiting"}
        values: 8x9
      - series: hearth_started{instance="waiting"}
        values: 0x9
      - series: hearth_peers{instance="single"}
        values: 0x9
      - series: hearth_peers_missing{instance="single"}
        values: 0x9
      - series: hearth_started{instance="single"}
        values: 1x9
      - series: hearth_peers{instance="connected"}
        values: 7x9
      - series: hearth_peers_missing{instance="connected"}
        values: 1x9
      - series: hearth_started{instance="connected"}
        values: 1x9
    alert_rule_test:
      - {alertname: HearthNodeNotAdmitted, eval_time: 4m, exp_alerts: []}
      - alertname: HearthNodeNotAdmitted
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: rejected}
            exp_annotations:
              summary: Node rejected is running, but no peer admits it
              runbook_url: docs/runbooks/node-not-admitted.md

  - name: the fourth restart warns
    interval: 1m
    input_series:
      - series: process_start_time_seconds{job="hearth",instance="a"}
        values: 0x4 300x4 600x4 900x4 1200x70
    alert_rule_test:
      - {alertname: HearthNodeRestarting, eval_time: 19m, exp_alerts: []}
      - alertname: HearthNodeRestarting
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: warning, job: hearth, instance: a}
            exp_annotations:
              summary: Node a has restarted more than three times in an hour
              runbook_url: docs/runbooks/node-restarting.md
      - {alertname: HearthNodeRestarting, eval_time: 80m, exp_alerts: []}

  - name: a rejected file warns unless it is corrected soon
    interval: 1m
    input_series:
      - series: hearth_config_rejected{instance="a"}
        values: 1x20
      - series: hearth_config_rejected{instance="b"}
        values: 1x3 0x16
    alert_rule_test:
      - {alertname: HearthConfigRejected, eval_time: 9m, exp_alerts: []}
      - alertname: HearthConfigRejected
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Node a has rejected a changed configuration file
              runbook_url: docs/runbooks/config-rejected.md

  - name: a certificate warns at 14 days and pages at 3
    interval: 1m
    input_series:
      - series: hearth_certificate_expiry_seconds{instance="unknown",certificate="mesh"}
        values: 0x9
      - series: hearth_certificate_expiry_seconds{instance="in-15-days",certificate="mesh"}
        values: 1296000x9
      - series: hearth_certificate_expiry_seconds{instance="in-13-days",certificate="mesh"}
        values: 1123200x9
      - series: hearth_certificate_expiry_seconds{instance="in-4-days",certificate="mesh"}
        values: 345600x9
      - series: hearth_certificate_expiry_seconds{instance="in-2-days",certificate="edge"}
        values: 172800x9
      - series: hearth_certificate_expiry_seconds{instance="expired",certificate="mesh"}
        values: 1x9
    alert_rule_test:
      - {alertname: HearthCertificateExpiring, eval_time: 4m, exp_alerts: []}
      - alertname: HearthCertificateExpiring
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: in-13-days, certificate: mesh}
            exp_annotations:
              summary: The mesh certificate of in-13-days expires in less than 14 days
              runbook_url: docs/runbooks/certificate-expiring.md
          - exp_labels: {severity: warning, instance: in-4-days, certificate: mesh}
            exp_annotations:
              summary: The mesh certificate of in-4-days expires in less than 14 days
              runbook_url: docs/runbooks/certificate-expiring.md
          - exp_labels: {severity: warning, instance: in-2-days, certificate: edge}
            exp_annotations:
              summary: The edge certificate of in-2-days expires in less than 14 days
              runbook_url: docs/runbooks/certificate-expiring.md
          - exp_labels: {severity: warning, instance: expired, certificate: mesh}
            exp_annotations:
              summary: The mesh certificate of expired expires in less than 14 days
              runbook_url: docs/runbooks/certificate-expiring.md
          - exp_labels: {severity: critical, instance: in-2-days, certificate: edge}
            exp_annotations:
              summary: The edge certificate of in-2-days expires in less than 3 days
              runbook_url: docs/runbooks/certificate-expiring.md
          - exp_labels: {severity: critical, instance: expired, certificate: mesh}
            exp_annotations:
              summary: The mesh certificate of expired expires in less than 3 days
              runbook_url: docs/runbooks/certificate-expiring.md
