{{/* Reads the value config, and derives the runner's configuration from it. */}}

{{/* The user's configuration, as JSON. Fails if a key is unknown or has the wrong type. */}}
{{- define "pitstop.userConfig" -}}
{{- $config := dict -}}
{{- if kindIs "string" .Values.config -}}
  {{- if contains "\x00" .Values.config }}{{ fail "config contains null bytes; save the file as UTF-8" }}{{ end -}}
  {{- /* A carriage return that stays in a multi-line string would change the meaning of a script. */ -}}
  {{- $text := .Values.config | trimPrefix "\ufeff" | replace "\r\n" "\n" -}}
  {{- /* With tpl, versions of Helm that lack fromToml can still render the chart. */ -}}
  {{- $json := tpl "{{ fromToml .text | toJson }}" (dict "text" $text "Template" .Template) -}}
  {{- if not $json }}{{ fail "config contains nan or inf; use a finite number" }}{{ end -}}
  {{- $config = fromJson $json -}}
  {{- with $config.Error }}{{ fail (printf "config is not valid TOML: %s" .) }}{{ end -}}
{{- else -}}
  {{- $config = .Values.config | default dict | toJson | fromJson -}}
  {{- if kindIs "map" $config.notify }}{{ include "pitstop.restoreWords" $config.notify }}{{ end -}}
{{- end -}}
{{- include "pitstop.checkKeys" (dict "value" $config "type" (.Files.Get "files/config-keys.yaml" | fromYaml) "path" "config") -}}
{{- toJson $config -}}
{{- end }}

{{/* Restores the key on and the value off in the table notify, in place. Helm reads these words as booleans. */}}
{{- define "pitstop.restoreWords" -}}
{{- if and (hasKey . "true") (not (hasKey . "on")) -}}
  {{- $_ := set . "on" (get . "true") -}}
  {{- $_ := unset . "true" -}}
{{- end -}}
{{- if and (kindIs "bool" .desktop) (not .desktop) }}{{ $_ := set . "desktop" "off" }}{{ end -}}
{{- end }}

{{/* Fails unless .value has .type, which is a part of files/config-keys.yaml. Messages omit the value, which may be a secret. */}}
{{- define "pitstop.checkKeys" -}}
{{- $names := dict "map" "table" "slice" "list" "string" "string" "float64" "number" "bool" "boolean" -}}
{{- $found := get $names (kindOf .value) -}}
{{- $expected := list (get $names (kindOf .type)) -}}
{{- if kindIs "string" .type }}{{ $expected = .type | replace "strings" "list" | splitList " or " }}{{ end -}}
{{- if not $found -}}
  {{- fail (printf "%s is empty; set a value or remove the key" .path) -}}
{{- else if not (has $found $expected) -}}
  {{- $hint := ternary "; quote it" "" (and (has "string" $expected) (has $found (list "number" "boolean"))) -}}
  {{- fail (printf "%s must be a %s, but is a %s%s" .path (join " or a " $expected) $found $hint) -}}
{{- else if eq $found "table" -}}
  {{- range $key, $value := .value -}}
    {{- $type := get $.type $key | default (get $.type "NAME") -}}
    {{- if not $type -}}
      {{- fail (printf "%s has the unknown key %s; the valid keys are %s" $.path $key (keys $.type | sortAlpha | join ", ")) -}}
    {{- end -}}
    {{- include "pitstop.checkKeys" (dict "value" $value "type" $type "path" (printf "%s.%s" $.path $key)) -}}
  {{- end -}}
{{- else if eq $found "list" -}}
  {{- $type := "string" -}}
  {{- if kindIs "slice" .type }}{{ $type = first .type }}{{ end -}}
  {{- range $index, $item := .value -}}
    {{- include "pitstop.checkKeys" (dict "value" $item "type" $type "path" (printf "%s[%d]" $.path $index)) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* The context name inside the Job. */}}
{{- define "pitstop.context" -}}
{{- .Values.clusterName | default "in-cluster" -}}
{{- end }}

{{/* The runner's configuration, as JSON: with defaults for the hosts, and without the webhook URL. */}}
{{- define "pitstop.config" -}}
{{- $config := include "pitstop.userConfig" . | fromJson -}}
{{- $tables := $config.cluster | default dict -}}
{{- $name := include "pitstop.tableName" . -}}
{{- $table := get $tables $name | default dict -}}
{{- $defaults := dict "access" "pod" "image" (include "pitstop.image" .) "namespace" .Release.Namespace -}}
{{- $hosts := merge ($table.hosts | default dict) $defaults -}}
{{- if hasSuffix ":latest" $hosts.image -}}
{{- fail "host pods run as root on the nodes, so their image cannot have the tag latest; set image.tag or image.digest" -}}
{{- end -}}
{{- $_ := set $config "cluster" (set $tables $name (set $table "hosts" $hosts)) -}}
{{- with $config.notify }}{{ $_ := unset . "webhook" }}{{ end -}}
{{- toJson $config -}}
{{- end }}

{{/* Converts whole numbers in a map to integers, in place. Helm reads them as floats, which TOML distinguishes. */}}
{{- define "pitstop.restoreIntegers" -}}
{{- range $key, $value := . -}}
{{- if or (kindIs "map" $value) (kindIs "slice" $value) -}}
{{- include "pitstop.restoreIntegers" $value -}}
{{- else if and (kindIs "map" $) (kindIs "float64" $value) -}}
{{- if eq $value (float64 (int64 $value)) }}{{ $_ := set $ $key (int64 $value) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{- define "pitstop.lockNamespace" -}}
{{- include "pitstop.config" . | fromJson | dig "cluster" (include "pitstop.tableName" .) "maintenance_namespace" "kube-system" -}}
{{- end }}

{{/* The namespace of host pods, or nothing if hosts are reached over SSH. */}}
{{- define "pitstop.hostNamespace" -}}
{{- $hosts := include "pitstop.config" . | fromJson | dig "cluster" (include "pitstop.tableName" .) "hosts" dict -}}
{{- if eq $hosts.access "pod" }}{{ $hosts.namespace }}{{ end -}}
{{- end }}
