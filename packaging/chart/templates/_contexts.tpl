{{/*
The runner receives every table and decides what applies. The chart needs the Job's table only for the namespaces of its
roles, and to warn before the first Job does.
*/}}

{{/* The names of the tables that match the cluster name, best first, as JSON. */}}
{{- define "pitstop.matchingTables" -}}
{{- $name := include "pitstop.context" . -}}
{{- $ranked := dict -}}
{{- range $table, $_ := (include "pitstop.userConfig" . | fromJson).cluster -}}
  {{- $literals := len (regexReplaceAll `[*?]` $table "") -}}
  {{- $pattern := $table | regexQuoteMeta | replace `\*` ".*" | replace `\?` "." -}}
  {{- if eq $table $name -}}
    {{- $_ := set $ranked "" $table -}}
  {{- else if and (lt $literals (len $table)) (mustRegexMatch (printf "(?is)^%s$" $pattern) $name) -}}
    {{- $_ := set $ranked (printf "%d %d %s" (sub 9999 $literals) (sub 9999 (len (splitList "?" $table))) $table) $table -}}
  {{- end -}}
{{- end -}}
{{- $names := list -}}
{{- range $ranked }}{{ $names = append $names . }}{{ end -}}
{{- toJson $names -}}
{{- end }}

{{- define "pitstop.tableName" -}}
{{- include "pitstop.matchingTables" . | fromJsonArray | first | default "*" -}}
{{- end }}

{{/* Refuses a cluster name that selects no table while other tables have safeguards. */}}
{{- define "pitstop.checkClusterName" -}}
{{- if not (include "pitstop.matchingTables" . | fromJsonArray) -}}
  {{- range $name, $table := (include "pitstop.userConfig" . | fromJson).cluster -}}
    {{- if include "pitstop.safeguards" $table | fromJsonArray -}}
      {{- fail (printf "config has safeguards for %s, but no table for the cluster name %s; correct clusterName, or add a table for it" $name (include "pitstop.context" $)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* The warnings for Helm's output, as JSON. */}}
{{- define "pitstop.warnings" -}}
{{- $config := include "pitstop.userConfig" . | fromJson -}}
{{- $tables := $config.cluster | default dict -}}
{{- $applied := include "pitstop.tableName" . -}}
{{- $warnings := list -}}
{{- range $name := include "pitstop.matchingTables" . | fromJsonArray -}}
  {{- $hidden := include "pitstop.hiddenKeys" (dict "table" (get $tables $name) "own" (get $tables $applied) "prefix" "") | fromJsonArray -}}
  {{- if $hidden -}}
    {{- $warnings = append $warnings (printf "[cluster.%q] hides these settings of [cluster.%q]: %s; repeat them there, or move windows and health checks to the top level" $applied $name (join ", " $hidden)) -}}
  {{- end -}}
{{- end -}}
{{- if and (not .Values.clusterName) (or (omit $tables "*" $applied) (kindIs "slice" ($config.read_only | default false)) (contains `"contexts":["` (toJson $config))) -}}
  {{- $warnings = append $warnings "config has settings for named contexts, which do not apply unless you set clusterName" -}}
{{- end -}}
{{- if and (kindIs "float64" .Values.image.tag) (not .Values.image.digest) -}}
  {{- $warnings = append $warnings (printf "image.tag is a number, and was read as %s; quote it if you wrote something else" (include "pitstop.tag" .)) -}}
{{- end -}}
{{- toJson $warnings -}}
{{- end }}

{{/* Lists the keys of .table that .own lacks, or of whose list it lacks an item, as JSON. */}}
{{- define "pitstop.hiddenKeys" -}}
{{- $own := ternary .own dict (kindIs "map" .own) -}}
{{- $found := list -}}
{{- range $key, $value := .table -}}
  {{- $path := print $.prefix $key -}}
  {{- $other := get $own $key -}}
  {{- if and (kindIs "map" $value) (or $other (not $.prefix)) -}}
    {{- $found = concat $found (include "pitstop.hiddenKeys" (dict "table" $value "own" $other "prefix" (print $path ".")) | fromJsonArray) -}}
  {{- else if not (hasKey $own $key) -}}
    {{- $found = append $found $path -}}
  {{- else if and (kindIs "slice" $value) (kindIs "slice" $other) (ne $.prefix "ssh.") -}}
    {{- range $value }}{{ if not (has . $other) }}{{ $found = append $found $path }}{{ end }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- toJson (uniq $found) -}}
{{- end }}

{{/* Lists the safeguards that a cluster table sets, as JSON. */}}
{{- define "pitstop.safeguards" -}}
{{- $found := ternary list (list "window") (empty .window) -}}
{{- range $kind := list "health_check" "probe" "component" -}}
  {{- range get $ $kind | default list }}{{ $found = append $found (printf "%s %q" $kind (.name | default "")) }}{{ end -}}
{{- end -}}
{{- range list "before" "after" "before_node" "after_node" -}}
  {{- if dig "around" . "" $ }}{{ $found = append $found (print "around." .) }}{{ end -}}
{{- end -}}
{{- range list "replace" "move" -}}
  {{- if dig . "check" "" $ }}{{ $found = append $found (print . ".check") }}{{ end -}}
{{- end -}}
{{- if dig "monitoring" "block_on" "" . }}{{ $found = append $found "monitoring.block_on" }}{{ end -}}
{{- if dig "etcd" "backup" "max_age" "" . }}{{ $found = append $found "etcd.backup.max_age" }}{{ end -}}
{{- range .command }}{{ if or .before .check }}{{ $found = append $found "command.NAME.check" }}{{ end }}{{ end -}}
{{- toJson (uniq $found) -}}
{{- end }}
