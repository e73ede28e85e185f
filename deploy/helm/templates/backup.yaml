{{- if and .Values.backup.enabled (not .Values.backup.repository) }}
{{- /* The chart creates no claim: backups must outlive the release, and `helm --wait` would wait for an unused claim to be bound. */}}
{{- $holder := empty .Values.backup.asOperator | ternary "client" "operator" }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "anser.metadata" (list . "backup") | nindent 2 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A stuck run would prevent all later ones.
      activeDeadlineSeconds: {{ include "anser.seconds" (.Values.backup.timeout | default "23h") }}
      template:
        {{- include "anser.jobPod" (list . "backup") | nindent 8 }}
          containers:
            - name: backup
              {{- include "anser.command" . | nindent 14 }}
              volumeMounts:
                - {name: {{ $holder }}, mountPath: /{{ $holder }}, readOnly: true}
                - {name: backups, mountPath: /backups}
              args:
                - backup
                - /backups/{{ include "anser.fullname" . }}-{time}.anser
                - --keep={{ int .Values.backup.keep }}
                - --profile=/{{ $holder }}/{{ $holder }}.toml
                {{- range .Values.backup.extraArgs }}
                - {{ quote . }}
                {{- end }}
          volumes:
            {{- include "anser.secretVolume" (list . $holder) | nindent 12 }}
            - name: backups
              persistentVolumeClaim:
                claimName: {{ required "set backup.claim to an existing PersistentVolumeClaim" .Values.backup.claim | quote }}
{{- end }}
