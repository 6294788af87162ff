{{- $policy := .Values.networkPolicy }}
{{- if $policy.enabled }}
{{- $peers := list }}
{{- with $policy.meshFrom }}
  {{- $peers = append . (fromYaml "podSelector: { matchLabels: { app.kubernetes.io/name: hearth } }") }}
{{- end }}
{{- $components := include "hearth.roles" . | fromJsonArray }}
{{- if .Values.backup.destinations }}{{ $components = append $components "backup" }}{{ end }}
{{- range $components }}
{{- $egress := (get $.Values .).egress }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "hearth.metadata" (list $ .) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "hearth.roleSelector" (list $ .) | nindent 6 }}
  policyTypes: [Ingress{{ if $egress }}, Egress{{ end }}]
  {{- if ne . "backup" }}
  ingress:
    - ports: [{ port: 7400, protocol: UDP }]
      {{- with $peers }}
      from: {{ toJson . }}
      {{- end }}
    {{- with $policy.adminFrom }}
    - ports: [{ port: 9400, protocol: TCP }]
      from: {{ toJson . }}
    {{- end }}
    {{- if eq . "edge" }}
    - ports: [{ port: 8080, protocol: TCP }, { port: 1883, protocol: TCP }]
      {{- with $policy.clientsFrom }}
      from: {{ toJson . }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- with $egress }}
  egress:
    - ports: [{ port: 53, protocol: UDP }, { port: 53, protocol: TCP }]
    - ports: [{ port: 7400, protocol: UDP }]
      {{- with $peers }}
      to: {{ toJson . }}
      {{- end }}
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
