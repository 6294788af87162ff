{{- range include "hearth.roles" . | fromJsonArray }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "hearth.metadata" (list $ .) | nindent 2 }}
spec:
  maxUnavailable: {{ eq . "edge" | ternary "25%" 1 }}
  # A pod that is not ready must not block the drain of its machine.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "hearth.roleSelector" (list $ .) | nindent 6 }}
{{- end }}
