{{- $inherited := pick .Values.worker "secrets" "env" "envFrom" "serviceAccountName" }}
{{- $pod := merge (deepCopy .Values.backup) $inherited }}
{{- $role := (include "hearth.region" . | fromJson).replicas.worker | empty | ternary "core" "worker" }}
{{- range $zone, $url := .Values.backup.destinations }}
{{- $action := $pod.restore | ternary (list "backup" "restore" "--from") (list "backup" "create" "--to") }}
{{- $args := concat $action (list $url "--zone" $zone "--json") $pod.extraArgs }}
{{- $template := include "hearth.pod" (dict "root" $ "component" "backup" "role" $role "pod" $pod "args" $args) }}
---
apiVersion: batch/v1
{{- if $pod.restore }}
kind: Job
metadata: {{- include "hearth.jobMetadata" (list $ "restore" $zone) | nindent 2 }}
spec:
  backoffLimit: 0
  template: {{- nindent 4 $template }}
{{- else }}
kind: CronJob
metadata: {{- include "hearth.jobMetadata" (list $ "backup" $zone) | nindent 2 }}
spec:
  schedule: {{ quote $pod.schedule }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ int $pod.deadlineSeconds }}
      template: {{- nindent 8 $template }}
{{- end }}
{{- end }}
