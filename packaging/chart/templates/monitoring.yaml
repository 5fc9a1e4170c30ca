{{- $name := include "pitstop.fullname" . }}
{{- if .Values.podMonitor.enabled }}
{{- if not .Values.metrics.enabled }}{{ fail "podMonitor.enabled requires metrics.enabled" }}{{ end }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name | toYaml }}
  namespace: {{ .Release.Namespace | toYaml }}
  labels:
    {{- include "pitstop.labels" (list . .Values.podMonitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: pitstop
      app.kubernetes.io/instance: {{ quote .Release.Name }}
      app.kubernetes.io/component: runner
  podMetricsEndpoints:
    - port: metrics
      interval: {{ .Values.podMonitor.interval | default "30s" }}
      # The label node names the node under maintenance, not the runner's.
      honorLabels: true
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name | toYaml }}
  namespace: {{ .Release.Namespace | toYaml }}
  labels:
    {{- include "pitstop.labels" (list . .Values.prometheusRule.labels) | nindent 4 }}
spec:
  {{- .Files.Get "files/alerts.yaml"
    | replace `namespace="pitstop"` (printf "namespace=%q" .Release.Namespace)
    | replace `cronjob="pitstop"` (printf "cronjob=%q" $name)
    | replace `"cronjob", "pitstop"` (printf `"cronjob", %q` $name)
    | replace `cronjob="pitstop-watchdog"` (printf "cronjob=%q" (include "pitstop.watchdogName" .))
    | replace `=~"pitstop-` (printf `=~"(pitstop|%s)-` $name)
    | fromYaml | toYaml | nindent 2 }}
{{- end }}
