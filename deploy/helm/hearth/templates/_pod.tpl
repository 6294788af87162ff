{{/*
The pod template of every workload. Takes a dict:
  root       the chart's context
  component  core, edge, worker, schema, backup or upkeep
  role       the role whose configuration file it uses
  pod        its pod settings from the values
  args       the arguments of hearth
*/}}
{{- define "hearth.pod" -}}
{{- $values := .root.Values }}
{{- $name := include "hearth.name" .root }}
{{- $isNode := eq .component .role }}
{{- $hasIssuer := and $isNode (include "hearth.hasIssuers" $values) }}
{{- $selector := include "hearth.roleSelector" (list .root .component) | fromYaml }}
{{- $config := include "hearth.config" (list .root .role) | fromToml }}
{{- $file := printf "/etc/hearth/config/%s.toml" .role }}
{{- $secrets := include "hearth.secrets" . | fromYaml }}
{{- /* Nodes apply changes to tenants, issuers, addresses and certificates without a restart. */}}
{{- $readAtStart := list $config (omit (fromToml $values.world) "tenant" "issuer") }}
{{- $region := include "hearth.region" .root | fromJson }}
{{- $readAtStart = append $readAtStart (eq .role "edge" | ternary $region.url $region.domain) }}
{{- if $config.services }}{{ $readAtStart = append $readAtStart (include "hearth.services" .root) }}{{ end -}}
metadata:
  labels:
    {{- merge (dict) $selector (.pod.podLabels | default dict) | toYaml | nindent 4 }}
  annotations:
    checksum/config: {{ toJson $readAtStart | sha256sum | quote }}
    {{- with .pod.podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  automountServiceAccountToken: {{ eq .component "upkeep" }}
  # Service links would add variables that start with HEARTH_.
  enableServiceLinks: false
  securityContext: {{- toYaml $values.podSecurityContext | nindent 4 }}
  {{- with $values.image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ quote . }}
    {{- end }}
  {{- end }}
  {{- with pick .pod "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- if $isNode }}
  {{- $delay := dig "edge" "shutdown_delay_s" 0 $config }}
  terminationGracePeriodSeconds: {{ add $delay $config.shutdown.drain_timeout_s $config.shutdown.stop_timeout_s 10 }}
  {{- if not (hasKey .pod "topologySpreadConstraints") }}
  topologySpreadConstraints:
    {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
    - topologyKey: {{ . }}
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{- toYaml $selector | nindent 10 }}
    {{- end }}
  {{- if not (hasKey .pod "affinity") }}
  # The scheduler ignores both constraints on nodes that have no zone label.
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{- toYaml $selector | nindent 16 }}
  {{- end }}
  {{- end }}
  {{- else if ne .component "upkeep" }}
  restartPolicy: Never
  {{- end }}
  {{- if $hasIssuer }}
  initContainers: {{- include "hearth.renewers" .root | nindent 4 }}
  {{- end }}
  containers:
    - name: hearth
      imagePullPolicy: {{ $values.image.pullPolicy }}
      {{- if eq .component "upkeep" }}
      image: {{ quote .pod.image }}
      {{- else }}
      image: {{ include "hearth.image" .root }}
      {{- end }}
      args: {{ concat .args (list "--config" $file) | toJson }}
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext: {{ include "hearth.containerSecurity" . }}
      {{- with pick .pod "resources" "envFrom" }}{{ toYaml . | nindent 6 }}{{ end }}
      env:
        {{- if $isNode }}
        # For `kubectl exec POD -- hearth doctor`.
        - { name: HEARTH_CONFIG, value: {{ $file }} }
        - name: HEARTH_ADVERTISE
          valueFrom: { fieldRef: { fieldPath: status.podIP } }
        - name: POD_ID
          valueFrom:
            fieldRef:
              fieldPath: {{ eq .role "edge" | ternary "metadata.name" "metadata.labels['apps.kubernetes.io/pod-index']" }}
        {{- end }}
        - name: HEARTH_NODE
          value: {{ include "hearth.regionName" .root }}/{{ .role }}/{{ $isNode | ternary "$(POD_ID)" "1" }}
        {{- with .pod.env }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- if $isNode }}{{ include "hearth.listeners" .role | nindent 6 }}{{ end }}
      # A mount with subPath would not receive renewed files.
      volumeMounts:
        - { name: config, mountPath: /etc/hearth/config, readOnly: true }
        - { name: tmp, mountPath: /tmp }
        - { name: data, mountPath: /var/lib/hearth }
        {{- if $hasIssuer }}
        - { name: mesh, mountPath: /etc/hearth/mesh, readOnly: true }
        - { name: mesh-ca, mountPath: /etc/hearth/mesh-ca, readOnly: true }
        {{- end }}
        {{- range $index, $path := keys $secrets | sortAlpha }}
        - { name: secret-{{ $index }}, mountPath: /etc/hearth/{{ $path }}, readOnly: true }
        {{- end }}
        {{- with .pod.volumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
  volumes:
    - name: config
      configMap: { name: {{ $name }}-{{ eq .component "schema" | ternary "schema" "config" }} }
    - { name: tmp, emptyDir: {} }
    {{- if $hasIssuer }}
    - { name: mesh, emptyDir: { medium: Memory } }
    - name: mesh-ca
      secret: { secretName: {{ $name }}-{{ .role }}-issuer, items: [{ key: ca.pem, path: ca.pem }] }
    - name: issuer
      secret: { secretName: {{ $name }}-{{ .role }}-issuer, defaultMode: 288 } # 0440
    {{- end }}
    {{- if ne .component "worker" }}
    - { name: data, emptyDir: {} }
    {{- end }}
    {{- range $index, $path := keys $secrets | sortAlpha }}
    - name: secret-{{ $index }}
      secret: { secretName: {{ get $secrets $path | quote }}, defaultMode: 288 } # 0440
    {{- end }}
    {{- with .pod.volumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}

{{- define "hearth.image" -}}
{{- with .Values.image -}}
"{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ with .digest }}@{{ . }}{{ end }}"
{{- end }}
{{- end }}

{{- define "hearth.containerSecurity" -}}
{ allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
{{- end }}

{{/* Not empty if the pods renew their own certificates. Takes the values. */}}
{{- define "hearth.hasIssuers" -}}
{{ if and .mesh.autoRenew (not .mesh.certManager.enabled) }}true{{ end }}
{{- end }}

{{/* Writes a node's first certificate, and then renews it. The node's container cannot read the issuer. */}}
{{- define "hearth.renewers" -}}
{{- range list "certificate" "renewal" }}
- name: {{ . }}
  image: {{ include "hearth.image" $ }}
  imagePullPolicy: {{ $.Values.image.pullPolicy }}
  {{- $args := list "admin" "ca" "auto-renew" "--issuer" "/etc/hearth/issuer/issuer.pem" "--out" "/etc/hearth/mesh" }}
  {{- if eq . "renewal" }}
  args: {{ toJson $args }}
  restartPolicy: Always
  {{- else }}
  args: {{ append $args "--once" | toJson }}
  {{- end }}
  terminationMessagePolicy: FallbackToLogsOnError
  securityContext: {{ include "hearth.containerSecurity" $ }}
  # Equal requests and limits keep the pod's quality of service class.
  resources: { requests: &resources { cpu: 20m, memory: 64Mi }, limits: *resources }
  volumeMounts:
    - { name: issuer, mountPath: /etc/hearth/issuer, readOnly: true }
    - { name: mesh, mountPath: /etc/hearth/mesh }
{{- end }}
{{- end }}

{{/* Maps directories in /etc/hearth to the Secrets of a pod. Takes the dict of "hearth.pod". */}}
{{- define "hearth.secrets" -}}
{{- $values := .root.Values }}
{{- if eq .component .role }}
{{ if not (include "hearth.hasIssuers" $values) }}mesh: {{ include "hearth.name" .root }}-{{ .role }}-tls{{ end }}
{{ with $values.secrets.admin }}admin: {{ quote . }}{{ end }}
{{- end }}
{{- if eq .role "edge" }}
keys: {{ quote $values.secrets.keys }}
{{ with $values.edge.tlsSecret }}tls: {{ quote . }}{{ end }}
{{- else }}
{{ with $values.secrets.store }}store: {{ quote . }}{{ end }}
{{- end }}
{{- range .pod.secrets }}
secrets/{{ . }}: {{ quote . }}
{{- end }}
{{- end }}

{{/* The ports and probes of a node. Takes its role. */}}
{{- define "hearth.listeners" -}}
ports:
  - { name: mesh, containerPort: 7400, protocol: UDP }
  - { name: admin, containerPort: 9400, protocol: TCP }
  {{- if eq . "edge" }}
  - { name: clients, containerPort: 8080, protocol: TCP }
  {{- end }}
# /healthz does not depend on peers or the database, so their failure restarts no pod.
startupProbe:
  httpGet: { path: /healthz, port: admin }
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 60
livenessProbe:
  httpGet: { path: /healthz, port: admin }
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: { path: /readyz, port: admin }
  periodSeconds: 3
  timeoutSeconds: 3
  # Gives a new node time to connect to its peers before a rollout stops the next one.
  successThreshold: 3
{{- end }}
