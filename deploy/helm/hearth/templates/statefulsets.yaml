apiVersion: v1
kind: Service
metadata: {{- include "hearth.metadata" (list . "mesh") | nindent 2 }}
  annotations: {{ toJson .Values.mesh.serviceAnnotations }}
spec:
  clusterIP: None
  # Peers must reach a node before it is ready and while it drains.
  publishNotReadyAddresses: true
  selector: {{- include "hearth.selector" . | nindent 4 }}
  ports:
    - { name: mesh, port: 7400, targetPort: mesh, protocol: UDP }
{{- range $role, $replicas := (include "hearth.region" . | fromJson).replicas }}
{{- if $replicas }}
{{- $pod := get $.Values $role }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "hearth.metadata" (list $ $role) | nindent 2 }}
spec:
  serviceName: {{ include "hearth.name" $ }}-mesh
  replicas: {{ $replicas }}
  # Shard placement expects the cores of a region to be numbered from 1.
  ordinals: { start: 1 }
  # Pods start together, so that a broken one does not block the others. Updates replace one at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "hearth.roleSelector" (list $ $role) | nindent 6 }}
  template:
    {{- include "hearth.pod" (dict "root" $ "component" $role "role" $role "pod" $pod "args" (list $role)) | nindent 4 }}
  {{- with $pod.storage }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ quote .size }} } }
        {{- with .className }}
        storageClassName: {{ quote . }}
        {{- end }}
  {{- end }}
{{- end }}
{{- end }}
