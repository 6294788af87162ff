rule_files: [../rules.yml]
tests:
  - name: a lost region is reported, and the view of an isolated node is ignored
    interval: 1m
    input_series:
      - series: hearth_peers{instance="a"}
        values: 5x20
      - series: hearth_peers{instance="isolated"}
        values: 0x20
      - series: hearth_region_reachable{instance="a",region="eu"}
        values: 1x20
      - series: hearth_region_reachable{instance="a",region="us"}
        values: 1x4 0x15
      - series: hearth_region_reachable{instance="isolated",region="eu"}
        values: 0x20
    alert_rule_test:
      - {alertname: HearthRegionUnreachable, eval_time: 7m, exp_alerts: []}
      - alertname: HearthRegionUnreachable
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, region: us}
            exp_annotations:
              summary: Region us is unreachable
              runbook_url: docs/runbooks/region-unreachable.md

  - name: a partition is attributed to the smaller side
    interval: 1m
    input_series:
      - series: hearth_peers{instance="a"}
        values: 2x9
      - series: hearth_peers{instance="b"}
        values: 2x9
      - series: hearth_peers{instance="c"}
        values: 2x9
      - series: hearth_region_reachable{instance="a",region="eu"}
        values: 1x9
      - series: hearth_region_reachable{instance="b",region="eu"}
        values: 0x9
      - series: hearth_region_reachable{instance="c",region="eu"}
        values: 0x9
      - series: hearth_region_reachable{instance="a",region="us"}
        values: 0x9
      - series: hearth_region_reachable{instance="b",region="us"}
        values: 1x9
      - series: hearth_region_reachable{instance="c",region="us"}
        values: 1x9
    alert_rule_test:
      - alertname: HearthRegionUnreachable
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, region: eu}
            exp_annotations:
              summary: Region eu is unreachable
              runbook_url: docs/runbooks/region-unreachable.md

  - name: one ready node is enough, and a target that has disappeared is not ready
    interval: 1m
    input_series:
      - series: up{job="hearth",region="eu",role="edge",instance="a"}
        values: 1x9 stale
      - series: hearth_ready{region="eu",role="edge",instance="a"}
        values: 1x9 stale
      - series: up{job="hearth",region="eu",role="core",instance="b"}
        values: 0x30
      - series: hearth_ready{region="eu",role="core",instance="c"}
        values: 1x30
    alert_rule_test:
      - {alertname: HearthNoReadyNodes, eval_time: 14m, exp_alerts: []}
      - alertname: HearthNoReadyNodes
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, region: eu, role: edge}
            exp_annotations:
              summary: No edge node in eu is ready
              runbook_url: docs/runbooks/no-ready-nodes.md

  - name: a region that is stopped for its removal fires nothing
    interval: 1m
    input_series:
      - series: hearth_peers{instance="a"}
        values: 5x30
      - series: hearth_region_reachable{instance="a",region="us"}
        values: 1x4 0x25
      - series: up{job="hearth",region="us",role="core",instance="b"}
        values: 1x4 0x25
      - series: hearth_region_out_of_service{instance="a",region="us"}
        values: 1x30
      # An edge does not know that the region is failed over.
      - series: hearth_region_out_of_service{instance="edge",region="us"}
        values: 0x30
    alert_rule_test:
      - {alertname: HearthRegionUnreachable, eval_time: 30m, exp_alerts: []}
      - {alertname: HearthNoReadyNodes, eval_time: 30m, exp_alerts: []}
      - {alertname: HearthNodeDown, eval_time: 30m, exp_alerts: []}

  - name: shards without an owner are reported after a takeover has had time
    interval: 1m
    input_series:
      - series: up{job="hearth",region="eu"}
        values: 1x20
      - series: hearth_region_reachable{region="eu"}
        values: 1x20
      - series: hearth_shards_configured{zone="global"}
        values: 8x20
      - series: hearth_shards_configured{zone="global",instance="with-new-region"}
        values: 12x20
      - series: hearth_shards_served{zone="global",instance="a"}
        values: 4x20
      - series: hearth_shards_served{zone="global",instance="b"}
        values: 4x9 3x10
    alert_rule_test:
      - {alertname: HearthShardsUnavailable, eval_time: 14m, exp_alerts: []}
      - alertname: HearthShardsUnavailable
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, zone: global}
            exp_annotations:
              summary: Some shards of zone global have no owner
              runbook_url: docs/runbooks/shards-unavailable.md

  - name: a Prometheus for one region reports only stuck claims
    interval: 1m
    input_series:
      - series: up{job="hearth",region="eu"}
        values: 1x20
      - series: hearth_region_reachable{region="us"}
        values: 1x20
      - series: hearth_shards_configured{zone="global"}
        values: 8x20
      - series: hearth_shards_served{zone="global"}
        values: 4x20
      - series: hearth_shards_claiming{zone="global"}
        values: 0x9 1x10
    alert_rule_test:
      - {alertname: HearthShardsUnavailable, eval_time: 14m, exp_alerts: []}
      - alertname: HearthShardsUnavailable
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, zone: global}
            exp_annotations:
              summary: Some shards of zone global have no owner
              runbook_url: docs/runbooks/shards-unavailable.md

  - name: stalled writes name their home, and a core that has stepped down names itself
    interval: 1m
    input_series:
      - series: hearth_shards_stalled{home="eu", region="us", instance="us-1"}
        values: 0x4 2x10
      - series: hearth_shards_stalled{home="us", region="us", instance="us-1"}
        values: 0x15
      - series: hearth_stepped_down{region="eu", instance="eu-1"}
        values: 0x4 1x10
    alert_rule_test:
      - {alertname: HearthWritesStalled, eval_time: 5m, exp_alerts: []}
      - alertname: HearthWritesStalled
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, region: eu}
            exp_annotations:
              summary: Writes have stalled in conversations homed in eu
              runbook_url: docs/runbooks/writes-stalled.md
          - exp_labels: {severity: warning, region: eu, instance: eu-1}
            exp_annotations:
              summary: Core eu-1 in eu cannot commit and has stepped down
              runbook_url: docs/runbooks/writes-stalled.md

  - name: the loss of all metrics pages
    interval: 1m
    input_series:
      - series: hearth_ready
        values: 1x9 stale
    alert_rule_test:
      - {alertname: HearthMetricsAbsent, eval_time: 14m, exp_alerts: []}
      - alertname: HearthMetricsAbsent
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Prometheus receives no metrics from any Hearth node
              runbook_url: docs/runbooks/metrics-absent.md

  - name: a point of presence that is cut off pages nobody
    interval: 1m
    input_series:
      - series: hearth_peers{job="hearth",role="core",instance="core"}
        values: 5x20
      - series: hearth_peers{job="hearth",role="edge",instance="edge"}
        values: 1x20
      - series: up{job="hearth",region="rio",role="edge",instance="edge"}
        values: 1x20
      - series: hearth_region_point_of_presence{job="hearth",role="core",instance="core",region="rio"}
        values: 1x20
      - series: hearth_region_reachable{job="hearth",role="core",instance="core",region="eu"}
        values: 1x20
      - series: hearth_region_reachable{job="hearth",role="core",instance="core",region="rio"}
        values: 0x20
      - series: hearth_region_reachable{job="hearth",role="edge",instance="edge",region="eu"}
        values: 0x20
    alert_rule_test:
      - {alertname: HearthNoReadyNodes, eval_time: 10m, exp_alerts: []}
      - alertname: HearthRegionUnreachable
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, region: rio}
            exp_annotations:
              summary: Point of presence rio is unreachable
              runbook_url: docs/runbooks/region-unreachable.md

  - name: owners are counted even if a point of presence is not scraped
    interval: 1m
    input_series:
      - series: hearth_region_reachable{region="rio"}
        values: 1x9
      - series: hearth_region_point_of_presence{region="rio"}
        values: 1x9
      - series: hearth_shards_configured{zone="global"}
        values: 8x9
      - series: hearth_shards_served{zone="global"}
        values: 7x9
    alert_rule_test:
      - alertname: HearthShardsUnavailable
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, zone: global}
            exp_annotations:
              summary: Some shards of zone global have no owner
              runbook_url: docs/runbooks/shards-unavailable.md
