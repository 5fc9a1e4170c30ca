{{- if .Values.rbac.create }}
# For users of --detach. Whoever can create a Job here has the runner's permissions, including root access to every node.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pitstop-detach
  namespace: {{ .Release.Namespace | toYaml }}
  labels:
    {{- include "pitstop.labels" (list .) | nindent 4 }}
rules:
  {{- include "pitstop.rules.detach" . }}
{{- with .Values.rbac.detachSubjects }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "pitstop.fullname" $ }}-detach-subjects
  namespace: {{ $.Release.Namespace | toYaml }}
  labels:
    {{- include "pitstop.labels" (list $) | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: pitstop-detach
subjects:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
