{{- $name := include "pitstop.fullname" . }}
# Starts scheduled runs. Its jobTemplate is also the template for runs that are started with --detach.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name | toYaml }}
  namespace: {{ .Release.Namespace | toYaml }}
  labels:
    {{- include "pitstop.labels" (list .) | nindent 4 }}
spec:
  suspend: {{ required "suspend is empty; set it to true or false" .Values.suspend }}
  schedule: {{ quote .Values.schedule }}
  {{- with .Values.timeZone }}
  timeZone: {{ quote . }}
  {{- end }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: {{ int64 .Values.startingDeadlineSeconds }}
  successfulJobsHistoryLimit: {{ int64 .Values.successfulJobsHistoryLimit }}
  failedJobsHistoryLimit: {{ int64 .Values.failedJobsHistoryLimit }}
  jobTemplate:
    metadata:
      labels:
        {{- include "pitstop.labels" (list .) | nindent 8 }}
    spec:
      backoffLimit: {{ int64 .Values.backoffLimit }}
      {{- with .Values.ttlSecondsAfterFinished }}
      ttlSecondsAfterFinished: {{ int64 . }}
      {{- end }}
      # The first matching rule applies. Since Kubernetes 1.28, a Job with this policy starts a successor only after its
      # predecessor has ended. On 1.27, the maintenance lock keeps them from working at the same time.
      podFailurePolicy:
        rules:
          # an eviction, a preemption or a node shutdown
          - action: Ignore
            onPodConditions:
              - {type: DisruptionTarget, status: "True"}
          # a handover to a successor
          - action: Ignore
            onExitCodes: {containerName: runner, operator: In, values: [75, 130]}
          # a finding or a stop, which a new pod would not resolve
          - action: FailJob
            onExitCodes: {containerName: runner, operator: In, values: [2, 3]}
      template:
        {{- include "pitstop.pod" (dict "root" . "isWatchdog" false) | nindent 8 }}
