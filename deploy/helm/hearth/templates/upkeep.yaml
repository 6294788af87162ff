{{- $upkeep := .Values.upkeep }}
{{- if and $upkeep.servers (include "hearth.region" . | fromJson).replicas.core }}
{{- $name := print (include "hearth.name" .) "-upkeep" }}
{{- $pod := merge (dict
  "image" (required "upkeep.servers requires upkeep.image" $upkeep.image)
  "serviceAccountName" $name
  "env" (append ($upkeep.env | default list) (dict "name" "HOME" "value" "/tmp"))) $upkeep }}
{{- $args := list "upkeep" "--restart" $upkeep.restart }}
{{- $podsByNamespace := dict }}
{{- range uniq $upkeep.servers }}
  {{- $via := printf "kubectl exec --namespace %s pod/%s --container %s --" (dir .) (base .) $upkeep.container }}
  {{- $args = concat $args (list "--via" $via) }}
  {{- $_ := set $podsByNamespace (dir .) (append (get $podsByNamespace (dir .) | default list) (base .)) }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "hearth.metadata" (list . "upkeep") | nindent 2 }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "hearth.metadata" (list . "upkeep") | nindent 2 }}
spec:
  # A server must have only one agent.
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels: {{- include "hearth.roleSelector" (list . "upkeep") | nindent 6 }}
  template:
    {{- include "hearth.pod" (dict "root" . "component" "upkeep" "role" "core" "pod" $pod "args" $args) | nindent 4 }}
{{- range $namespace, $pods := $podsByNamespace }}
{{- $metadata := set (include "hearth.metadata" (list $ "upkeep") | fromYaml) "namespace" $namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ toJson $metadata }}
rules:
  - { apiGroups: [""], resources: [pods], verbs: [get], resourceNames: {{ toJson $pods }} }
  - { apiGroups: [""], resources: [pods/exec], verbs: [get, create], resourceNames: {{ toJson $pods }} }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ toJson $metadata }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $.Release.Namespace }} }
{{- end }}
{{- end }}
