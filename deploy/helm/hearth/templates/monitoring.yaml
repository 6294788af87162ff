{{- $monitoring := .Values.monitoring }}
{{- if $monitoring.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- include "hearth.metadata" (list . "nodes") | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "hearth.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      interval: {{ $monitoring.interval }}
      honorLabels: true
      # The labels that the rules and dashboards expect.
      relabelings:
        - { targetLabel: job, replacement: hearth }
        - { targetLabel: region, replacement: {{ quote (include "hearth.regionName" .) }} }
        - { targetLabel: role, sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component] }
        - { targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
{{- end }}
{{- with $monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "hearth.metadata" (list $ "rules") | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- nindent 2 . }}
{{- end }}
