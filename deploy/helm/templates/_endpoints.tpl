{{/*
When a pod is an endpoint of the Service FULLNAME-redis. Every template takes the root context. They repeat the
defaults of values.yaml, which `helm upgrade --reuse-values` omits for values that the previous chart lacked.
*/}}

{{/*
The node counts its data centre's nodes, not the chart, since a path that depends on the count would restart all pods
when it changes. Images before 0.5.0 ignore the query, and those of 0.5.0 ignore min_nodes.
*/}}
{{- define "anser.readinessPath" -}}
{{- $required := dig "requireQuorum" "auto" (.Values.readiness | default dict) -}}
/ready{{ if $required }}?quorum{{ end }}{{ if eq (toString $required) "auto" }}&min_nodes=3{{ end }}
{{- end }}

{{/* The seconds for which a pod keeps serving after it has left the Service. Empty if there is no such delay. */}}
{{- define "anser.endpointDelay" -}}
{{- if .Values.redis.enabled }}
{{- with dig "endpointDelaySeconds" 10 .Values.redis.service }}{{ int . }}{{ end }}
{{- end }}
{{- end }}

{{/*
Not empty if the Service selects the label anser/serves-clients, which the upgrade hook turns off before it
decommissions a node. The hook also adds the label to older pods. Images before 0.5.0 lack its command.
*/}}
{{- define "anser.withdrawsPods" -}}
{{- if and (include "anser.endpointDelay" .) (not (include "anser.isImageBefore050" .)) -}}
true
{{- end }}
{{- end }}
