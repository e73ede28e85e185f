{{- /*
Initializes the cluster, or joins the new nodes and cancels the decommission of listed ones. It never removes one.
Not a post-install hook, since `helm --wait` runs those once the pods are ready, and a node is ready once it has joined.
*/}}
{{- define "anser.joinPod" -}}
{{ include "anser.jobPod" (list . "join") }}
  containers:
    - name: join
      {{- include "anser.command" . | nindent 6 }}
      volumeMounts:
        - {name: operator, mountPath: /operator, readOnly: true}
      args:
        - cluster
        - reconcile
        - --profile=/operator/operator.toml
        - --only=add
        - --timeout={{ .Values.rebalanceTimeout }}
        {{- with .Values.partitions }}
        - --partitions={{ int . }}
        {{- end }}
        {{- include "anser.members" . | trim | nindent 8 }}
  volumes:
    {{- include "anser.secretVolume" (list . "operator") | nindent 4 }}
{{- end }}
{{- $pod := include "anser.joinPod" . }}
apiVersion: batch/v1
kind: Job
metadata:
  # A Job is immutable and runs once, so each revision gets its own. `helm template` always renders revision 1.
  name: {{ include "anser.fullname" . }}-join-{{ print .Release.Revision $pod | sha256sum | trunc 8 }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "anser.labels" (list . "join") | nindent 4 }}
spec:
  backoffLimit: 10
  # Status 5 means that the members changed meanwhile. A retry would cancel a later revision's decommission.
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: {operator: In, values: [5]}
  template:
    {{- $pod | nindent 4 }}
