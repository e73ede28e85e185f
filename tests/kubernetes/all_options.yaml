# Turns on every option of the chart, except for the external issuer and the backup repository, which replace others.
image: {repository: registry.example/anser, tag: test, pullPolicy: Always}
imagePullSecrets: [{name: registry-login}]
nodes: 4
dataCenters:
  east: {}
  west:
    nodes: 5
    nodeSelector: {topology.kubernetes.io/region: west}
    tolerations: [{key: west, operator: Exists}]
    resources: {limits: {memory: 8Gi}}
    persistence: {size: 100Gi}
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}]
partitions: 256
decommission: {fewerReplicas: true, deleteVolumes: false}
rebalanceTimeout: 90m
settings:
  limits: {memory: 1GiB, max_inflight: 1000000}
  redis: {keyspaces: [default, locks], flush: true}
readiness: {requireQuorum: false}
persistence: {storageClass: fast}
zones: {whenUnsatisfiable: DoNotSchedule}
nodeSelector: {pool: storage}
tolerations: [{key: storage, operator: Exists}]
priorityClassName: storage
podAnnotations: {team: shop}
podLabels: {team: shop}
clusterDomain: example.internal
certificates: {days: 90, clients: [web, reports]}
redis:
  enabled: true
  httpApi: true
  sentinel: true
  tlsSecret: redis-tls
  passwordSecret: redis-passwords
  service: {type: LoadBalancer, annotations: {team: shop}, endpointDelaySeconds: 45}
serviceMonitor: {enabled: true, labels: {release: prometheus}}
prometheusRule: {enabled: true, labels: {release: prometheus}}
backup: {enabled: true, claim: backups, timeout: 90m, maxAge: 200h, asOperator: true, extraArgs: [--consistency, all]}
jobs:
  nodeSelector: {pool: jobs}
  tolerations: [{key: jobs, operator: Exists}]
  podAnnotations: {sidecar.istio.io/inject: "false"}
