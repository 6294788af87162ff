# An example configuration. See docs/guides/monitoring.md.
global:
  scrape_interval: 15s
  evaluation_interval: 30s

rule_files: [rules.yml]

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["alertmanager:9093"]

scrape_configs:
  - job_name: hearth
    # Some metrics describe another region, and must keep their own `region` label.
    honor_labels: true
    file_sd_configs:
      - files: [targets/*.yml]
