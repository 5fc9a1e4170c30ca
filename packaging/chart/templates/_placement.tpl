{{/*
The watchdog's nodeSelector, affinity and tolerations, as JSON. It must start when the runner cannot:

- It avoids a node with a runner's pod, which may be stuck there without its image.
- It tolerates the cordon, because the node that a runner has just left is known to have the image.
- It only prefers the nodes that a runner requires if watchdog.strictPlacement is false. Reused values can lack that key.
*/}}
{{- define "pitstop.watchdogPlacement" -}}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" -}}
{{- $preferred := "preferredDuringSchedulingIgnoredDuringExecution" -}}
{{- $selector := include "pitstop.strings" .Values.nodeSelector | fromYaml -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) -}}
{{- if eq (toString (.Values.watchdog | default dict).strictPlacement) "false" -}}
  {{- $labels := list -}}
  {{- range $key, $value := omit $selector "kubernetes.io/os" "kubernetes.io/arch" -}}
    {{- $labels = append $labels (dict "key" $key "operator" "In" "values" (list $value)) -}}
  {{- end -}}
  {{- $terms := (get ($affinity.nodeAffinity | default dict) $required | default dict).nodeSelectorTerms | default list -}}
  {{- with $labels }}{{ $terms = append $terms (dict "matchExpressions" .) }}{{ end -}}
  {{- $preferences := list -}}
  {{- range $terms }}{{ $preferences = append $preferences (dict "weight" 100 "preference" .) }}{{ end -}}
  {{- $affinity = ternary dict (dict "nodeAffinity" (dict $preferred $preferences)) (empty $preferences) -}}
  {{- $selector = pick $selector "kubernetes.io/os" "kubernetes.io/arch" -}}
{{- end -}}
{{- $runners := dict "matchLabels" (dict "app.kubernetes.io/name" "pitstop" "app.kubernetes.io/component" "runner") -}}
{{- $apart := dict "weight" 100 "podAffinityTerm" (dict "labelSelector" $runners "topologyKey" "kubernetes.io/hostname") -}}
{{- $avoided := $affinity.podAntiAffinity | default dict -}}
{{- $_ := set $affinity "podAntiAffinity" (set $avoided $preferred (append (get $avoided $preferred | default list) $apart)) -}}
{{- $tolerations := .Values.tolerations | default list -}}
{{- range list "node.kubernetes.io/unschedulable" "pitstop.dev/scheduled" -}}
  {{- $tolerations = append $tolerations (dict "key" . "operator" "Exists") -}}
{{- end -}}
{{- toJson (dict "nodeSelector" $selector "affinity" $affinity "tolerations" $tolerations) -}}
{{- end }}
