{{- if and .Values.schema.enabled (include "hearth.region" . | fromJson).replicas.core }}
{{- $args := list "admin" "schema" "apply" -}}
# A hook runs before the release's ConfigMap is updated, so the job has its own copy.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "hearth.metadata" (list . "schema") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data: {{- include "hearth.files" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "hearth.metadata" (list . "schema") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  template:
    {{- include "hearth.pod" (dict "root" . "component" "schema" "role" "core" "pod" .Values.schema "args" $args) | nindent 4 }}
{{- end }}
