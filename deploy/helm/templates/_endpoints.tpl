{{/*
When a pod is an endpoint of the Service FULLNAME-redis. Every template takes the root context. They repeat the
defaults of values.yaml, which `helm upgrade --reuse-values` omits for values that the previous chart lacked.
*/}}

{{/* Images before 0.5.0 ignore the query. */}}
{{- define "anser.readinessPath" -}}
/ready{{ if dig "requireQuorum" true (.Values.readiness | default dict) }}?quorum{{ end }}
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
