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
    # Every admin port of `hearth up` exports the counters of the whole process. To count them once,
    # label all ports but one with `scrape: health`.
    metric_relabel_configs:
      - source_labels: [scrape, __name__]
        regex: ;.*|health;hearth_(ready|started|peers|peers_missing|region_reachable|zone_quorum|store_(available|redundant|datacenter_reachable))
        action: keep
