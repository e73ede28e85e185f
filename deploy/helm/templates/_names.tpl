{{/* Names, labels, addresses and durations. Every template takes the root context unless it says otherwise. */}}

{{/* The prefix of all object names, and the cluster's name. It is never truncated, since two releases could then collide. */}}
{{- define "anser.fullname" -}}
{{- contains "anser" .Release.Name | ternary .Release.Name (printf "%s-anser" .Release.Name) -}}
{{- end }}

{{- define "anser.selector" -}}
app.kubernetes.io/name: anser
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Takes (list ROOT COMPONENT). */}}
{{- define "anser.labels" -}}
{{- $root := first . -}}
{{ include "anser.selector" $root }}
app.kubernetes.io/component: {{ last . }}
app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ $root.Release.Service }}
{{- end }}

{{/* Takes (list ROOT COMPONENT). The object is named FULLNAME-COMPONENT. */}}
{{- define "anser.metadata" -}}
name: {{ include "anser.fullname" (first .) }}-{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "anser.labels" . | nindent 2 }}
{{- end }}

{{/* A YAML map from each data centre's name to its values, with the defaults filled in. */}}
{{- define "anser.dataCenters" -}}
{{- range $name, $overrides := .Values.dataCenters | default (dict "dc1" dict) }}
{{- $dc := pick $.Values "nodes" "resources" "nodeSelector" "tolerations" "affinity" }}
{{- range $key, $value := $overrides }}
{{- $_ := set $dc $key $value }}
{{- end }}
{{- $_ := set $dc "persistence" (merge dict ($dc.persistence | default dict) $.Values.persistence) }}
{{ $name | quote }}: {{ toJson $dc }}
{{- end }}
{{- end }}

{{/* The names of all nodes, which are those of their pods, as a YAML list. */}}
{{- define "anser.nodes" -}}
{{- range $name, $dc := include "anser.dataCenters" . | fromYaml }}
{{- range until (int $dc.nodes) }}
- {{ include "anser.fullname" $ }}-{{ $name }}-{{ . }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes (list ROOT NODE). */}}
{{- define "anser.address" -}}
{{- $root := first . -}}
{{ last . }}.{{ include "anser.fullname" $root }}-nodes.{{ $root.Release.Namespace }}.svc.{{ $root.Values.clusterDomain }}:7400
{{- end }}

{{/* The addresses of the first three nodes of each data centre, as a YAML list. */}}
{{- define "anser.seeds" -}}
{{- range include "anser.nodes" . | fromYamlArray }}
{{- if regexMatch "-[012]$" . }}
- {{ include "anser.address" (list $ .) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The arguments that list all nodes. */}}
{{- define "anser.members" -}}
{{- range include "anser.nodes" . | fromYamlArray }}
- --member={{ . }}={{ include "anser.address" (list $ .) }}
{{- end }}
{{- end }}

{{/* Not empty if the release has a volume claim of an unlisted node, or if there is no API server to ask. */}}
{{- define "anser.mayDropNode" -}}
{{- $claims := lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" }}
{{- if not $claims -}}
true
{{- end }}
{{- $nodes := include "anser.nodes" . | fromYamlArray }}
{{- range $claims.items }}
{{- $labels := .metadata.labels | default dict }}
{{- $isOwn := and (hasKey $labels "anser/dc") (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) }}
{{- if and $isOwn (not (has (trimPrefix "data-" .metadata.name) $nodes)) -}}
true
{{- end }}
{{- end }}
{{- end }}

{{/* The field selector for all volume claims but those of the listed nodes. */}}
{{- define "anser.unlistedClaims" -}}
{{- $terms := list }}
{{- range include "anser.nodes" . | fromYamlArray }}
{{- $terms = append $terms (printf "metadata.name!=data-%s" .) }}
{{- end }}
{{- join "," $terms }}
{{- end }}

{{/* Not empty if the image's tag names a release before 0.6.0. */}}
{{- define "anser.isImageBefore060" -}}
{{- if regexMatch `^v?0\.[1-5]\.` (.Values.image.tag | default "") -}}
true
{{- end }}
{{- end }}

{{/* Not empty if the image's tag names a release before 0.5.0. */}}
{{- define "anser.isImageBefore050" -}}
{{- if regexMatch `^v?0\.[1-4]\.` (.Values.image.tag | default "") -}}
true
{{- end }}
{{- end }}

{{/* Takes a duration in s, m or h, such as 90m. */}}
{{- define "anser.seconds" -}}
{{ mul (regexFind "^[0-9]+" . | atoi) (get (dict "s" 1 "m" 60 "h" 3600) (regexFind "[smh]$" .)) }}
{{- end }}
