{{- /* Rejects the combinations of values that values.schema.json cannot express. */}}
{{- if gt (len (include "hearth.name" .)) 41 }}
  {{- fail "namePrefix and region must not have more than 40 characters together" }}
{{- end }}

{{- with .Values.edge }}
  {{- if gt (int .autoscaling.minReplicas) (int .autoscaling.maxReplicas) }}
    {{- fail "edge.autoscaling.minReplicas is greater than maxReplicas" }}
  {{- end }}
  {{- if and .ingress.enabled (not (dig "edge" "proxies" list .config)) }}
    {{- fail "set edge.config.edge.proxies to the ingress controller's network, or all clients share the limits of one address" }}
  {{- end }}
{{- end }}

{{- if and (contains "/etc/hearth/store/" (toJson .Values.store)) (not .Values.secrets.store) }}
  {{- fail "store refers to files in /etc/hearth/store, so set secrets.store" }}
{{- end }}

{{- with .Values.backup }}
  {{- if and .restore (not .destinations) }}{{ fail "backup.restore requires backup.destinations" }}{{ end }}
  {{- range $url := .destinations }}
    {{- $isKept := not (hasPrefix "file://" $url) }}
    {{- range $.Values.backup.volumeMounts }}
      {{- $isKept = or $isKept (hasPrefix (print "file://" (clean .mountPath) "/") (print $url "/")) }}
    {{- end }}
    {{- if not $isKept }}{{ fail (print $url " is not in backup.volumeMounts, so it would vanish with the pod") }}{{ end }}
  {{- end }}
{{- end }}

{{- $region := include "hearth.regionName" . }}
{{- $workers := int (include "hearth.region" . | fromJson).replicas.worker }}
{{- $zones := list }}
{{- range (fromToml .Values.world).zone }}
  {{- if has $region .regions }}{{ $zones = append $zones .name }}{{ end }}
{{- end }}
{{- range keys .Values.backup.destinations }}
  {{- if not (has . $zones) }}
    {{- fail (printf "backup.destinations: %s is not a zone of region %s" . $region) }}
  {{- end }}
{{- end }}
{{- range keys .Values.purge.zones }}
  {{- if not (has . $zones) }}{{ fail (printf "purge.zones: %s is not a zone of region %s" . $region) }}{{ end }}
{{- end }}

{{- /* Without a bucket, files are on one worker's volume, which no other pod can read. */}}
{{- range $service, $settings := pick .Values.services "media" "compliance" }}
  {{- if and $workers (kindIs "map" $settings) }}
    {{- $withoutBucket := $zones }}
    {{- range $settings.bucket }}
      {{- if eq .region $region }}{{ $withoutBucket = without $withoutBucket .zone }}{{ end }}
    {{- end }}
    {{- range $withoutBucket }}
      {{- if or (gt $workers 1) (hasKey $.Values.backup.destinations .) }}
        {{- fail (printf "backups and multiple workers require services.%s.bucket for zone %s in %s" $service . $region) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
