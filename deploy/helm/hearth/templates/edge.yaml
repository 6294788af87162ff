{{- $edge := .Values.edge }}
{{- $name := print (include "hearth.name" .) "-edge" }}
{{- $metadata := include "hearth.metadata" (list . "edge") | nindent 2 -}}
apiVersion: apps/v1
kind: Deployment
metadata: {{- $metadata }}
spec:
  {{- if not $edge.autoscaling.enabled }}
  replicas: {{ $edge.replicas }}
  {{- end }}
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 25% }
  selector:
    matchLabels: {{- include "hearth.roleSelector" (list . "edge") | nindent 6 }}
  template:
    {{- include "hearth.pod" (dict "root" . "component" "edge" "role" "edge" "pod" $edge "args" (list "edge")) | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata: {{- $metadata }}
  annotations: {{ toJson $edge.service.annotations }}
spec:
  {{- omit $edge.service "annotations" "port" | toYaml | nindent 2 }}
  {{- if ne $edge.service.type "ClusterIP" }}
  # Preserves the client's address, to which connection limits apply.
  externalTrafficPolicy: Local
  {{- end }}
  selector: {{- include "hearth.roleSelector" (list . "edge") | nindent 4 }}
  ports:
    - { name: clients, port: {{ include "hearth.edgePort" . }}, targetPort: clients, protocol: TCP }
    {{- with $edge.mqttPort }}
    - { name: mqtt, port: {{ . }}, targetPort: 1883, protocol: TCP }
    {{- end }}
{{- if $edge.autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {{- $metadata }}
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: {{ $name }} }
  {{- omit $edge.autoscaling "enabled" | toYaml | nindent 2 }}
{{- end }}
{{- if $edge.ingress.enabled }}
{{- $host := (urlParse (include "hearth.region" . | fromJson).url).hostname }}
{{- $backend := dict "nginx.ingress.kubernetes.io/backend-protocol" (empty $edge.tlsSecret | ternary "HTTP" "HTTPS") }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{- $metadata }}
  annotations: {{ mergeOverwrite $backend ($edge.ingress.annotations | default dict) | toJson }}
spec:
  {{- with $edge.ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $edge.ingress.tlsSecret }}
  tls:
    - { hosts: [{{ quote $host }}], secretName: {{ quote . }} }
  {{- end }}
  rules:
    - host: {{ quote $host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: { name: {{ $name }}, port: { name: clients } }
{{- end }}
