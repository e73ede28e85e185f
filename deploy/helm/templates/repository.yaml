{{- /*
The writer of backup.repository. It has no probes: it retries failures itself, and its first point can take longer than
`helm --wait`. The alerts watch its progress.
*/}}
{{- if include "anser.hasWriter" . }}
{{- $holder := empty .Values.backup.asOperator | ternary "client" "operator" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "anser.metadata" (list . "backup-writer") | nindent 2 }}
spec:
  # A repository has one writer.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "anser.writerSelector" . | nindent 6 }}
  template:
    {{- $pod := include "anser.jobPod" (list . "backup-writer") | fromYaml }}
    {{- $_ := set $pod.spec "restartPolicy" "Always" }}
    {{- toYaml $pod | nindent 4 }}
      containers:
        - name: backup
          {{- include "anser.command" . | nindent 10 }}
          args:
            - backup
            - {{ printf "--repository=%s" .Values.backup.repository | quote }}
            - --follow
            - --metrics-listen=0.0.0.0:7392
            - --profile=/{{ $holder }}/{{ $holder }}.toml
            {{- with .Values.backup.keepFor }}
            - --keep-for={{ . }}
            {{- end }}
            {{- range .Values.backup.recipients }}
            - {{ printf "--recipient=%s" . | quote }}
            {{- end }}
            {{- range .Values.backup.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: metrics, containerPort: 7392}
          {{- include "anser.repositoryAccess" . | nindent 10 }}
            - {name: {{ $holder }}, mountPath: /{{ $holder }}, readOnly: true}
            {{- if include "anser.repositoryClaim" . }}
            - {name: backups, mountPath: /backups}
            {{- end }}
      {{- include "anser.repositoryVolumes" . | nindent 6 }}
        {{- include "anser.secretVolume" (list . $holder) | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "anser.metadata" (list . "backup-writer") | nindent 2 }}
spec:
  clusterIP: None
  selector:
    {{- include "anser.writerSelector" . | nindent 4 }}
  ports:
    - {name: metrics, port: 7392}
{{- end }}
