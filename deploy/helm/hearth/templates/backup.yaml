{{- if .Values.backup.restore }}
{{- $inherited := pick .Values.worker "secrets" "env" "envFrom" "volumes" "volumeMounts" "serviceAccountName" }}
{{- $pod := merge (deepCopy .Values.backup) $inherited }}
{{- range $zone, $url := include "hearth.destinations" . | fromJson }}
{{- $args := concat (list "backup" "restore" "--from" $url "--zone" $zone "--json") $pod.extraArgs }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "hearth.jobMetadata" (list $ "restore" $zone) | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    {{- include "hearth.pod" (dict "root" $ "component" "backup" "role" "worker" "pod" $pod "args" $args) | nindent 4 }}
{{- end }}
{{- end }}
