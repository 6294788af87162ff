apiVersion: v1
kind: ConfigMap
metadata: {{- include "hearth.metadata" (list . "config") | nindent 2 }}
data: {{- include "hearth.files" . | nindent 2 }}
