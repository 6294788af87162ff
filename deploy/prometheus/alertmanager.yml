# An example configuration. Replace the two webhooks with your pager and your ticket system.
route:
  receiver: ticket
  group_by: [alertname]
  group_wait: 30s
  group_interval: 2m
  repeat_interval: 24h
  routes:
    - matchers: [severity="critical"]
      receiver: page
      repeat_interval: 4h

receivers:
  - name: page
    webhook_configs:
      - url: http://127.0.0.1:5001/page
  - name: ticket
    webhook_configs:
      - url: http://127.0.0.1:5001/ticket

# These rules suppress the consequences of a fault that has already been reported.
inhibit_rules:
  - source_matchers: [severity="critical"]
    target_matchers: [severity="warning"]
    equal: [alertname, region, instance]
  - source_matchers: [window="1h"]
    target_matchers: [window="6h"]
    equal: [alertname, region]
  - source_matchers: [alertname="HearthRegionUnreachable"]
    target_matchers: ['alertname=~"Hearth(NoReadyNodes|NodeDown|NodeNotReady|StoreUnavailable|WritesStalled)"']
    equal: [region]
  - source_matchers: [alertname="HearthQuorumLost"]
    target_matchers: ['alertname=~"Hearth(ShardsUnavailable|StoreRedundancyLost)"']
    equal: [zone]
  - source_matchers: [alertname="HearthMetricsAbsent"]
    target_matchers: ['alertname=~"Hearth(NoReadyNodes|NodeDown)"']
