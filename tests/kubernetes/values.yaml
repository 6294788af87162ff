# What the test cluster changes in the values of docs/guides/kubernetes.md.
image: { pullPolicy: Never }
regions:
  eu-west: { url: "https://10.96.0.11", domain: "" }
  us-east: { url: "https://10.96.0.12", domain: "", workers: 0 }
  ap-south: { url: "https://10.96.0.13", domain: "", workers: 0 }
# Every service polls the database, and three workers with all of them saturate two cores.
# Media and compliance would also need buckets for the backup.
services: { push: null, media: null, hooks: null, moderation: null, compliance: null }
# The last part of the test turns backups on.
backup: { enabled: false }
upkeep: { external: true }
store: { replication_factor: 1 }
networkPolicy:
  # Closes the mesh port to all but Hearth's pods.
  meshFrom: [{ ipBlock: { cidr: 192.0.2.0/24 } }]
core:
  resources: &small { requests: { cpu: 10m, memory: 64Mi } }
  egress: [{ ports: [{ port: 9142 }] }]
edge:
  resources: *small
  service: { type: ClusterIP }
  autoscaling: { minReplicas: 1 }
  config:
    auth: { dev_tokens: true }
worker:
  resources: *small
