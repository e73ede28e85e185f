{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- $metadata := include "anser.metadata" (list . "metrics") | fromYaml }}
  {{- merge $metadata (dict "labels" .Values.serviceMonitor.labels) | toYaml | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "anser.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: http
      interval: {{ .Values.serviceMonitor.interval }}
      # The alerts and dashboards expect this job name, and show the instance as the node's name.
      relabelings:
        - {action: replace, targetLabel: job, replacement: anser}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- if include "anser.hasWriter" . }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- $metadata := include "anser.metadata" (list . "backup-writer") | fromYaml }}
  {{- merge $metadata (dict "labels" .Values.serviceMonitor.labels) | toYaml | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "anser.writerSelector" . | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: anser-backup}
{{- end }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
{{- /* The files are symbolic links into deploy/prometheus. Their rules are narrowed to this release. */}}
{{- $scope := printf `job="anser", namespace="%s", service="%s-nodes"` .Release.Namespace (include "anser.fullname" .) }}
{{- $alerts := .Files.Get "files/anser-alerts.yml" | replace `job="anser"` $scope | fromYaml }}
{{- $groups := required "files/anser-alerts.yml is not the alert file; check out the repository with symbolic links" $alerts.groups }}
{{- if include "anser.hasWriter" . }}
{{- $writer := printf `job="anser-backup", namespace="%s", service="%s-backup-writer"` .Release.Namespace (include "anser.fullname" .) }}
{{- $repository := .Files.Get "files/anser-repository-alerts.yml" | replace `job="anser-backup"` $writer | fromYaml }}
{{- $limits := dict
  "AnserRestorePointTooOld" (.Values.backup.maxPointAge | default "15m")
  "AnserExactPointTooOld" (.Values.backup.maxExactPointAge | default "1h")
}}
{{- range $rule := (first $repository.groups).rules }}
{{- with get $limits $rule.alert }}
{{- $_ := set $rule "expr" (regexReplaceAll "[0-9]+$" $rule.expr (include "anser.seconds" .)) }}
{{- end }}
{{- end }}
{{- $groups = concat $groups $repository.groups }}
{{- else if .Values.backup.enabled }}
{{- $cronJob := printf `namespace="%s", cronjob="%s-backup"` .Release.Namespace (include "anser.fullname" .) }}
{{- $limit := printf "> %s" (include "anser.seconds" (.Values.backup.maxAge | default "50h")) }}
{{- $backup := .Files.Get "files/anser-backup-alerts.yml" | replace "> 180000" $limit | replace `cronjob="anser-backup"` $cronJob | fromYaml }}
{{- $groups = concat $groups $backup.groups }}
{{- end }}
{{- range $groups }}
{{- range .rules }}
{{- /* Aggregation drops these labels, and Alertmanager routes by them. */}}
{{- $_ := merge .labels (dict "namespace" $.Release.Namespace "service" (printf "%s-nodes" (include "anser.fullname" $))) }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- $metadata := include "anser.metadata" (list . "alerts") | fromYaml }}
  {{- merge $metadata (dict "labels" .Values.prometheusRule.labels) | toYaml | nindent 2 }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
