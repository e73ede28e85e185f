# Six nodes in two data centres, with certificates, cluster initialization, and Prometheus alerts. From the repository root:
#
#   docker-compose -f deploy/compose/two_datacenters.yml up
#   docker-compose -f deploy/compose/two_datacenters.yml exec n1 anser put greeting hello
#
# With `--profile grafana` before `up`, the dashboards are at http://127.0.0.1:3000. Everything runs on one machine,
# so use this for evaluation, for tests, or as a template.

x-node: &node
  # Built by the `certificates` service alone: concurrent builds of one tag conflict.
  image: &image ${ANSER_IMAGE:-anser}
  pull_policy: never
  depends_on:
    certificates:
      condition: service_completed_successfully
    founding:
      condition: service_started
  restart: unless-stopped
  # A node answers in-flight requests and syncs its commit log within 10 s.
  stop_grace_period: 20s
  # The node's memory target defaults to a quarter of this limit.
  mem_limit: 512m
  healthcheck:
    test: ["CMD", "anser", "health"]
    interval: 10s
    timeout: 5s
    start_period: 60s
  read_only: true
  # Counts towards mem_limit.
  tmpfs: ["/tmp:size=128m,mode=1777"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  ANSER_CLUSTER_SEEDS: n1:7400,n2:7400,n3:7400,n4:7400,n5:7400,n6:7400

# The nodes that get certificates and form the cluster.
x-members: &members
  - --member=n1=n1:7400
  - --member=n2=n2:7400
  - --member=n3=n3:7400
  - --member=n4=n4:7400
  - --member=n5=n5:7400
  - --member=n6=n6:7400

services:
  # Creates the certificates before the nodes start, and renews them at each later `up`.
  certificates:
    image: *image
    build:
      context: ../..
      dockerfile: deploy/image/Dockerfile
      target: anser
    entrypoint:
      - anser
      - certs
      - cluster
      - --cluster=two-datacenters
      - --dir=/authority
      - --node-volumes=/nodes
      - --operator-volume=/operator
      - --owner=7400:7400
    command: *members
    # Root, to give the volumes to the nodes' user.
    user: "0:0"
    cap_drop: [ALL]
    cap_add: [CHOWN, DAC_OVERRIDE]
    network_mode: none
    # A member without a volume below is then an error.
    read_only: true
    # Masks the image's data volume, which is unused here and would be left behind by each `down`.
    tmpfs: [/var/lib/anser]
    volumes:
      - authority:/authority
      - operator:/operator
      - n1:/nodes/n1
      - n2:/nodes/n2
      - n3:/nodes/n3
      - n4:/nodes/n4
      - n5:/nodes/n5
      - n6:/nodes/n6

  # Initializes the cluster once every node responds. At a later `up`, joins the nodes that were added.
  founding:
    image: *image
    pull_policy: never
    entrypoint: [anser, cluster, reconcile, --profile=/operator/operator.toml, --only=add]
    command: *members
    depends_on:
      certificates:
        condition: service_completed_successfully
    restart: on-failure:3
    read_only: true
    cap_drop: [ALL]
    tmpfs: [/var/lib/anser]
    volumes: ["operator:/operator:ro"]

  n1:
    <<: *node
    environment: {<<: *environment, ANSER_NODE_NAME: n1, ANSER_NODE_DC: dc1, ANSER_NODE_ZONE: a, ANSER_LISTEN_ADVERTISE: "n1:7400"}
    volumes: ["n1:/var/lib/anser"]
  n2:
    <<: *node
    environment: {<<: *environment, ANSER_NODE_NAME: n2, ANSER_NODE_DC: dc1, ANSER_NODE_ZONE: b, ANSER_LISTEN_ADVERTISE: "n2:7400"}
    volumes: ["n2:/var/lib/anser"]
  n3:
    <<: *node
    environment: {<<: *environment, ANSER_NODE_NAME: n3, ANSER_NODE_DC: dc1, ANSER_NODE_ZONE: c, ANSER_LISTEN_ADVERTISE: "n3:7400"}
    volumes: ["n3:/var/lib/anser"]
  n4:
    <<: *node
    environment: {<<: *environment, ANSER_NODE_NAME: n4, ANSER_NODE_DC: dc2, ANSER_NODE_ZONE: a, ANSER_LISTEN_ADVERTISE: "n4:7400"}
    volumes: ["n4:/var/lib/anser"]
  n5:
    <<: *node
    environment: {<<: *environment, ANSER_NODE_NAME: n5, ANSER_NODE_DC: dc2, ANSER_NODE_ZONE: b, ANSER_LISTEN_ADVERTISE: "n5:7400"}
    volumes: ["n5:/var/lib/anser"]
  n6:
    <<: *node
    environment: {<<: *environment, ANSER_NODE_NAME: n6, ANSER_NODE_DC: dc2, ANSER_NODE_ZONE: c, ANSER_LISTEN_ADVERTISE: "n6:7400"}
    volumes: ["n6:/var/lib/anser"]

  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus]
    restart: unless-stopped
    mem_limit: 512m
    healthcheck:
      test: ["CMD", "promtool", "query", "instant", "http://127.0.0.1:9090", "1"]
      interval: 30s
      timeout: 5s
    # Prometheus has no authentication, so publish it on loopback only.
    ports: ["127.0.0.1:${PROMETHEUS_PORT:-9090}:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/anser-alerts.yml:/etc/prometheus/anser-alerts.yml:ro
      - prometheus:/prometheus

  grafana:
    image: ${GRAFANA_IMAGE:-grafana/grafana:12.0.2}
    profiles: [grafana]
    restart: unless-stopped
    mem_limit: 512m
    environment:
      # Anonymous read-only access, and no admin account with a default password.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana:/dashboards:ro

volumes:
  authority:
  operator:
  n1:
  n2:
  n3:
  n4:
  n5:
  n6:
  prometheus:
