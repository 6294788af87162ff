{{- if .Values.mesh.certManager.enabled }}
{{- $region := include "hearth.region" . | fromJson }}
{{- range include "hearth.roles" . | fromJsonArray }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "hearth.metadata" (list $ .) | nindent 2 }}
spec:
  secretName: {{ include "hearth.name" $ }}-{{ . }}-tls
  commonName: {{ include "hearth.name" $ }}-{{ . }}
  uris: ["hearth://mesh/r{{ $region.id }}/{{ . }}/*"]
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always }
  {{- omit $.Values.mesh.certManager "enabled" | toYaml | nindent 2 }}
{{- end }}
{{- end }}
