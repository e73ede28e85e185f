{{/* What the writer of backup.repository shares with the pod that restores from it. Every template takes the root context. */}}

{{/* Not empty if the release runs a writer. */}}
{{- define "anser.hasWriter" -}}
{{- if and .Values.backup.enabled .Values.backup.repository -}}
true
{{- end }}
{{- end }}

{{- define "anser.writerSelector" -}}
{{ include "anser.selector" . }}
app.kubernetes.io/component: backup-writer
{{- end }}

{{/* The claim that holds the repository. Empty for a bucket. */}}
{{- define "anser.repositoryClaim" -}}
{{- if not (hasPrefix "s3://" .Values.backup.repository) -}}
{{ required "set backup.claim to an existing PersistentVolumeClaim" .Values.backup.claim }}
{{- end }}
{{- end }}

{{/* The end of a container that reaches the repository. It ends inside `volumeMounts`. */}}
{{- define "anser.repositoryAccess" -}}
{{- with .Values.backup.envSecret -}}
envFrom: [{secretRef: {name: {{ quote . }}}}]
{{ end -}}
volumeMounts:
  {{- if .Values.backup.caConfigMap }}
  - {name: bucket-ca, mountPath: /etc/ssl/certs, readOnly: true}
  {{- end }}
{{- end }}

{{/* The end of that container's pod. It ends inside `volumes`. */}}
{{- define "anser.repositoryVolumes" -}}
{{- with .Values.backup.serviceAccount -}}
serviceAccountName: {{ quote . }}
{{ end -}}
volumes:
  {{- with .Values.backup.caConfigMap }}
  - name: bucket-ca
    configMap: {name: {{ quote . }}, items: [{key: ca.crt, path: ca-certificates.crt}]}
  {{- end }}
  {{- with include "anser.repositoryClaim" . }}
  - name: backups
    persistentVolumeClaim: {claimName: {{ quote . }}}
  {{- end }}
{{- end }}

{{/* The pod for `kubectl run --overrides`, in which the operator reads the repository. */}}
{{- define "anser.repositoryPod" -}}
apiVersion: v1
{{ include "anser.jobPod" (list . "admin") }}
  {{- if include "anser.repositoryClaim" . }}
  # Most volumes attach to one machine at a time.
  affinity:
    podAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{ include "anser.writerSelector" . | fromYaml | toJson }}
  {{- end }}
  containers:
    - name: {{ include "anser.fullname" . }}-admin
      {{- include "anser.command" . | nindent 6 }}
      env:
        - {name: ANSER_PROFILE, value: /operator/operator.toml}
      {{- include "anser.repositoryAccess" . | nindent 6 }}
        - {name: operator, mountPath: /operator, readOnly: true}
        - {name: identity, mountPath: /identity, readOnly: true}
        - {name: scratch, mountPath: /tmp}
        {{- if include "anser.repositoryClaim" . }}
        - {name: backups, mountPath: /backups, readOnly: true}
        {{- end }}
  {{- include "anser.repositoryVolumes" . | nindent 2 }}
    {{- include "anser.secretVolume" (list . "operator") | nindent 4 }}
    # The secret key needs to be in Kubernetes only during a restore.
    - name: identity
      secret: {secretName: {{ include "anser.fullname" . }}-backup-identity, defaultMode: 288, optional: true}
    - {name: scratch, emptyDir: {}}
{{- end }}
