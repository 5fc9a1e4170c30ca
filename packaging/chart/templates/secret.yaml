{{- with include "pitstop.webhookUrl" . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "pitstop.fullname" $ }}-webhook
  namespace: {{ $.Release.Namespace | toYaml }}
  labels:
    {{- include "pitstop.labels" (list $) | nindent 4 }}
data:
  {{ quote $.Values.webhook.key }}: {{ b64enc . | quote }}
{{- end }}
