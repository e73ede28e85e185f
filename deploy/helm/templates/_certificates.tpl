{{/*
Parts of the Jobs that issue certificates. `anser certs cluster` reads the existing Secrets from volumes and
writes new ones to /out, and `kubectl` stores them. Helm never sees a key, so no release record holds one.
With an external issuer, `anser certs import` writes the same Secrets, except for the authority.
*/}}

{{/* Not empty with an external issuer. */}}
{{- define "anser.hasIssuer" -}}
{{- if (.Values.certificates.external).enabled -}}
true
{{- end }}
{{- end }}

{{/* Not empty in an upgrade that finds no Secret FULLNAME-node-keys. */}}
{{- define "anser.lacksNodeKeys" -}}
{{- if and .Release.IsUpgrade (not (lookup "v1" "Secret" .Release.Namespace (printf "%s-node-keys" (include "anser.fullname" .)))) -}}
true
{{- end }}
{{- end }}

{{/*
Takes (list ROOT STORES_KEYS): whether the Job stores the node keys too. The container that writes
/out/secrets.json. It ends inside `args`.
*/}}
{{- define "anser.issue" -}}
{{- $storesKeys := last . -}}
{{- with first . -}}
{{- $hasIssuer := include "anser.hasIssuer" . -}}
- name: issue
  {{- include "anser.command" . | nindent 2 }}
  volumeMounts:
    {{- if $hasIssuer }}
    - {name: issued, mountPath: /issued, readOnly: true}
    {{- if $storesKeys }}
    - {name: node-keys, mountPath: /node-keys, readOnly: true}
    {{- end }}
    {{- else }}
    - {name: authority, mountPath: /authority, readOnly: true}
    {{- end }}
    - {name: node-certs, mountPath: /node-certs, readOnly: true}
    - {name: out, mountPath: /out}
  args:
    - certs
    {{- if $hasIssuer }}
    - import
    - --from=/issued
    {{- if $storesKeys }}
    - --keys-in-use=/node-keys
    {{- end }}
    {{- else }}
    - cluster
    - --days={{ int .Values.certificates.days }}
    - --from=/authority
    {{- end }}
    - --cluster={{ include "anser.fullname" . }}
    - --in-use=/node-certs
    - --secrets=/out/secrets.json
    - --secret-prefix={{ include "anser.fullname" . }}
    - --label=app.kubernetes.io/name=anser
    - --label=app.kubernetes.io/instance={{ .Release.Name }}
    {{- range .Values.certificates.clients }}
    - --client={{ . }}
    {{- end }}
    {{- range include "anser.seeds" . | fromYamlArray }}
    - --address={{ . }}
    {{- end }}
    {{- include "anser.members" . | trim | nindent 4 }}
{{- end }}
{{- end }}

{{/* The volume with a directory for each of the issuer's Secrets. The pod starts once all of them exist. */}}
{{- define "anser.issuedVolume" -}}
{{- $fullname := include "anser.fullname" . -}}
{{- $secrets := dict "operator" (printf "%s-operator" $fullname) "client" (printf "%s-client" $fullname) }}
{{- range .Values.certificates.clients }}
{{- $_ := set $secrets . (printf "%s-client-%s" $fullname .) }}
{{- end }}
{{- range include "anser.nodes" . | fromYamlArray }}
{{- $_ := set $secrets . . }}
{{- end -}}
- name: issued
  projected:
    defaultMode: 288
    sources:
      {{- range $holder, $secret := $secrets }}
      - secret:
          name: {{ $secret }}{{ $.Values.certificates.external.secretSuffix | default "-tls" }}
          items:
            {{- range list "tls.crt" "tls.key" "ca.crt" }}
            - {key: {{ . }}, path: {{ $holder }}/{{ . }}}
            {{- end }}
      {{- end }}
{{- end }}

{{/* The container that stores /out/secrets.json. It ends inside `args`. */}}
{{- define "anser.store" -}}
- name: store
  {{- include "anser.kubectl" . | nindent 2 }}
  args:
    - apply
    - --server-side
    - --force-conflicts
    - --filename=/out/secrets.json
{{- end }}

{{/*
Takes (list ROOT NAMES): the Secrets to mount. They are optional, since none exists before the first run. Without
the authority, the `issue` container creates a new CA, so every Job first checks for that case.
*/}}
{{- define "anser.issueVolumes" -}}
{{- range last . -}}
- name: {{ . }}
  secret: {secretName: {{ include "anser.fullname" (first $) }}-{{ . }}, defaultMode: 288, optional: true}
{{ end -}}
{{ if include "anser.hasIssuer" (first .) -}}
{{ include "anser.issuedVolume" (first .) }}
{{ end -}}
- name: out
  emptyDir: {medium: Memory, sizeLimit: 16Mi}
{{ include "anser.tokenVolume" (first .) }}
{{- end }}

{{/* Takes (list ROOT SECRETS VERBS). The rule for the Secrets that every renewal changes, and for further ones. */}}
{{- define "anser.secretsRule" -}}
{{- $root := first . -}}
# Server-side apply names the object that it creates, so resourceNames also limits `create`.
apiGroups: [""]
resources: [secrets]
verbs: {{ toJson (last .) }}
resourceNames:
  {{- range concat (index . 1) (list "node-certs" "operator" "client") }}
  - {{ include "anser.fullname" $root }}-{{ . }}
  {{- end }}
  {{- range $root.Values.certificates.clients }}
  - {{ include "anser.fullname" $root }}-client-{{ . }}
  {{- end }}
{{- end }}

{{/* Takes (list ROOT NAME). The container that fails unless the Secret FULLNAME-NAME exists. */}}
{{- define "anser.requireSecret" -}}
- name: require-{{ last . }}
  {{- include "anser.kubectl" (first .) | nindent 2 }}
  args: [get, secret, {{ include "anser.fullname" (first .) }}-{{ last . }}, --output=name]
{{- end }}

{{/*
The container that fails if volumes exist without the authority. checks.yaml cannot see them under `helm template`,
which Argo CD uses. Kubernetes leaves $(CA) unexpanded if the Secret is missing, and calling an undefined template
makes `kubectl` fail with that template's name.

An issuer keeps the keys itself. Then only an unlisted node's volume is in danger: without the chart's Secrets,
the upgrade hook would delete it without a decommission.
*/}}
{{- define "anser.protectVolumes" -}}
{{- $secret := printf "%s-authority" (include "anser.fullname" .) -}}
{{- $refusal := printf "the volume claims are useless without their keys; restore the Secret %s, or delete the claims" $secret -}}
{{- if include "anser.hasIssuer" . }}
{{- $secret = printf "%s-node-certs" (include "anser.fullname" .) }}
{{- $refusal = printf "the Secret %s is missing, and a volume claim belongs to no listed node; first list that node" $secret }}
{{- end -}}
- name: protect-volumes
  {{- include "anser.kubectl" . | nindent 2 }}
  env:
    - name: CA
      valueFrom: {secretKeyRef: {name: {{ $secret }}, key: ca.pem, optional: true}}
  args:
    - get
    - persistentvolumeclaims
    - --selector=app.kubernetes.io/name=anser,app.kubernetes.io/instance={{ .Release.Name }},anser/dc
    {{- if include "anser.hasIssuer" . }}
    - --field-selector={{ include "anser.unlistedClaims" . }}
    {{- end }}
    - {{ printf "--output=go-template={{if and .items (eq (slice `$(CA)` 0 1) `$`)}}{{template %q}}{{end}}" $refusal | quote }}
{{- end }}
