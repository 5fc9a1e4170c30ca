{{/* The name of the CronJob, which Kubernetes limits to 52 characters, and the prefix of the other objects. */}}
{{- define "pitstop.fullname" -}}
{{- $name := .Values.nameOverride | default .Chart.Name -}}
{{- $default := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) -}}
{{- .Values.fullnameOverride | default $default | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "pitstop.watchdogName" -}}
{{- include "pitstop.fullname" . | trunc 43 | trimSuffix "-" }}-watchdog
{{- end }}

{{/* Prints "true" unless the watchdog is disabled. A value that was set to null must not disable it. */}}
{{- define "pitstop.hasWatchdog" -}}
{{- if ne (.Values.watchdog | default dict | dig "enabled" true | toString) "false" }}true{{ end -}}
{{- end }}

{{- define "pitstop.serviceAccountName" -}}
{{- if .Values.serviceAccount.create -}}
{{- .Values.serviceAccount.name | default (include "pitstop.fullname" .) -}}
{{- else -}}
{{- required "set serviceAccount.name if serviceAccount.create is false" .Values.serviceAccount.name -}}
{{- end -}}
{{- end }}

{{- define "pitstop.image" -}}
{{- $image := printf "%s:%s" .Values.image.repository (include "pitstop.tag" .) -}}
{{- with .Values.image.digest }}{{ $image = printf "%s@%s" $.Values.image.repository . }}{{ end -}}
{{- if not (regexMatch `^([^/@\s]+/)?[^/:@\s]+(/[^/:@\s]+)*(:\w[\w.-]*)?(@sha256:[0-9a-f]{64})?$` $image) -}}
{{- fail (printf "%q is not a valid image; set image.repository to a name without a scheme, tag or digest, and use image.tag or image.digest" $image) -}}
{{- end -}}
{{- $image -}}
{{- end }}

{{/* Helm reads the unquoted tags 1.0 and 0123456 as 1 and 42798, which the chart cannot detect. It warns about any number. */}}
{{- define "pitstop.tag" -}}
{{- include "pitstop.text" (list "image.tag" (.Values.image.tag | default .Chart.AppVersion)) -}}
{{- end }}

{{/* Takes a description and a scalar, and prints the scalar. Refuses a number that may have lost digits, such as 1.10. */}}
{{- define "pitstop.text" -}}
{{- $value := last . -}}
{{- if kindIs "float64" $value -}}
  {{- if or (ne $value (floor $value)) (gt (maxf $value (mulf $value -1)) 9e15) -}}
    {{- fail (printf "%s is a number, which may differ from what you wrote; quote it" (first .)) -}}
  {{- end -}}
  {{- int64 $value -}}
{{- else -}}
  {{- $value -}}
{{- end -}}
{{- end }}

{{/* Formats a map of labels or annotations, whose values must be strings. */}}
{{- define "pitstop.strings" -}}
{{- $strings := dict -}}
{{- range $key, $value := . -}}
{{- if has $key (list "true" "false") -}}
{{- fail (printf "a label, annotation or nodeSelector has the key %s, which is how YAML reads on, off, yes, no, y and n; quote the key" $key) -}}
{{- end -}}
{{- if not (kindIs "invalid" $value) -}}
{{- $_ := set $strings $key (include "pitstop.text" (list (printf "the value of the label or annotation %s" $key) $value)) -}}
{{- end -}}
{{- end -}}
{{- toYaml $strings -}}
{{- end }}

{{/* The command line of scheduled runs, as JSON. */}}
{{- define "pitstop.args" -}}
{{- $args := list -}}
{{- range $key := list "args" "extraArgs" -}}
  {{- range $index, $arg := get $.Values $key -}}
    {{- $path := printf "%s[%d]" $key $index -}}
    {{- $text := include "pitstop.text" (list $path $arg) -}}
    {{- /* An empty selector, for example, would select every node. An empty patch command turns patching off. */ -}}
    {{- $isPatch := or (hasPrefix "--patch-command=" $text) (eq (last $args | default "") "--patch-command") -}}
    {{- if and (not $isPatch) (regexMatch `^(--[a-z-]+=)?\s*$` $text) }}{{ fail (printf "%s has no value; set one or remove the argument" $path) }}{{ end -}}
    {{- $args = append $args $text -}}
  {{- end -}}
{{- end -}}
{{- toJson $args -}}
{{- end }}

{{/* Takes the root context and additional labels. pitstop finds the CronJob and its Jobs by these, so they take precedence. */}}
{{- define "pitstop.labels" -}}
{{- $root := first . -}}
{{- $labels := dict
  "app.kubernetes.io/name" "pitstop"
  "app.kubernetes.io/instance" $root.Release.Name
  "app.kubernetes.io/component" "runner"
  "app.kubernetes.io/version" $root.Chart.AppVersion -}}
{{- range append (rest .) $root.Values.commonLabels }}{{ $labels = merge $labels (include "pitstop.strings" . | fromYaml) }}{{ end -}}
{{- include "pitstop.strings" $labels -}}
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
{{- .existingClaim | default (ternary (printf "%s-snapshots" (include "pitstop.fullname" $)) "" (not (empty .enabled))) -}}
{{- end -}}
{{- end }}
