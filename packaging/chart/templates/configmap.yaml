{{- include "pitstop.checkContexts" . }}
{{- $config := include "pitstop.config" . | fromJson }}
{{- include "pitstop.restoreIntegers" $config }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "pitstop.fullname" . }}-config
  namespace: {{ .Release.Namespace | toYaml }}
  labels:
    {{- include "pitstop.labels" (list .) | nindent 4 }}
data:
  config.toml: |
    {{- toToml $config | trim | nindent 4 }}
