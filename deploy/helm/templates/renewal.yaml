{{- /* Renews the certificates, or copies the issuer's. It cannot write the CA or the node keys, so a race with an upgrade loses neither. */}}
{{- $rule := include "anser.secretsRule" (list . list (list "get" "patch")) | fromYaml }}
{{ include "anser.account" (dict "root" . "name" "renewal" "rules" (list $rule)) }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "anser.metadata" (list . "renewal") | nindent 2 }}
spec:
  {{- if include "anser.hasIssuer" . }}
  schedule: {{ .Values.certificates.external.copySchedule | default "17 * * * *" | quote }}
  {{- else }}
  schedule: {{ .Values.certificates.renewalSchedule | quote }}
  {{- end }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      # A stuck run would prevent all later ones.
      activeDeadlineSeconds: 3600
      template:
        {{- include "anser.jobPod" (list . "renewal") | nindent 8 }}
          serviceAccountName: {{ include "anser.fullname" . }}-renewal
          initContainers:
            {{- include "anser.issue" (list . false) | nindent 12 }}
          containers:
            {{- include "anser.store" . | nindent 12 }}
                - --selector=app.kubernetes.io/component in (node-certs,operator,client)
          volumes:
            {{- if not (include "anser.hasIssuer" .) }}
            # Not optional, so that the pod does not start without it.
            {{- include "anser.secretVolume" (list . "authority") | nindent 12 }}
            {{- end }}
            {{- include "anser.issueVolumes" (list . (list "node-certs")) | nindent 12 }}
