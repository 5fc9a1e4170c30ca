{{- include "pitstop.checkClusterName" . }}
{{- $config := include "pitstop.config" . | fromJson }}
{{- include "pitstop.restoreIntegers" $config }}
{{- /* helm template does not print the notes. */}}
{{- range include "pitstop.warnings" . | fromJsonArray }}
# WARNING: {{ . }}
{{- end }}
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
