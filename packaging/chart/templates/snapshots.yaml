{{- if and .Values.snapshotVolume.enabled (not .Values.snapshotVolume.existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "pitstop.snapshotClaim" . | toYaml }}
  namespace: {{ .Release.Namespace | toYaml }}
  labels:
    {{- include "pitstop.labels" (list .) | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  {{- with .Values.snapshotVolume.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  accessModes: {{ toJson .Values.snapshotVolume.accessModes }}
  resources:
    requests:
      storage: {{ quote .Values.snapshotVolume.size }}
{{- end }}
