{{- /* The pod for `kubectl run --overrides`, in which `anser` runs with the operator's certificate. */}}
{{- define "anser.operatorPod" -}}
apiVersion: v1
{{ include "anser.jobPod" (list . "admin") }}
  containers:
    - name: {{ include "anser.fullname" . }}-admin
      {{- include "anser.command" . | nindent 6 }}
      env:
        - {name: ANSER_PROFILE, value: /operator/operator.toml}
      volumeMounts:
        - {name: operator, mountPath: /operator, readOnly: true}
        {{- if .Values.backup.enabled }}
        - {name: backups, mountPath: /backups, readOnly: true}
        {{- end }}
  volumes:
    {{- include "anser.secretVolume" (list . "operator") | nindent 4 }}
    {{- if .Values.backup.enabled }}
    - name: backups
      persistentVolumeClaim: {claimName: {{ .Values.backup.claim | quote }}}
    {{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "anser.metadata" (list . "config") | nindent 2 }}
data:
  # Kept out of the pod template, so that adding nodes or data centres restarts no pod.
  seeds: {{ include "anser.seeds" . | fromYamlArray | join "," | quote }}
  admin: {{ include "anser.operatorPod" . | fromYaml | toJson | quote }}
