# Enables every optional resource. tests/kubernetes/lint uses it.
regions:
  eu-west: { url: "https://chat.example.org", domain: eu-west.mesh.example.org, workers: 2 }
image: { pullSecrets: [registry] }
store: { contact_points: ["127.0.0.1:1"], datacenters: { eu-west: dc1 }, replication_factor: 3, startup_timeout_s: 1 }
secrets: { admin: hearth-admin, store: hearth-store }
mesh:
  certManager: { enabled: true }
  revoked: [0a1b]
config:
  log: { level: "info,hearth_mesh=debug" }
files:
  kms.toml: ""
services:
  hooks: null
  media:
    user_quota_bytes: 10737418240
    bucket: [{ zone: eu, region: eu-west, url: "s3://media" }]
  compliance:
    bucket: [{ zone: eu, region: eu-west, url: "s3://compliance" }]
core:
  config: { limits: { voter_rtt_min_ms: 1 } }
  egress: [{ ports: [{ port: 9042 }, { port: 19042 }] }]
  nodeSelector: { pool: chat }
  podLabels: { team: chat }
  podAnnotations: { example.org/owner: chat }
edge:
  mqttPort: 8883
  config: { edge: { proxies: [10.0.0.0/8] } }
  autoscaling: { enabled: false }
  tlsSecret: chat-tls
  service: { type: LoadBalancer }
  ingress: { enabled: true, className: example, tlsSecret: chat-tls }
worker:
  secrets: [push]
  env: [{ name: AWS_REGION, value: eu-west-1 }]
  envFrom: [{ secretRef: { name: buckets } }]
  storage: { className: fast }
  volumes: [{ name: backup, persistentVolumeClaim: { claimName: backup } }]
  volumeMounts: [{ name: backup, mountPath: /backup }]
backup:
  destinations: { eu: "file:///backup" }
upkeep:
  image: localhost/hearth-upkeep
  servers: [default/db-0, default/db-1, hearth/db-2]
networkPolicy:
  meshFrom: [{ ipBlock: { cidr: 10.0.0.0/8 } }]
  clientsFrom: [{ ipBlock: { cidr: 10.1.0.0/16 } }]
monitoring:
  podMonitor: true
  rules: "groups: []"
  labels: { release: prometheus }
