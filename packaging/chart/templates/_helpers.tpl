{{/* The name of the CronJob, which Kubernetes limits to 52 characters, and the prefix of the other objects. */}}
{{- define "pitstop.fullname" -}}
{{- $name := .Values.nameOverride | default .Chart.Name -}}
{{- $default := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) -}}
{{- .Values.fullnameOverride | default $default | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "pitstop.serviceAccountName" -}}
{{- if .Values.serviceAccount.create -}}
{{- .Values.serviceAccount.name | default (include "pitstop.fullname" .) -}}
{{- else -}}
{{- required "set serviceAccount.name if serviceAccount.create is false" .Values.serviceAccount.name -}}
{{- end -}}
{{- end }}

{{- define "pitstop.image" -}}
{{- with .Values.image -}}
{{- $tag := ternary (int64 .tag) .tag (kindIs "float64" .tag) | default $.Chart.AppVersion -}}
{{- if .digest }}{{ .repository }}@{{ .digest }}{{ else }}{{ .repository }}:{{ $tag }}{{ end -}}
{{- end -}}
{{- end }}

{{/* Formats a map of labels or annotations. --set turns values such as true and 1 into other types than string. */}}
{{- define "pitstop.strings" -}}
{{- $strings := dict -}}
{{- range $key, $value := . }}{{ $_ := set $strings $key (toString $value) }}{{ end -}}
{{- toYaml $strings -}}
{{- end }}

{{/* Takes the root context and additional labels. pitstop finds the CronJob and its Jobs by these, so they take precedence. */}}
{{- define "pitstop.labels" -}}
{{- $root := first . -}}
{{- $labels := dict
  "app.kubernetes.io/name" "pitstop"
  "app.kubernetes.io/instance" $root.Release.Name
  "app.kubernetes.io/component" "runner"
  "app.kubernetes.io/version" $root.Chart.AppVersion -}}
{{- range append (rest .) $root.Values.commonLabels }}{{ $labels = merge $labels (default dict .) }}{{ end -}}
{{- include "pitstop.strings" $labels -}}
{{- end }}

{{/* The user's configuration, as JSON. */}}
{{- define "pitstop.userConfig" -}}
{{- if kindIs "string" .Values.config -}}
{{- /* With tpl, versions of Helm that lack fromToml can still render the chart. */ -}}
{{- $json := tpl "{{ fromToml .Values.config | toJson }}" . -}}
{{- with (fromJson $json).Error }}{{ fail (printf "config is not valid TOML: %s" .) }}{{ end -}}
{{- $json -}}
{{- else -}}
{{- .Values.config | default dict | toJson -}}
{{- end -}}
{{- end }}

{{/* The runner's configuration, as JSON: only the cluster table that applies, with defaults, and without the webhook URL. */}}
{{- define "pitstop.config" -}}
{{- $config := include "pitstop.userConfig" . | fromJson -}}
{{- $tables := $config.cluster | default dict -}}
{{- $others := omit $tables "*" "in-cluster" | keys | sortAlpha -}}
{{- if and $others (not .Values.clusterName) -}}
{{- fail (printf "config has settings for the context %s, which the runner would ignore; set clusterName to this cluster's context name" (join ", " $others)) -}}
{{- end -}}
{{- $name := .Values.clusterName | default "in-cluster" -}}
{{- $table := get $tables (ternary $name "*" (hasKey $tables $name)) | default dict -}}
{{- $defaults := dict "access" "pod" "image" (include "pitstop.image" .) "namespace" .Release.Namespace -}}
{{- $hosts := merge ($table.hosts | default dict) $defaults -}}
{{- if hasSuffix ":latest" $hosts.image -}}
{{- fail "host pods run as root on the nodes, so their image cannot have the tag latest; set image.tag or image.digest" -}}
{{- end -}}
{{- $_ := set $config "cluster" (dict "*" (set $table "hosts" $hosts)) -}}
{{- with $config.notify }}{{ $_ := unset . "webhook" }}{{ end -}}
{{- toJson $config -}}
{{- end }}

{{/* Converts whole numbers in a map to integers, in place. Helm reads them as floats, which TOML distinguishes. */}}
{{- define "pitstop.restoreIntegers" -}}
{{- range $key, $value := . -}}
{{- if or (kindIs "map" $value) (kindIs "slice" $value) -}}
{{- include "pitstop.restoreIntegers" $value -}}
{{- else if and (kindIs "map" $) (kindIs "float64" $value) -}}
{{- if eq $value (floor $value) }}{{ $_ := set $ $key (int64 $value) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{- define "pitstop.lockNamespace" -}}
{{- include "pitstop.config" . | fromJson | dig "cluster" "*" "maintenance_namespace" "kube-system" -}}
{{- end }}

{{/* The namespace of host pods, or nothing if hosts are reached over SSH. */}}
{{- define "pitstop.hostNamespace" -}}
{{- $hosts := include "pitstop.config" . | fromJson | dig "cluster" "*" "hosts" dict -}}
{{- if eq $hosts.access "pod" }}{{ $hosts.namespace }}{{ end -}}
{{- end }}

{{/* The webhook URL that the chart stores in a Secret, if any. */}}
{{- define "pitstop.webhookUrl" -}}
{{- if not .Values.webhook.existingSecret -}}
{{- .Values.webhook.url | default (include "pitstop.userConfig" . | fromJson | dig "notify" "webhook" "") -}}
{{- end -}}
{{- end }}

{{/* The name of the claim for snapshots, if any. */}}
{{- define "pitstop.snapshotClaim" -}}
{{- with .Values.snapshotVolume -}}
{{- .existingClaim | default (ternary (printf "%s-snapshots" (include "pitstop.fullname" $)) "" .enabled) -}}
{{- end -}}
{{- end }}
