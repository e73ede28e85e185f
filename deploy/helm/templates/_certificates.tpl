{{/*
Parts of the Jobs that issue certificates. `anser certs cluster` reads the existing Secrets from volumes and
writes new ones to /out, and `kubectl` stores them. Helm never sees a key, so no release record holds one.
*/}}

{{/* Not empty in an upgrade that finds no Secret FULLNAME-node-keys. */}}
{{- define "anser.lacksNodeKeys" -}}
{{- if and .Release.IsUpgrade (not (lookup "v1" "Secret" .Release.Namespace (printf "%s-node-keys" (include "anser.fullname" .)))) -}}
true
{{- end }}
{{- end }}

{{/* The container that writes /out/secrets.json. It ends inside `args`. */}}
{{- define "anser.issue" -}}
- name: issue
  {{- include "anser.command" . | nindent 2 }}
  volumeMounts:
    - {name: authority, mountPath: /authority, readOnly: true}
    - {name: node-certs, mountPath: /node-certs, readOnly: true}
    - {name: out, mountPath: /out}
  args:
    - certs
    - cluster
    - --cluster={{ include "anser.fullname" . }}
    - --days={{ int .Values.certificates.days }}
    - --from=/authority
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

{{/* Takes (list ROOT NAMES): the Secrets to mount. They are optional, since none exists before the first run. */}}
{{- define "anser.issueVolumes" -}}
{{- range last . -}}
- name: {{ . }}
  secret: {secretName: {{ include "anser.fullname" (first $) }}-{{ . }}, defaultMode: 288, optional: true}
{{ end -}}
- name: out
  emptyDir: {medium: Memory, sizeLimit: 16Mi}
- name: token
  projected:
    sources:
      - serviceAccountToken: {path: token}
      - configMap: {name: kube-root-ca.crt}
      - downwardAPI:
          items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]
{{- end }}

{{/*
A service account FULLNAME-NAME with a role. Takes a dict of: root; name; secrets, which it may write besides
those that every renewal changes; verbs, for all those Secrets; and optionally further rules and annotations.
*/}}
{{- define "anser.account" -}}
{{- $fullname := include "anser.fullname" .root }}
{{- $metadata := include "anser.metadata" (list .root .name) | fromYaml }}
{{- with .annotations }}
{{- $_ := set $metadata "annotations" . }}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- toYaml $metadata | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- toYaml $metadata | nindent 2 }}
rules:
  # Server-side apply names the object that it creates, so resourceNames also limits `create`.
  - apiGroups: [""]
    resources: [secrets]
    verbs: {{ toJson .verbs }}
    resourceNames:
      {{- range concat .secrets (list "node-certs" "operator" "client") }}
      - {{ $fullname }}-{{ . }}
      {{- end }}
      {{- range .root.Values.certificates.clients }}
      - {{ $fullname }}-client-{{ . }}
      {{- end }}
  {{- range .rules }}
  - {{ toJson . }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $metadata.name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $metadata.name }}, namespace: {{ $metadata.namespace | quote }}}
{{- end }}
