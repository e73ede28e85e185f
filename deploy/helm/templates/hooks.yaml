{{- /*
The work that must precede a change of the StatefulSets. A failure stops the release with all pods untouched.
Installation has its own Job because a rollback reuses stored manifests, in which .Release.IsInstall is stale.
*/}}
{{- $fullname := include "anser.fullname" . }}
{{- $cleanup := "before-hook-creation,hook-succeeded" }}
{{- $hasIssuer := include "anser.hasIssuer" . }}
{{- /* The Secret from which the `issue` container takes the keys in use. */}}
{{- $keys := empty $hasIssuer | ternary "authority" "node-keys" }}
{{- $rules := list (include "anser.secretsRule" (list . (list $keys "node-keys" | uniq) (list "get" "create" "patch")) | fromYaml) }}
{{- /* Without `get` and `watch`, `kubectl delete` would not wait for the join Job's pod. */}}
{{- $rules = append $rules (dict "apiGroups" (list "batch") "resources" (list "jobs") "verbs" (list "get" "list" "watch" "delete")) }}
{{- $labelsClaims := and .Values.decommission.deleteVolumes (not (include "anser.isImageBefore060" .)) }}
{{- /* A tag that names no release may be an image of 0.5.0, whose command requires --endpoint-delay, and always labels the pods. */}}
{{- $namesRelease := regexMatch `^v?0\.[0-9]+\.` (.Values.image.tag | default .Chart.AppVersion) }}
{{- $labelsPods := or (include "anser.withdrawsPods" .) (and $labelsClaims (not $namesRelease)) }}
{{- $setsLabels := or $labelsClaims $labelsPods }}
{{- $claimVerbs := empty .Values.decommission.deleteVolumes | ternary (list "list") (list "list" "delete") }}
{{- /* Helm's own account needs every permission that it grants, so other upgrades go without this one. */}}
{{- $patchesClaims := .Values.decommission.patchClaims }}
{{- if not (kindIs "bool" $patchesClaims) }}
{{- $patchesClaims = include "anser.mayDropNode" . }}
{{- end }}
{{- if and $labelsClaims $patchesClaims }}
{{- $claimVerbs = append $claimVerbs "patch" }}
{{- end }}
{{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "persistentvolumeclaims") "verbs" $claimVerbs) }}
{{- if include "anser.hasRollout" . }}
{{- $rules = append $rules (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "verbs" (list "patch") "resourceNames" (include "anser.statefulSets" . | fromYamlArray)) }}
{{- end }}
{{- if $labelsPods }}
{{- /* The pods to withdraw are those that these values no longer name. */}}
{{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "pods") "verbs" (list "patch")) }}
{{- end }}
{{- $annotations := dict "helm.sh/hook" "pre-install,pre-upgrade,pre-rollback" "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" $cleanup }}
{{ include "anser.account" (dict "root" . "name" "hooks" "rules" $rules "annotations" $annotations) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "anser.metadata" (list . "install") | nindent 2 }}
  annotations:
    # It deletes nothing, so it can also recreate lost Secrets from the authority before an upgrade.
    helm.sh/hook: pre-install{{ if include "anser.lacksNodeKeys" . }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: {{ $cleanup }}
spec:
  backoffLimit: 1
  template:
    {{- include "anser.jobPod" (list . "install") | nindent 4 }}
      serviceAccountName: {{ $fullname }}-hooks
      initContainers:
        {{- include "anser.protectVolumes" . | nindent 8 }}
        {{- include "anser.issue" (list . true) | nindent 8 }}
      containers:
        {{- include "anser.store" . | nindent 8 }}
      volumes:
        {{- include "anser.issueVolumes" (list . (list $keys "node-certs")) | nindent 8 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "anser.metadata" (list . "upgrade") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: {{ $cleanup }}
spec:
  backoffLimit: 1
  template:
    {{- include "anser.jobPod" (list . "upgrade") | nindent 4 }}
      serviceAccountName: {{ $fullname }}-hooks
      # Each step starts only if the previous one succeeded. The keys go last: while the key of an unlisted
      # node exists, the next upgrade repeats every step.
      initContainers:
        # A missing Secret is an empty volume, in which the decommission step would find no node to remove.
        {{- include "anser.requireSecret" (list . "node-keys") | nindent 8 }}
        {{- if not $hasIssuer }}
        {{- include "anser.requireSecret" (list . "authority") | nindent 8 }}
        {{- end }}
        {{- if include "anser.hasRollout" . }}
        # For StatefulSets that Kubernetes has updated by itself so far.
        - name: prepare-rollout
          {{- include "anser.kubernetes" (list . "prepare") | nindent 10 }}
        {{- end }}
        # A running join Job could add a node whose key and volume are about to be deleted. Helm also creates
        # a deleted one again in a rollback, which cancels the decommission of a failed upgrade.
        - name: stop-joining
          {{- include "anser.kubectl" . | nindent 10 }}
          args:
            - delete
            - jobs
            - --selector=app.kubernetes.io/name=anser,app.kubernetes.io/instance={{ .Release.Name }},app.kubernetes.io/component=join
            - --cascade=foreground
            - --timeout=2m
        - name: decommission
          {{- include "anser.command" . | nindent 10 }}
          {{- if $labelsClaims }}
          # Not the flag, which an image of 0.5.0 would reject.
          env: [{name: ANSER_KEEP_QUARANTINED, value: "true"}]
          {{- end }}
          volumeMounts:
            - {name: operator, mountPath: /operator, readOnly: true}
            - {name: node-keys, mountPath: /node-keys, readOnly: true}
            {{- if $setsLabels }}
            - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            {{- end }}
          args:
            {{- if $setsLabels }}
            - kubernetes
            - decommission
            {{- if $labelsPods }}
            - --endpoint-delay={{ include "anser.endpointDelay" . | default 1 }}s
            {{- end }}
            {{- else }}
            - cluster
            - reconcile
            {{- end }}
            - --profile=/operator/operator.toml
            - --only=remove
            - --allow-remove
            # Other upgrades need no running cluster, so they can repair one that does not start.
            - --if-unlisted-keys=/node-keys
            - --timeout={{ .Values.rebalanceTimeout }}
            {{- if .Values.decommission.fewerReplicas }}
            - --fewer-replicas
            {{- end }}
            {{- include "anser.members" . | trim | nindent 12 }}
        {{- include "anser.issue" (list . true) | nindent 8 }}
            - --prune
        {{- if .Values.decommission.deleteVolumes }}
        # Not `whenScaled: Delete` on the StatefulSet, since `kubectl scale` would then destroy data.
        # Kubernetes keeps each claim until its pod has gone.
        - name: delete-volumes
          {{- include "anser.kubectl" . | nindent 10 }}
          args:
            - delete
            - persistentvolumeclaims
            - --selector=app.kubernetes.io/name=anser,app.kubernetes.io/instance={{ .Release.Name }},anser/dc,!anser/quarantined
            - --field-selector={{ include "anser.unlistedClaims" . }}
            - --wait=false
        {{- end }}
      containers:
        {{- include "anser.store" . | nindent 8 }}
      volumes:
        {{- include "anser.issueVolumes" (list . (list $keys "node-certs" "node-keys" "operator" | uniq)) | nindent 8 }}
