{{- define "hearth.regionName" -}}
{{- $world := fromToml .Values.world }}
{{- with $world.Error }}{{ fail (print "world is not valid TOML: " .) }}{{ end }}
{{- if and (not .Values.region) (ne (len $world.region) 1) }}
  {{- fail "the world has several regions; pass --set region=NAME" }}
{{- end }}
{{- .Values.region | default (first $world.region).name }}
{{- end }}

{{/* Names do not depend on the release, because every region must know the other regions' names. */}}
{{- define "hearth.name" -}}
{{ .Values.namePrefix }}-{{ include "hearth.regionName" . }}
{{- end }}

{{- define "hearth.selector" -}}
app.kubernetes.io/name: hearth
app.kubernetes.io/instance: {{ include "hearth.name" . }}
{{- end }}

{{/* Takes (list ROOT ROLE). */}}
{{- define "hearth.roleSelector" -}}
{{ include "hearth.selector" (first .) }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes (list ROOT NAME_SUFFIX). Ends with the labels, so that the caller can add more. */}}
{{- define "hearth.metadata" -}}
{{- $root := first . -}}
name: {{ include "hearth.name" $root }}-{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "hearth.selector" $root | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
  app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
{{- end }}

{{/*
The metadata of a zone's job. Takes (list ROOT ACTION ZONE). Its name has at most 52 characters
and cannot end with a hyphen, so a name that does not fit is cut and ends with a hash.
*/}}
{{- define "hearth.jobMetadata" -}}
{{- $metadata := include "hearth.metadata" (list (first .) (join "-" (rest .))) | fromYaml }}
{{- $name := $metadata.name }}
{{- if or (gt (len $name) 52) (hasSuffix "-" $name) }}
  {{- $_ := set $metadata "name" (print (trunc 43 $name) "-" (sha256sum $name | trunc 8)) }}
{{- end }}
{{- toYaml $metadata }}
{{- end }}

{{- define "hearth.edgePort" -}}
{{ .Values.edge.service.port | default (empty .Values.edge.tlsSecret | ternary 80 443) }}
{{- end }}

{{/* Returns a JSON map of the regions that have nodes, from the world file and `regions`. */}}
{{- define "hearth.regions" -}}
{{- $world := fromToml .Values.world }}
{{- $regions := dict }}
{{- $suffix := print .Release.Namespace ".svc." .Values.clusterDomain }}
{{- $scheme := empty .Values.edge.tlsSecret | ternary "http" "https" }}
{{- range $world.region }}
  {{- if ne (get . "state") "retired" }}
    {{- $given := get $.Values.regions .name | default dict }}
    {{- $name := print $.Values.namePrefix "-" .name }}
    {{- $url := printf "%s://%s-edge.%s:%s" $scheme $name $suffix (include "hearth.edgePort" $) }}
    {{- $cores := int (dig "cores" 2 .) }}
    {{- $workers := int (dig "workers" (min $cores 1) $given) }}
    {{- if and $workers (not $cores) }}
      {{- fail (printf "region %s is a point of presence, so it cannot have workers" .name) }}
    {{- end }}
    {{- $_ := set $regions .name (dict
      "id" .id
      "replicas" (dict "core" $cores "worker" $workers)
      "domain" ($given.domain | default (print $name "-mesh." $suffix))
      "url" ($given.url | default $url)) }}
  {{- end }}
{{- end }}
{{- range append (keys .Values.regions) (include "hearth.regionName" .) }}
  {{- if not (hasKey $regions .) }}
    {{- fail (printf "region %s is retired or not in the world; pass --set-file world=FILE" .) }}
  {{- end }}
{{- end }}
{{- toJson $regions }}
{{- end }}

{{/* Returns this release's entry in "hearth.regions". */}}
{{- define "hearth.region" -}}
{{ get (include "hearth.regions" . | fromJson) (include "hearth.regionName" .) | toJson }}
{{- end }}

{{/* Returns a JSON list of the roles that have pods in this region. */}}
{{- define "hearth.roles" -}}
{{- $replicas := (include "hearth.region" . | fromJson).replicas -}}
[{{ if $replicas.core }}"core", {{ end }}"edge"{{ if $replicas.worker }}, "worker"{{ end }}]
{{- end }}

{{/* Returns a JSON object with the backup destination of each zone of this region that has one. */}}
{{- define "hearth.destinations" -}}
{{- $destinations := dict }}
{{- range (fromToml .Values.world).zone }}
  {{- if has (include "hearth.regionName" $) .regions }}
    {{- $destinations = merge $destinations (pick $.Values.backup.destinations .name) }}
  {{- end }}
{{- end }}
{{- toJson $destinations }}
{{- end }}

{{/* Returns a JSON list of what the region lacks for production. Without a `url`, it is a trial. */}}
{{- define "hearth.gaps" -}}
{{- $region := include "hearth.regionName" . }}
{{- $replicas := (include "hearth.region" . | fromJson).replicas }}
{{- $gaps := list }}
{{- if and $replicas.core (dig $region "url" "" .Values.regions) }}
  {{- range (fromToml .Values.world).zone }}
    {{- if and $.Values.backup.enabled (has $region .regions) (not (hasKey $.Values.backup.destinations .name)) }}
      {{- $gaps = append $gaps (printf "zone %s has no backups: set backup.destinations.%s, or backup.enabled=false" .name .name) }}
    {{- end }}
  {{- end }}
  {{- if not (or .Values.upkeep.servers .Values.upkeep.external) }}
    {{- $gaps = append $gaps "nothing repairs and purges the database: list its pods in upkeep.servers, or run `hearth upkeep` for its servers and set upkeep.external=true" }}
  {{- end }}
{{- end }}
{{- toJson $gaps }}
{{- end }}
