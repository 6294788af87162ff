{{- $purge := .Values.purge }}
{{- if $purge.zones }}
{{- $name := include "hearth.name" . }}
{{- $admin := required "purge.zones requires secrets.admin" .Values.secrets.admin }}
{{- $env := list
  (dict "name" "ADMIN_URL" "value" (printf "http://%s-core-1.%s-mesh:9400" $name $name))
  (dict "name" "TOKEN_FILE" "value" (printf "/etc/hearth/secrets/%s/token" $admin))
  (dict "name" "CONTAINER" "value" $purge.container)
  (dict "name" "HOME" "value" "/tmp") }}
{{- $pod := merge (dict
  "image" (required "purge.zones requires purge.image" $purge.image)
  "serviceAccountName" (print $name "-purge")
  "secrets" (append ($purge.secrets | default list) $admin | uniq)
  "env" (concat $env ($purge.env | default list))) $purge }}
{{- $podsByNamespace := dict }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "hearth.metadata" (list . "purge") | nindent 2 }}
{{- range $zone, $job := $purge.zones }}
{{- range $job.servers }}
  {{- $parts := splitList "/" . }}
  {{- if eq (len $parts) 2 }}
    {{- $pods := get $podsByNamespace (first $parts) | default list }}
    {{- $_ := set $podsByNamespace (first $parts) (append $pods (last $parts)) }}
  {{- end }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "hearth.jobMetadata" (list $ "purge" $zone) | nindent 2 }}
spec:
  schedule: {{ quote $job.schedule }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: {{ int $purge.deadlineSeconds }}
      template:
        {{- include "hearth.pod" (dict "root" $ "component" "purge" "role" "core" "pod" $pod "args" (prepend $job.servers $zone)) | nindent 8 }}
{{- end }}
{{- range $namespace, $pods := $podsByNamespace }}
{{- $metadata := set (include "hearth.metadata" (list $ "purge") | fromYaml) "namespace" $namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ toJson $metadata }}
rules:
  - { apiGroups: [""], resources: [pods], verbs: [get, delete], resourceNames: {{ uniq $pods | toJson }} }
  - { apiGroups: [""], resources: [pods/exec], verbs: [get, create], resourceNames: {{ uniq $pods | toJson }} }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ toJson $metadata }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-purge }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}-purge, namespace: {{ quote $.Release.Namespace }} }
{{- end }}
{{- end }}
