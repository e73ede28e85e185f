{{- /* Refuses values and situations that values.schema.json cannot express. Renders nothing. */}}
{{- $fullname := include "anser.fullname" . }}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,43}$" $fullname) }}
{{- fail (printf "the name %s must start with a letter, have no dots and at most 44 characters; choose another release name" $fullname) }}
{{- end }}

{{- /* Kubernetes accepts a longer StatefulSet name, but then cannot create its pods. */}}
{{- range $name, $_ := include "anser.dataCenters" . | fromYaml }}
{{- if gt (len (printf "%s-%s" $fullname $name)) 52 }}
{{- fail (printf "the name %s-%s has more than 52 characters; shorten the name of the release or the data centre" $fullname $name) }}
{{- end }}
{{- end }}

{{- if and .Values.prometheusRule.enabled (not .Values.serviceMonitor.enabled) }}
{{- fail "prometheusRule.enabled needs serviceMonitor.enabled, whose labels the rules select" }}
{{- end }}

{{- if and .Values.backup.repository (include "anser.isImageBefore060" .) }}
{{- fail "backup.repository needs an image of 0.6.0 or later" }}
{{- end }}
{{- if and .Values.backup.recipients (not .Values.backup.repository) }}
{{- fail "backup.recipients needs backup.repository: backup files are not encrypted" }}
{{- end }}
{{- /* The schema's message would print a secret key. */}}
{{- range .Values.backup.recipients }}
{{- if not (regexMatch "^(age1[0-9a-z]+|ssh-.+)$" .) }}
{{- fail "backup.recipients takes public keys, as `age-keygen -y` prints them" }}
{{- end }}
{{- end }}

{{- if include "anser.hasIssuer" . }}
{{- if include "anser.isImageBefore050" . }}
{{- fail "certificates.external.enabled needs an image of 0.5.0 or later" }}
{{- end }}
{{- range .Values.certificates.clients }}
{{- if has . (concat (list "operator" "client") (include "anser.nodes" $ | fromYamlArray)) }}
{{- fail (printf "the name %s in certificates.clients is reserved; give each client its own name" .) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Kept volumes need their keys. An unlisted one may belong to a member, and the next upgrade would delete it. */}}
{{- if or .Release.IsInstall (include "anser.lacksNodeKeys" .) }}
{{- $nodes := include "anser.nodes" . | fromYamlArray }}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
{{- $labels := .metadata.labels | default dict }}
{{- if and (hasKey $labels "anser/dc") (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) }}
{{- if not (has (trimPrefix "data-" .metadata.name) $nodes) }}
{{- if $.Release.IsUpgrade }}
{{- fail (printf "the Secret %s-node-keys is missing, and the volume claim %s belongs to no node in these values; first upgrade with the current data centres and node counts, which recreates the Secret" $fullname .metadata.name) }}
{{- end }}
{{- fail (printf "the volume claim %s of an earlier installation belongs to no node in these values; install with the earlier data centres and node counts, or delete the claim" .metadata.name) }}
{{- end }}
{{- if not (or (include "anser.hasIssuer" $) (lookup "v1" "Secret" $.Release.Namespace (printf "%s-authority" $fullname))) }}
{{- fail (printf "the volume claim %s is useless without its key; restore the Secret %s-authority, or delete the claims" .metadata.name $fullname) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
