{{/*
The pod template of a runner, or with isWatchdog that of the watchdog. The watchdog has a runner's labels, so that drains and
checks ignore it. It mounts no claim, because a lost runner may still hold that volume, and it starts without
a Secret or a ConfigMap whose absence stops the runner.
*/}}
{{- define "pitstop.pod" -}}
{{- $isWatchdog := .isWatchdog -}}
{{- with .root -}}
{{- $name := include "pitstop.fullname" . -}}
{{- $claim := ternary "" (include "pitstop.snapshotClaim" .) $isWatchdog -}}
{{- $hasMetrics := and .Values.metrics.enabled (not $isWatchdog) -}}
{{- $labels := ternary (dict "pitstop.dev/watchdog" "true") dict $isWatchdog -}}
{{- $volumes := list -}}
{{- $omitted := list -}}
{{- range .Values.volumes -}}
  {{- if and $isWatchdog (or .persistentVolumeClaim .ephemeral) -}}
    {{- $omitted = append $omitted .name -}}
  {{- else -}}
    {{- $volumes = append $volumes (deepCopy .) -}}
  {{- end -}}
{{- end -}}
{{- $envFrom := deepCopy (.Values.extraEnvFrom | default list) -}}
{{- $placement := pick .Values "nodeSelector" "affinity" "tolerations" -}}
{{- $pullPolicy := .Values.image.pullPolicy | default "IfNotPresent" -}}
{{- if $isWatchdog -}}
  {{- range concat $volumes $envFrom -}}
    {{- with coalesce .secret .configMap .secretRef .configMapRef }}{{ $_ := set . "optional" true }}{{ end -}}
  {{- end -}}
  {{- $placement = include "pitstop.watchdogPlacement" . | fromJson -}}
  {{- $pullPolicy = replace "Always" "IfNotPresent" $pullPolicy -}}
{{- end -}}
{{- $mounts := list -}}
{{- range .Values.volumeMounts }}{{ if not (has .name $omitted) }}{{ $mounts = append $mounts . }}{{ end }}{{ end -}}
metadata:
  labels:
    {{- include "pitstop.labels" (list . $labels .Values.podLabels) | nindent 4 }}
  {{- with .Values.podAnnotations }}
  annotations:
    {{- include "pitstop.strings" . | nindent 4 }}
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
  {{- with $placement.nodeSelector }}
  nodeSelector:
    {{- include "pitstop.strings" . | nindent 4 }}
  {{- end }}
  {{- range $key, $value := dict "affinity" $placement.affinity "securityContext" .Values.podSecurityContext "tolerations" $placement.tolerations }}
  {{- with $value }}
  {{ $key }}:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  containers:
    - name: {{ ternary "watchdog" "runner" $isWatchdog }}
      image: {{ include "pitstop.image" . | quote }}
      imagePullPolicy: {{ $pullPolicy }}
      args: {{ ternary `["runner","watchdog"]` (include "pitstop.args" .) $isWatchdog }}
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
        {{- if $hasMetrics }}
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
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- if $hasMetrics }}
      ports:
        - {name: metrics, containerPort: {{ int64 .Values.metrics.port }}}
      {{- end }}
      {{- range $key, $value := dict "envFrom" $envFrom "resources" .Values.resources "securityContext" .Values.securityContext }}
      {{- with $value }}
      {{ $key }}:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      volumeMounts:
        - {name: config, mountPath: /etc/pitstop, readOnly: true}
        - {name: state, mountPath: /state}
        - {name: tmp, mountPath: /tmp}
        {{- if $claim }}
        - {name: snapshots, mountPath: /snapshots}
        {{- end }}
        {{- with $mounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - {name: config, configMap: {name: {{ $name }}-config}}
    # holds an etcd snapshot until it is copied, so it has no size limit
    - {name: state, emptyDir: {}}
    - {name: tmp, emptyDir: {}}
    {{- with $claim }}
    - {name: snapshots, persistentVolumeClaim: {claimName: {{ quote . }}}}
    {{- end }}
    {{- with $volumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
