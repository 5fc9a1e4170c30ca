{{- if include "pitstop.hasWatchdog" . }}
{{- /* With another name, --detach does not take this CronJob for its template, and its Jobs are not listed as runs. */}}
{{- $own := dict "app.kubernetes.io/name" "pitstop-watchdog" "app.kubernetes.io/component" "watchdog" }}
{{- $labels := merge $own (include "pitstop.labels" (list .) | fromYaml) }}
# Replaces a runner that was lost with its node, and reports a run that has no runner.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "pitstop.watchdogName" . | toYaml }}
  namespace: {{ .Release.Namespace | toYaml }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  schedule: "*/5 * * * *"
  # Its own pod can be lost with a node, too.
  concurrencyPolicy: Replace
  startingDeadlineSeconds: 240
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    metadata:
      labels:
        {{- toYaml $labels | nindent 8 }}
    spec:
      backoffLimit: 0
      # One failure, such as during an API outage, must not raise an alert for failed Jobs.
      ttlSecondsAfterFinished: 600
      template:
        {{- include "pitstop.pod" (dict "root" . "isWatchdog" true) | nindent 8 }}
{{- end }}
