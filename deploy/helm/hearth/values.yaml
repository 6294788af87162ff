# Settings of the chart. docs/guides/kubernetes.md explains how to install it.
#
# `store`, `services` and every `config` take the keys in docs/reference/configuration.md. They are
# stored in a ConfigMap, so put credentials in Secrets.

# The region that this release runs. Required if the world has several.
region: ""

# The world file, identical in all regions: --set-file world=world.toml
# Each region's `cores` sets its number of core pods. With 0, a point of presence, it gets only edges.
world: |
  name = "example"

  [[region]]
  id = 1
  name = "eu-west"
  lat = 53.35
  lon = -6.26

  [[zone]]
  id = 1
  name = "eu"
  regions = ["eu-west"]

  [[tenant]]
  name = "demo"
  zone = "eu"
  durability = "region"
  accounts = true
  directory = "on"

# How to reach each region of the world. Identical in all regions.
regions: {}
#  eu-west:
#    url: https://eu-west.chat.example.org   # for clients; defaults to the edge Service's DNS name
#    domain: eu-west.mesh.example.org        # POD.DOMAIN resolves to a core or worker pod; defaults
#                                            # to the headless Service in this namespace
#    workers: 1                              # 0 disables the services

# Resources are named PREFIX-REGION-ROLE. Identical in all regions.
namePrefix: hearth
clusterDomain: cluster.local

image:
  # No image is published. Build deploy/Dockerfile and push it to your registry.
  repository: localhost/hearth
  # Defaults to the chart's appVersion.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The [store] section, for ScyllaDB or Cassandra. A datacenter's name defaults to that of its region.
store:
  contact_points: [database:9042]

# Names of existing Secrets.
secrets:
  # Has stream.pem. Mounted in edges.
  keys: hearth-keys
  # Has `token`, which authorizes admin commands, such as the one that prints the first admin's link.
  # If empty, they are disabled.
  admin: ""
  # Database credentials. Mounted at /etc/hearth/store in every pod except the edges.
  store: ""

mesh:
  # A sidecar renews each pod's certificate with issuer.pem from the Secret PREFIX-REGION-ROLE-issuer,
  # which also has ca.pem. If this is false or cert-manager is enabled, each role instead reads
  # tls.crt, tls.key and ca.crt from the Secret PREFIX-REGION-ROLE-tls.
  autoRenew: true
  certManager:
    enabled: false
    issuerRef: { kind: Issuer, name: hearth-mesh }
    duration: 2160h
    renewBefore: 720h
  # Serial numbers of revoked certificates, in hexadecimal.
  revoked: []
  # Annotations of the headless Service, for example to publish it in the other regions' DNS.
  serviceAnnotations: {}

# Configuration of all nodes, such as `log`, `shutdown` and `telemetry`. A role's `config` overrides it.
config: {}

# Further files in /etc/hearth/config, such as kms.toml or an issuer's public keys.
files: {}

# The services file of the workers. Set a service to null to disable it.
services:
  push: {}
  search: {}
  media: {}
  hooks: {}
  moderation: {}
  compliance: {}

# `core`, `edge`, `worker`, `schema` and `backup` also accept these pod settings:
#   secrets    names of Secrets to mount at /etc/hearth/secrets/NAME
#   egress     NetworkPolicy rules; if set, only these, DNS and the mesh are allowed (not for `schema`)
#   env, envFrom, volumes, volumeMounts, podLabels, podAnnotations, serviceAccountName,
#   priorityClassName, nodeSelector, tolerations, affinity, topologySpreadConstraints
#
# There are no CPU limits, because peers treat a node that is throttled for long as failed.

# The number of cores is in the world file, and that of workers in `regions`.
core:
  config: {}
  resources:
    requests: { cpu: "1", memory: 2Gi }

edge:
  config: {}
  resources:
    requests: { cpu: 500m, memory: 1Gi }
  # Used only without autoscaling.
  replicas: 2
  autoscaling:
    enabled: true
    minReplicas: 2
    maxReplicas: 20
    metrics:
      - type: Resource
        resource: { name: cpu, target: { type: Utilization, averageUtilization: 60 } }
    # The clients of a removed edge must reconnect, so scale down slowly.
    behavior:
      scaleDown:
        stabilizationWindowSeconds: 600
        policies: [{ type: Pods, value: 1, periodSeconds: 120 }]
  # A kubernetes.io/tls Secret. If set, the edges terminate TLS.
  tlsSecret: ""
  # The Service port for MQTT, such as 1883, or 8883 with `tlsSecret`. With 0, MQTT is available
  # only over WebSocket.
  mqttPort: 0
  # Also accepts `port` (443 with TLS, otherwise 80), `clusterIP`, `loadBalancerClass` and
  # `loadBalancerSourceRanges`.
  service:
    type: ClusterIP
    annotations: {}
  # An Ingress for the host in the region's URL. Requires `proxies` in edge.config.edge.
  ingress:
    enabled: false
    className: ""
    # For ingress-nginx. Give another controller the equivalent settings.
    annotations:
      # The edge limits each kind of body itself. nginx would reject uploads over 1 MiB.
      nginx.ingress.kubernetes.io/proxy-body-size: "0"
      # Otherwise nginx writes bodies to its disk before the edge has authenticated the sender.
      nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
      nginx.ingress.kubernetes.io/proxy-buffering: "off"
      # An MQTT client on a WebSocket may be silent for 30 minutes. nginx would close it after 60 s.
      nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
      nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
      # URLs contain signatures of files and secrets of incoming webhooks.
      nginx.ingress.kubernetes.io/enable-access-log: "false"
    tlsSecret: ""

worker:
  config: {}
  resources:
    requests: { cpu: 500m, memory: 1Gi }
  # Holds the search index, the attestation key, and the files of zones that have no bucket.
  storage:
    size: 20Gi
    className: ""

# A Job that creates or migrates the schema before each install and upgrade.
schema:
  enabled: true
  resources:
    requests: { cpu: 100m, memory: 128Mi }

# The workers back up each zone continuously. A region with a `url` is installed only if each of its
# zones has a destination, or `enabled` is false.
backup:
  enabled: true
  # Identical in all regions. Each uses those of its own zones.
  destinations: {}
  #  eu: s3://hearth-backup-eu/mesh
  # Renders Jobs that restore the zones. Use it only with `helm template`, as in the guide. They
  # inherit the workers' `secrets`, `env`, `envFrom`, `volumes`, `volumeMounts` and `serviceAccountName`.
  restore: false
  # Further arguments of the restore, such as [--backup, ID].
  extraArgs: []
  resources:
    requests: { cpu: 250m, memory: 512Mi }

# Runs `hearth upkeep`, which repairs and purges the database's pods through `kubectl exec`. A region
# with a `url` is installed only if it has `servers`, or `external` is true.
# It accepts the pod settings above except `egress` and `serviceAccountName`.
upkeep:
  # All database pods of this region, as NAMESPACE/POD.
  servers: []
  # Set this if the servers are outside the cluster, and you run `hearth upkeep` for them.
  external: false
  # Built from deploy/Dockerfile with --target upkeep.
  image: ""
  # The container in the database's pods that has nodetool.
  container: cassandra
  # Restarts ScyllaDB inside that container. Cassandra is never restarted.
  restart: supervisorctl restart scylla
  resources:
    requests: { cpu: 100m, memory: 256Mi }

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # The default policy makes the private keys on a worker's volume group-writable at every start.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

# Each list holds NetworkPolicy peers.
networkPolicy:
  enabled: true
  # The other regions' pods. If empty, any address can reach the mesh port, which uses mutual TLS.
  meshFrom: []
  # If empty, any address can reach the edges.
  clientsFrom: []
  # Metrics and the console need no authentication. If empty, no pod can reach them.
  adminFrom:
    - namespaceSelector:
        matchLabels: { kubernetes.io/metadata.name: monitoring }

# Resources for the Prometheus Operator.
monitoring:
  podMonitor: false
  interval: 15s
  # Creates a PrometheusRule. Set it in one release for each Prometheus server:
  # --set-file monitoring.rules=deploy/prometheus/rules.yml
  rules: ""
  # The labels by which your Prometheus selects both resources.
  labels: {}
