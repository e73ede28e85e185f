{{- /*
Takes (list ROOT CLAIM). The pod for `kubectl run --overrides`, in which `anser` runs with the operator's
certificate. It mounts the claim with the backups, unless that is empty.
*/}}
{{- define "anser.operatorPod" -}}
{{- $root := first . -}}
{{- $claim := last . -}}
apiVersion: v1
{{ include "anser.jobPod" (list $root "admin") }}
  containers:
    - name: {{ include "anser.fullname" $root }}-admin
      {{- include "anser.command" $root | nindent 6 }}
      env:
        - {name: ANSER_PROFILE, value: /operator/operator.toml}
      volumeMounts:
        - {name: operator, mountPath: /operator, readOnly: true}
        {{- if $claim }}
        - {name: backups, mountPath: /backups, readOnly: true}
        {{- end }}
  volumes:
    {{- include "anser.secretVolume" (list $root "operator") | nindent 4 }}
    {{- if $claim }}
    - name: backups
      persistentVolumeClaim: {claimName: {{ quote $claim }}}
    {{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "anser.metadata" (list . "config") | nindent 2 }}
data:
  # Kept out of the pod template, so that adding nodes or data centres restarts no pod.
  seeds: {{ include "anser.seeds" . | fromYamlArray | join "," | quote }}
  # Without the backups, whose volume may be in a lost zone or attached to another machine.
  admin: {{ include "anser.operatorPod" (list . "") | fromYaml | toJson | quote }}
  {{- if .Values.backup.repository }}
  repository: {{ include "anser.repositoryPod" . | fromYaml | toJson | quote }}
  {{- end }}
  {{- if and .Values.backup.enabled .Values.backup.claim }}
  restore: {{ include "anser.operatorPod" (list . .Values.backup.claim) | fromYaml | toJson | quote }}
  {{- end }}
