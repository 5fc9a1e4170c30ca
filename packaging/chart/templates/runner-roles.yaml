{{- /* These names differ from those in assets/rbac.yaml, because Helm refuses to take over objects that kubectl created. */}}
{{- if .Values.rbac.create }}
{{- $rules := print (include "pitstop.rules.read" .) (include "pitstop.rules.service" .) }}
{{- if .Values.rbac.surge }}{{ $rules = print $rules (include "pitstop.rules.surge" .) }}{{ end }}
{{- if .Values.rbac.restart }}{{ $rules = print $rules (include "pitstop.rules.restart" .) }}{{ end }}
{{- with .Values.rbac.extraRules }}{{ $rules = print $rules (toYaml . | nindent 2) }}{{ end }}
{{- $roles := list
  (dict "suffix" "runner" "rules" $rules)
  (dict "suffix" "runner-lock" "namespace" (include "pitstop.lockNamespace" .) "rules" (include "pitstop.rules.lock" .))
  (dict "suffix" "runner-config" "namespace" .Release.Namespace "rules" (include "pitstop.rules.jobConfig" .))
  (dict "suffix" "runner-etcd" "namespace" "kube-system" "rules" (include "pitstop.rules.etcd" .)) }}
{{- with include "pitstop.hostNamespace" . }}
{{- $rules := print (include "pitstop.rules.hostPods" $) (include "pitstop.rules.etcd" $) }}
{{- $roles = append $roles (dict "suffix" "runner-hosts" "namespace" . "rules" $rules) }}
{{- end }}
{{- if include "pitstop.hasWatchdog" . }}
{{- $rules := include "pitstop.rules.watchdog" . }}
{{- $roles = append $roles (dict "suffix" "runner-watchdog" "namespace" .Release.Namespace "rules" $rules) }}
{{- end }}
{{- range $roles }}
{{- $kind := ternary "ClusterRole" "Role" (empty .namespace) }}
{{- $name := printf "%s-%s" (include "pitstop.fullname" $) .suffix }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $name | toYaml }}
  {{- with .namespace }}
  namespace: {{ . | toYaml }}
  {{- end }}
  labels:
    {{- include "pitstop.labels" (list $) | nindent 4 }}
rules:
  {{- .rules }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $name | toYaml }}
  {{- with .namespace }}
  namespace: {{ . | toYaml }}
  {{- end }}
  labels:
    {{- include "pitstop.labels" (list $) | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ $name | toYaml }}
subjects:
  - kind: ServiceAccount
    name: {{ include "pitstop.serviceAccountName" $ | toYaml }}
    namespace: {{ $.Release.Namespace | toYaml }}
{{- end }}
{{- end }}
