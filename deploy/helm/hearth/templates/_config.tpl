{{/* Renders a map as TOML. Helm's toToml writes the integers of a values file as floats. */}}
{{- define "hearth.toml" -}}
{{- $sections := "" }}
{{- range $key, $value := . }}
  {{- if kindIs "map" $value }}
    {{- $sections = printf "%s[%s]\n%s" $sections $key (include "hearth.tomlPairs" $value) }}
  {{- else }}
    {{- include "hearth.tomlPairs" (dict $key $value) }}
  {{- end }}
{{- end }}
{{- $sections }}
{{- end }}

{{- define "hearth.tomlPairs" -}}
{{- range $key, $value := . }}
  {{- if not (kindIs "invalid" $value) }}
    {{- $key = regexMatch "^[A-Za-z0-9_-]+$" $key | ternary $key (toJson $key) }}
    {{- println $key "=" (include "hearth.tomlValue" $value) }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "hearth.tomlValue" -}}
{{- if kindIs "map" . }}
  {{- print "{ " (include "hearth.tomlPairs" . | trim | replace "\n" ", ") " }" }}
{{- else if kindIs "slice" . }}
  {{- $items := list }}
  {{- range . }}{{ $items = append $items (include "hearth.tomlValue" .) }}{{ end }}
  {{- print "[" (join ", " $items) "]" }}
{{- else }}
  {{- toRawJson . }}
{{- end }}
{{- end }}

{{/* The configuration that follows from the pod's ports and volumes. Takes (list ROOT ROLE). */}}
{{- define "hearth.baseConfig" -}}
{{- $values := (first .).Values -}}
mesh:
  {{- if include "hearth.hasIssuers" $values }}
  ca: /etc/hearth/mesh-ca/ca.pem
  cert: /etc/hearth/mesh/node.pem
  key: /etc/hearth/mesh/node.key.pem
  {{- else }}
  ca: /etc/hearth/mesh/ca.crt
  cert: /etc/hearth/mesh/tls.crt
  key: /etc/hearth/mesh/tls.key
  {{- end }}
  revoked: /etc/hearth/config/revoked.txt
admin:
  bind: 0.0.0.0:9400
  {{- if $values.secrets.admin }}
  token_file: /etc/hearth/admin/token
  {{- end }}
shutdown: { drain_timeout_s: 30, stop_timeout_s: 5 }
{{- if eq (last .) "edge" }}
auth: { keys: /etc/hearth/keys }
edge:
  shutdown_delay_s: 10
  {{- with $values.edge.mqttPort }}
  mqtt_bind: 0.0.0.0:1883
  mqtt_public_port: {{ . }}
  {{- end }}
  {{- if $values.edge.tlsSecret }}
  tls_cert: /etc/hearth/tls/tls.crt
  tls_key: /etc/hearth/tls/tls.key
  {{- end }}
  {{- if $values.edge.ingress.enabled }}
  proxy_header: x-forwarded-for
  {{- end }}
{{- else }}
  {{- $datacenters := dict }}
  {{- range (fromToml $values.world).region }}
    {{- if dig "cores" 2 . }}{{ $_ := set $datacenters .name .name }}{{ end }}
  {{- end }}
store: {{ mergeOverwrite (dict "datacenters" $datacenters) (deepCopy $values.store) | toJson }}
{{- end }}
{{- if eq (last .) "worker" }}
services: { file: services.toml }
{{- end }}
{{- end }}

{{/* Returns a role's configuration file. Takes (list ROOT ROLE). */}}
{{- define "hearth.config" -}}
{{- $values := (first .).Values }}
{{- $base := include "hearth.baseConfig" . | fromYaml }}
{{- $own := (get $values (last .)).config }}
{{- include "hearth.toml" (mergeOverwrite $base (deepCopy $values.config) (deepCopy $own)) }}
{{- end }}

{{- define "hearth.nodes" -}}
{{- range $name, $region := include "hearth.regions" . | fromJson }}
{{- range $role, $count := $region.replicas }}
{{- range until (int $count) }}
[[node]]
id = "{{ $name }}/{{ $role }}/{{ add1 . }}"
mesh = "{{ $.Values.namePrefix }}-{{ $name }}-{{ $role }}-{{ add1 . }}.{{ $region.domain }}:7400"
{{- end }}
{{- end }}
[[node]]
id = "{{ $name }}/edge/*"
url = {{ toJson $region.url }}
{{- end }}
{{- end }}

{{/* The workers' services file. */}}
{{- define "hearth.services" -}}
{{- $services := set (deepCopy .Values.services) "dir" "/var/lib/hearth/services" }}
{{- $backups := list }}
{{- range $zone, $url := include "hearth.destinations" . | fromJson }}
  {{- $backups = append $backups (dict "zone" $zone "to" $url) }}
{{- end }}
{{- with $backups }}{{ $_ := set $services "backup" . }}{{ end }}
{{- if not .Values.backup.enabled }}{{ $_ := set $services "no_backups" true }}{{ end }}
{{- include "hearth.toml" $services }}
{{- end }}

{{/* The contents of /etc/hearth/config. */}}
{{- define "hearth.files" -}}
{{- $files := dict
  "world.toml" .Values.world
  "nodes.toml" (include "hearth.nodes" . | trim)
  "revoked.txt" (join "\n" .Values.mesh.revoked) }}
{{- /* A point of presence gets no settings of the store or of the services. */}}
{{- $roles := list "edge" }}
{{- if (include "hearth.region" . | fromJson).replicas.core }}
  {{- $roles = list "core" "edge" "worker" }}
  {{- $_ := set $files "services.toml" (include "hearth.services" .) }}
{{- end }}
{{- range $roles }}
  {{- $_ := set $files (print . ".toml") (include "hearth.config" (list $ .)) }}
{{- end }}
{{- range $name, $text := .Values.files }}
  {{- if hasKey $files $name }}{{ fail (print "files: the chart generates " $name) }}{{ end }}
  {{- $_ := set $files $name $text }}
{{- end }}
{{- toYaml $files }}
{{- end }}
