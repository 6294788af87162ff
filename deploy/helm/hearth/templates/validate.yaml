{{- /* Rejects the combinations of values that values.schema.json cannot express. */}}
{{- /* Every region is checked, because the first installation makes their names permanent. */}}
{{- range keys (include "hearth.regions" . | fromJson) }}
  {{- if gt (len (print $.Values.namePrefix .)) 40 }}
    {{- fail (printf "namePrefix and region %s must not have more than 40 characters together" .) }}
  {{- end }}
  {{- if hasSuffix "-" . }}{{ fail (printf "region %s ends with a hyphen, which a label cannot" .) }}{{ end }}
{{- end }}

{{- if gt (include "hearth.files" . | fromYaml | values | join "" | len) 1048576 }}
  {{- fail "world, files and the configuration exceed the 1 MiB of a ConfigMap; move files to a Secret or volume" }}
{{- end }}

{{- with .Values.edge }}
  {{- if gt (int .autoscaling.minReplicas) (int .autoscaling.maxReplicas) }}
    {{- fail "edge.autoscaling.minReplicas is greater than maxReplicas" }}
  {{- end }}
  {{- if eq (int .mqttPort) (int (include "hearth.edgePort" $)) }}
    {{- fail "edge.mqttPort is also the Service's port for HTTP" }}
  {{- end }}
  {{- $url := dig (include "hearth.regionName" $) "url" "" $.Values.regions }}
  {{- if and .ingress.enabled (not (regexMatch "^https?://[a-z0-9.-]*[a-z][a-z0-9.-]*(:[0-9]+)?$" $url)) }}
    {{- fail "edge.ingress requires regions.REGION.url with a lower-case host name and no path" }}
  {{- end }}
  {{- if and .ingress.enabled (not (dig "edge" "proxies" list .config)) }}
    {{- fail "set edge.config.edge.proxies to the ingress controller's network, or all clients share the limits of one address" }}
  {{- end }}
{{- end }}

{{- $cores := (include "hearth.region" . | fromJson).replicas.core }}
{{- if and $cores (contains "/etc/hearth/store/" (toJson .Values.store)) (not .Values.secrets.store) }}
  {{- fail "store refers to files in /etc/hearth/store, so set secrets.store" }}
{{- end }}

{{- $destinations := include "hearth.destinations" . | fromJson }}
{{- with .Values.backup }}
  {{- if and .restore (not $destinations) }}
    {{- fail "backup.restore requires backup.destinations for a zone of this region" }}
  {{- end }}
  {{- if and .destinations (not .enabled) }}{{ fail "backup.destinations requires backup.enabled" }}{{ end }}
  {{- range $url := $destinations }}
    {{- $isKept := not (hasPrefix "file://" $url) }}
    {{- range $.Values.worker.volumeMounts }}
      {{- $isKept = or $isKept (hasPrefix (print "file://" (clean .mountPath) "/") (print $url "/")) }}
    {{- end }}
    {{- if not $isKept }}{{ fail (print $url " is not in worker.volumeMounts, so it would vanish with the pod") }}{{ end }}
  {{- end }}
{{- end }}

{{- $region := include "hearth.regionName" . }}
{{- $workers := int (include "hearth.region" . | fromJson).replicas.worker }}
{{- $zones := dict }}
{{- $unknown := .Values.backup.destinations }}
{{- range (fromToml .Values.world).zone }}
  {{- $unknown = omit $unknown .name }}
  {{- if has $region .regions }}{{ $_ := set $zones .name .regions }}{{ end }}
{{- end }}
{{- range keys $unknown }}{{ fail (print "backup.destinations: the world has no zone " .) }}{{ end }}
{{- if and $destinations (not $workers) }}{{ fail (print "backup.destinations requires a worker in " $region) }}{{ end }}

{{- /* A release that exists must still be able to change. Its notes name what it lacks. */}}
{{- if and .Release.IsInstall (not .Values.backup.restore) }}
  {{- with include "hearth.gaps" . | fromJsonArray }}{{ fail (join "; " .) }}{{ end }}
{{- end }}

{{- /* Without a bucket, files are on one worker's volume, which no other pod can read. */}}
{{- range $service, $settings := pick .Values.services "media" "compliance" }}
  {{- if and $workers (kindIs "map" $settings) }}
    {{- range $zone, $regions := $zones }}
      {{- $needed := gt $workers 1 | ternary (list $region) list }}
      {{- if and $.Release.IsInstall (hasKey $.Values.backup.destinations $zone) (gt (len $regions) 1) }}
        {{- $needed = $regions }}
      {{- end }}
      {{- range $settings.bucket }}
        {{- if eq .zone $zone }}{{ $needed = without $needed .region }}{{ end }}
      {{- end }}
      {{- range $needed }}
        {{- fail (printf "multiple workers, and backups of several regions, require services.%s.bucket for zone %s in %s" $service $zone .) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
