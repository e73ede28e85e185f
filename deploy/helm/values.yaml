# Every value of the chart, with its default. The manual is deploy/docs/kubernetes.md.

image:
  # Required. No image is published: build deploy/image/Dockerfile and push it to your own registry.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
# Stores the certificates in Secrets and deletes the volumes of decommissioned nodes. Keep it within one minor version of Kubernetes.
kubectlImage: registry.k8s.io/kubectl:v1.34.3
# For example [{name: registry-login}].
imagePullSecrets: []

# Nodes per data centre. Change it with `helm upgrade`, never with `kubectl scale`.
nodes: 3
# Each data centre gets a StatefulSet. Empty means one data centre named dc1. An entry may override nodes, resources, nodeSelector,
# tolerations and affinity, and single keys of persistence:
#   east: {nodeSelector: {topology.kubernetes.io/region: us-east-1}}
#   west: {nodeSelector: {topology.kubernetes.io/region: us-west-2}, nodes: 5}
dataCenters: {}
# The partition count, fixed when the cluster is initialized. Default: that of `anser init`.
partitions: null

decommission:
  # Allows a removal that lowers a keyspace's replica count or empties a data centre. Set it for one upgrade only.
  fewerReplicas: false
  # Deletes the volume claims of decommissioned nodes. If false, delete them yourself before you raise the node count again.
  # A claim with a quarantined data directory is kept, and gets the label anser/quarantined.
  deleteVolumes: true
  # Whether the hooks may patch claims, to set that label. Without it, they refuse to drop a node whose claim needs the label.
  # null: in an upgrade that drops a node, and with `helm template`. true: also in a rollback to this revision. false: never.
  patchClaims: null
# How long a Job waits for the nodes and for rebalancing.
rebalanceTimeout: 24h

# Settings of deploy/node.toml, by section. A change restarts the nodes one at a time. For example:
#   limits: {memory: 1GiB}
#   log: {format: json}
#   redis: {multi: per_key}
settings: {}

# A node's memory target defaults to a quarter of the memory limit, which should be at least 512Mi. Below 2432Mi, also lower
# settings.limits.max_value, or the nodes warn that their largest values do not fit.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2560Mi}

readiness:
  # Whether a node is taken out of service while it reaches no local quorum: true, false, or auto for data centres of three or more nodes.
  requireQuorum: auto

# Kubernetes does not let an upgrade change these.
persistence:
  size: 20Gi
  # Default: the cluster's default class. Prefer one with volumeBindingMode WaitForFirstConsumer.
  storageClass: ""

zones:
  # The machine label over whose values the pods of a data centre are spread.
  topologyKey: topology.kubernetes.io/zone
  # DoNotSchedule enforces an even spread, and needs that label on the machines.
  whenUnsatisfiable: ScheduleAnyway
  # The pod label from which a node learns its zone. Kubernetes 1.35 and later copy this one from the machine.
  podLabel: topology.kubernetes.io/zone

nodeSelector: {}
tolerations: []
# Replaces the default, which prefers a separate machine for each node.
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# Applies to all pods. Set the three IDs to null where the platform assigns them.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 7400
  runAsGroup: 7400
  fsGroup: 7400
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
clusterDomain: cluster.local

certificates:
  # Validity of node, client and operator certificates.
  days: 365
  # When a CronJob renews them. Keep the interval well below the validity.
  renewalSchedule: "17 3 * * 0"
  # Application names. Each gets its own certificate and profile, in the Secret FULLNAME-client-NAME.
  clients: []
  # Takes the certificates from existing Secrets, such as those of cert-manager, instead of creating a CA. Choose before you install.
  external:
    enabled: false
    # The Secrets are named after each node, FULLNAME-operator, FULLNAME-client and FULLNAME-client-NAME, with this suffix.
    secretSuffix: -tls
    # When the CronJob copies renewed certificates. It replaces renewalSchedule.
    copySchedule: "17 * * * *"

redis:
  # Serves the Redis protocol over TLS, through the Service FULLNAME-redis.
  enabled: false
  # Also serves the HTTP API, on port 7480 of that Service, with the same certificate and passwords.
  httpApi: false
  # Also opens the Sentinel port, as port 26379 of that Service.
  sentinel: false
  # A kubernetes.io/tls Secret for the Service's host name. Default: each node's own certificate, which does not name the Service.
  tlsSecret: ""
  # A Secret whose key `passwords` is a file from `anser password add`. Without it, every client needs a certificate.
  passwordSecret: ""
  service:
    type: ClusterIP
    annotations: {}
    # How long a pod keeps serving after it has left the Service, before it stops or is decommissioned. It must cover the lag of
    # kube-proxy and of any load balancer. With 0, the chart neither waits nor labels pods.
    endpointDelaySeconds: 10

# These two need the Prometheus Operator. Set the labels that your Prometheus selects.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
prometheusRule:
  enabled: false
  labels: {}

backup:
  enabled: false
  # s3://BUCKET/PREFIX, or /backups/NAME for a directory on `claim`. A Deployment writes to it continuously.
  # If it is empty, a CronJob writes files to `claim`.
  repository: ""
  # An existing PersistentVolumeClaim. Required, except with a bucket. Files need space for `keep` + 1 backups.
  claim: ""
  # Runs with the operator's certificate, which a backup needs to save grants and revocations.
  asOperator: false
  # Further options of `anser backup`, such as [--keyspace, orders].
  extraArgs: []

  # With a repository:
  # How far back a restore can go, such as 14d. If it is empty, nothing is deleted.
  keepFor: ""
  # The public age keys for which the repository is encrypted.
  recipients: []
  # An existing Secret whose keys become environment variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT_URL.
  envSecret: ""
  # An existing ServiceAccount to which your cloud gives access to the bucket, instead of an access key.
  serviceAccount: ""
  # An existing ConfigMap whose ca.crt replaces the public CAs, for a private S3 server.
  caConfigMap: ""
  # With prometheusRule.enabled, alerts fire when the newest round, or the newest exact point, is this old.
  maxPointAge: 15m
  maxExactPointAge: 1h

  # Without a repository:
  schedule: "43 2 * * *"
  # After a successful backup, all but this many are deleted.
  keep: 7
  # A run is stopped after this time. Keep it below the schedule's interval.
  timeout: 23h
  # With prometheusRule.enabled, an alert fires when the last successful run ended this long ago.
  maxAge: 50h

# The pods of all Jobs, CronJobs and Deployments.
jobs:
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 512Mi}
  nodeSelector: {}
  tolerations: []
  # For example, to turn off a service mesh's sidecar.
  podAnnotations: {}
