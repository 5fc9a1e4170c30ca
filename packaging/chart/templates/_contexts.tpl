{{/*
Refuses a configuration with a safeguard that does not apply to the Job, unless it is clearly meant for another cluster.
The runner receives only the table that applies, so it cannot check the others.

The templates that test a condition print a word if it is true, and nothing otherwise.
*/}}

{{- define "pitstop.checkContexts" -}}
{{- $config := include "pitstop.userConfig" . | fromJson -}}
{{- $name := include "pitstop.context" . -}}
{{- $tables := $config.cluster | default dict -}}
{{- $scope := dict "name" $name "isNamed" (not (empty .Values.clusterName)) "tables" $tables "others" ($config.other_contexts | default list) -}}
{{- include "pitstop.checkTables" $scope -}}
{{- $applied := get $tables (ternary $name "*" (hasKey $tables $name)) | default dict -}}
{{- /* An entry in the cluster's own table cannot be meant for another cluster. */ -}}
{{- $tableScope := ternary (omit $scope "others") $scope (hasKey $tables $name) -}}
{{- range $kind := list "health_check" "probe" "component" -}}
  {{- range get $config $kind | default list }}{{ include "pitstop.checkEntry" (list $scope $kind .) }}{{ end -}}
  {{- range get $applied $kind | default list }}{{ include "pitstop.checkEntry" (list $tableScope $kind .) }}{{ end -}}
{{- end -}}
{{- end }}

{{- define "pitstop.checkTables" -}}
{{- $hasOwn := hasKey .tables .name -}}
{{- $dropped := omit .tables "*" .name -}}
{{- if and $dropped (not $hasOwn) (not (hasKey .tables "*")) -}}
  {{- $names := keys $dropped | sortAlpha | join ", " -}}
  {{- fail (printf "config has tables for %s, but none applies to the cluster name %s; set clusterName to the name of a table, or add the table [cluster.\"*\"]" $names .name) -}}
{{- end -}}
{{- range $other, $table := $dropped -}}
  {{- $safeguards := include "pitstop.safeguards" $table -}}
  {{- $isDeclared := false -}}
  {{- range $.others }}{{ if include "pitstop.matchesGlob" (list . $other) }}{{ $isDeclared = true }}{{ end }}{{ end -}}
  {{- $problem := printf "config sets %s for the context %s, which the runner would ignore because its cluster name is %s" $safeguards $other $.name -}}
  {{- $fix := printf "set clusterName to %s or, if that is another cluster, add it to other_contexts in config" $other -}}
  {{- if and $safeguards (include "pitstop.isEquivalent" (list $other $.name)) -}}
    {{- fail (printf "%s; the names differ only in case or punctuation, so correct clusterName or rename the table" $problem) -}}
  {{- else if $isDeclared -}}
  {{- else if and $safeguards (or (not $hasOwn) (include "pitstop.isNearMiss" (list $other $.name))) -}}
    {{- fail (printf "%s; %s" $problem $fix) -}}
  {{- else if not $.isNamed -}}
    {{- fail (printf "config has settings for the context %s, which the runner would ignore; %s" $other $fix) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* Takes the scope, a kind such as probe, and an entry of that kind. */}}
{{- define "pitstop.checkEntry" -}}
{{- $scope := index . 0 }}{{ $kind := index . 1 }}{{ $entry := index . 2 -}}
{{- $applies := empty $entry.contexts }}{{ $isDeclared := false }}{{ $isMisspelled := false -}}
{{- range $glob := $entry.contexts -}}
  {{- if include "pitstop.matchesGlob" (list $glob $scope.name) }}{{ $applies = true }}{{ end -}}
  {{- if include "pitstop.isEquivalent" (list $glob $scope.name) }}{{ $isMisspelled = true }}{{ end -}}
  {{- range $scope.others -}}
    {{- if or (include "pitstop.matchesGlob" (list $glob .)) (include "pitstop.matchesGlob" (list . $glob)) }}{{ $isDeclared = true }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- if and (not $applies) (or $isMisspelled (not $isDeclared)) -}}
  {{- $fix := ternary "" " or, if it is for another cluster, add that cluster to other_contexts in config" (or $isMisspelled (not (hasKey $scope "others"))) -}}
  {{- fail (printf "the %s %s in config would never run, because its contexts (%s) do not match the cluster name %s; correct clusterName or contexts%s" $kind ($entry.name | default "without a name") (join ", " $entry.contexts) $scope.name $fix) -}}
{{- end -}}
{{- end }}

{{/* Lists the safeguards that a cluster table sets. */}}
{{- define "pitstop.safeguards" -}}
{{- $found := list -}}
{{- range list "window" "health_check" "probe" "component" -}}
  {{- if get $ . }}{{ $found = append $found . }}{{ end -}}
{{- end -}}
{{- range list "before" "after" "before_node" "after_node" -}}
  {{- if dig "around" . "" $ }}{{ $found = append $found (print "around." .) }}{{ end -}}
{{- end -}}
{{- range list "replace" "move" -}}
  {{- if dig . "check" "" $ }}{{ $found = append $found (print . ".check") }}{{ end -}}
{{- end -}}
{{- if dig "monitoring" "block_on" "" . }}{{ $found = append $found "monitoring.block_on" }}{{ end -}}
{{- if dig "etcd" "backup" "max_age" "" . }}{{ $found = append $found "etcd.backup.max_age" }}{{ end -}}
{{- range $name, $command := .command -}}
  {{- if or $command.before $command.check }}{{ $found = append $found (print "command." $name) }}{{ end -}}
{{- end -}}
{{- join ", " $found -}}
{{- end }}

{{/* Takes a glob with * and ?, and a name. Ignores case. */}}
{{- define "pitstop.matchesGlob" -}}
{{- $pattern := first . | regexQuoteMeta | replace `\*` ".*" | replace `\?` "." -}}
{{- if mustRegexMatch (printf "(?is)^%s$" $pattern) (last .) }}matches{{ end -}}
{{- end }}

{{/* A name in lower case and without punctuation. */}}
{{- define "pitstop.normalize" -}}
{{- regexReplaceAll `[^\pL\pN]` (lower .) "" -}}
{{- end }}

{{- define "pitstop.isEquivalent" -}}
{{- if eq (include "pitstop.normalize" (first .)) (include "pitstop.normalize" (last .)) }}equivalent{{ end -}}
{{- end }}

{{/*
Takes a table's name and the cluster name. They are a near miss if one contains the other, or if they differ by at most one
edit in four characters. Names with different digits, such as prod-1 and prod-2, are different clusters.
*/}}
{{- define "pitstop.isNearMiss" -}}
{{- $table := include "pitstop.normalize" (first .) }}{{ $name := include "pitstop.normalize" (last .) -}}
{{- $limit := max 1 (div (max (len $table) (len $name)) 4) -}}
{{- if contains $table $name -}}
  near
{{- else if eq (regexReplaceAll `\D` $table "") (regexReplaceAll `\D` $name "") -}}
  {{- if or (contains $name $table) (le (include "pitstop.editDistance" (list $table $name) | int64) $limit) }}near{{ end -}}
{{- end -}}
{{- end }}

{{/* The number of insertions, deletions, substitutions and swaps of neighbors between two strings. */}}
{{- define "pitstop.editDistance" -}}
{{- $a := splitList "" (first .) }}{{ $b := splitList "" (last .) -}}
{{- $older := list }}{{ $previous := until (add1 (len $b) | int) -}}
{{- range $i, $x := $a -}}
  {{- $row := list (add1 $i) -}}
  {{- range $j, $y := $b -}}
    {{- $best := min (add1 (last $row)) (add1 (index $previous (add1 $j))) (add (index $previous $j) (ternary 0 1 (eq $x $y))) -}}
    {{- if and $i $j -}}
      {{- if and (eq $x (index $b (sub $j 1))) (eq $y (index $a (sub $i 1))) }}{{ $best = min $best (add1 (index $older (sub $j 1))) }}{{ end -}}
    {{- end -}}
    {{- $row = append $row $best -}}
  {{- end -}}
  {{- $older = $previous }}{{ $previous = $row -}}
{{- end -}}
{{- last $previous -}}
{{- end }}
