{{- $name := include "pitstop.fullname" . }}
{{- $claim := include "pitstop.snapshotClaim" . }}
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
        metadata:
          labels:
            {{- include "pitstop.labels" (list . .Values.podLabels) | nindent 12 }}
          {{- with .Values.podAnnotations }}
          annotations:
            {{- include "pitstop.strings" . | nindent 12 }}
          {{- end }}
        spec:
          restartPolicy: Never
          serviceAccountName: {{ include "pitstop.serviceAccountName" . | toYaml }}
          automountServiceAccountToken: true
          enableServiceLinks: false
          terminationGracePeriodSeconds: {{ int64 .Values.terminationGracePeriodSeconds }}
          {{- with .Values.priorityClassName }}
          priorityClassName: {{ quote . }}
          {{- end }}
          {{- with .Values.image.pullSecrets }}
          imagePullSecrets:
            {{- range . }}
            - name: {{ if kindIs "string" . }}{{ quote . }}{{ else }}{{ quote .name }}{{ end }}
            {{- end }}
          {{- end }}
          {{- with .Values.nodeSelector }}
          nodeSelector:
            {{- include "pitstop.strings" . | nindent 12 }}
          {{- end }}
          {{- range $key, $value := dict "affinity" .Values.affinity "securityContext" .Values.podSecurityContext "tolerations" .Values.tolerations }}
          {{- with $value }}
          {{ $key }}:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- end }}
          containers:
            - name: runner
              image: {{ include "pitstop.image" . | quote }}
              imagePullPolicy: {{ .Values.image.pullPolicy | default "IfNotPresent" }}
              args: {{ include "pitstop.args" . }}
              terminationMessagePolicy: FallbackToLogsOnError
              env:
                - {name: PITSTOP_CONFIG, value: /etc/pitstop/config.toml}
                - {name: XDG_STATE_HOME, value: /state}
                # Without these, glibc keeps about 100 MB of freed memory on a large cluster.
                - {name: MALLOC_ARENA_MAX, value: "1"}
                - {name: MALLOC_MMAP_THRESHOLD_, value: "262144"}
                - name: PITSTOP_POD_NAME
                  valueFrom: {fieldRef: {fieldPath: metadata.name}}
                - name: PITSTOP_POD_NAMESPACE
                  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
                - name: PITSTOP_NODE_NAME
                  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
                - name: PITSTOP_JOB_NAME
                  valueFrom: {fieldRef: {fieldPath: "metadata.labels['batch.kubernetes.io/job-name']"}}
                - name: PITSTOP_JOB_UID
                  valueFrom: {fieldRef: {fieldPath: "metadata.labels['batch.kubernetes.io/controller-uid']"}}
                {{- with .Values.clusterName }}
                - {name: PITSTOP_CLUSTER_NAME, value: {{ quote . }}}
                {{- end }}
                {{- if .Values.metrics.enabled }}
                - {name: PITSTOP_METRICS_ADDRESS, value: ":{{ int64 .Values.metrics.port }}"}
                {{- end }}
                {{- if $claim }}
                - {name: PITSTOP_SNAPSHOT_VOLUME, value: /snapshots}
                {{- end }}
                {{- if or .Values.webhook.existingSecret (include "pitstop.webhookUrl" .) }}
                - name: PITSTOP_WEBHOOK
                  valueFrom:
                    secretKeyRef:
                      name: {{ .Values.webhook.existingSecret | default (printf "%s-webhook" $name) | quote }}
                      key: {{ quote .Values.webhook.key }}
                {{- end }}
                {{- with .Values.extraEnvVars }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
              {{- if .Values.metrics.enabled }}
              ports:
                - {name: metrics, containerPort: {{ int64 .Values.metrics.port }}}
              {{- end }}
              {{- range $key, $value := dict "envFrom" .Values.extraEnvFrom "resources" .Values.resources "securityContext" .Values.securityContext }}
              {{- with $value }}
              {{ $key }}:
                {{- toYaml . | nindent 16 }}
              {{- end }}
              {{- end }}
              volumeMounts:
                - {name: config, mountPath: /etc/pitstop, readOnly: true}
                - {name: state, mountPath: /state}
                - {name: tmp, mountPath: /tmp}
                {{- if $claim }}
                - {name: snapshots, mountPath: /snapshots}
                {{- end }}
                {{- with .Values.volumeMounts }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
          volumes:
            - {name: config, configMap: {name: {{ $name }}-config}}
            # holds an etcd snapshot until it is copied, so it has no size limit
            - {name: state, emptyDir: {}}
            - {name: tmp, emptyDir: {}}
            {{- with $claim }}
            - {name: snapshots, persistentVolumeClaim: {claimName: {{ quote . }}}}
            {{- end }}
            {{- with .Values.volumes }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
