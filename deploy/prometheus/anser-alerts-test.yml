# Checks that each alert fires exactly when it should. Run with `promtool test rules anser-alerts-test.yml`

rule_files: [anser-alerts.yml]
evaluation_interval: 1m

tests:
  - name: a healthy node raises no alert
    interval: 1m
    input_series:
      - {series: 'up{job="anser", instance="n1"}', values: '1x60'}
      - {series: 'anser_members{job="anser", instance="n1", dc="dc1", state="alive"}', values: '3x60'}
      - {series: 'anser_members{job="anser", instance="n1", dc="dc1", state="dead"}', values: '0x60'}
      - {series: 'anser_requests_total{job="anser", instance="n1", op="put", outcome="ok"}', values: '0+600x60'}
      - {series: 'anser_requests_total{job="anser", instance="n1", op="put", outcome="unknown"}', values: '0x60'}
      - {series: 'anser_actor_up{job="anser", instance="n1", actor="replica"}', values: '3x60'}
      - {series: 'anser_actors{job="anser", instance="n1", actor="replica"}', values: '3x60'}
    alert_rule_test:
      - {eval_time: 1h, alertname: AnserNodeNotScraped}
      - {eval_time: 1h, alertname: AnserTargetsAbsent}
      - {eval_time: 1h, alertname: AnserMemberNotAlive}
      - {eval_time: 1h, alertname: AnserRequestsFail}
      - {eval_time: 1h, alertname: AnserActorDown}

  - name: a lasting overload alerts, and a burst does not
    interval: 1m
    input_series:
      - {series: 'anser_wire_shed_total{job="anser", instance="n1"}', values: '0+600x20'}
      - {series: 'anser_wire_shed_total{job="anser", instance="n2"}', values: '0x5 9000x15'}
    alert_rule_test:
      - {eval_time: 4m, alertname: AnserNodeOverloaded}
      - eval_time: 11m
        alertname: AnserNodeOverloaded
        exp_alerts:
          - exp_labels: {severity: page, instance: n1}
            exp_annotations:
              summary: "n1 refuses 10 requests per second, because it lags behind its packets"
              what_to_do: "The node is short of CPU time. Reduce the load, give it more CPUs or request threads, or add nodes."

  - name: a job whose targets have all disappeared alerts
    interval: 1m
    input_series:
      - {series: 'up{job="anser", instance="n1"}', values: '1x5 stale'}
      - {series: 'up{job="other", instance="n1"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 8m, alertname: AnserTargetsAbsent}
      - eval_time: 15m
        alertname: AnserTargetsAbsent
        exp_alerts:
          - exp_labels: {severity: page, job: anser}
            exp_annotations:
              summary: "Prometheus has no target for any node, so no other alert can fire"
              what_to_do: "Check that the nodes exist, and that the scrape configuration or the ServiceMonitor finds them under the job name anser."

  - name: a dead member alerts
    interval: 1m
    input_series:
      - {series: 'anser_members{job="anser", instance="n1", dc="dc1", state="dead"}', values: '0x5 1x10'}
      - {series: 'anser_members{job="anser", instance="n2", dc="dc1", state="dead"}', values: '0x5 1x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: AnserMemberNotAlive}
      - eval_time: 10m
        alertname: AnserMemberNotAlive
        exp_alerts:
          - exp_labels: {severity: page, dc: dc1, state: dead}
            exp_annotations:
              summary: "1 members in dc1 are reported dead by at least one node"
              what_to_do: "Run `anser cluster status` to find them. If they are running, check the network between the nodes (two UDP ports each)."

  - name: a lasting partial cut alerts, and a brief one does not
    interval: 1m
    input_series:
      - {series: 'anser_unreachable_members{job="anser", instance="n1"}', values: '0x4 2x10'}
      - {series: 'anser_unreachable_members{job="anser", instance="n2"}', values: '0x6 1 1 0x6'}
    alert_rule_test:
      - {eval_time: 6m, alertname: AnserPartialCut}
      - eval_time: 8m
        alertname: AnserPartialCut
        exp_alerts:
          - exp_labels: {severity: page, job: anser, instance: n1}
            exp_annotations:
              summary: "n1 cannot connect to 2 members that are alive"
              what_to_do: "Run `anser cluster status` to find the pairs, and check the routes and firewalls between them. See deploy/docs/troubleshooting.md#partial-cuts."

  - name: an actor panic alerts
    interval: 1m
    input_series:
      - {series: 'anser_actor_restarts_total{job="anser", instance="n1", actor="replica", cause="panic"}', values: '0x5 1x10'}
    alert_rule_test:
      - {eval_time: 5m, alertname: AnserActorPanics}
      - eval_time: 10m
        alertname: AnserActorPanics
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, actor: replica}
            exp_annotations:
              summary: "actor replica on n1 restarted after a panic"
              what_to_do: "This is a bug. GET /api/v1/actors shows the panic message; save the log and report it."

  - name: an actor that is down alerts until it recovers
    interval: 1m
    input_series:
      - {series: 'anser_actors{job="anser", instance="n1", actor="replica"}', values: '3x90'}
      - {series: 'anser_actor_up{job="anser", instance="n1", actor="replica"}', values: '3x10 2x60 3x18'}
    alert_rule_test:
      - {eval_time: 10m, alertname: AnserActorDown}
      - eval_time: 70m
        alertname: AnserActorDown
        exp_alerts:
          - exp_labels: {severity: page, instance: n1, job: anser, actor: replica}
            exp_annotations:
              summary: "actor replica on n1 is down or stuck"
              what_to_do: "GET /ready and /api/v1/actors show the actor and the reason. Restart the node if it does not recover."
      - {eval_time: 75m, alertname: AnserActorDown}

  - name: a rebuild alerts only if it stalls
    interval: 1m
    input_series:
      - {series: 'anser_partitions{job="anser", instance="n1", state="joining"}', values: '0x15 256-4x40 92x60'}
      - {series: 'anser_partitions{job="anser", instance="n2", state="joining"}', values: '0x15 256x8 0x100'}
      - {series: 'anser_partitions{job="anser", instance="n3", state="joining"}', values: '0x120'}
    alert_rule_test:
      - {eval_time: 34m, alertname: AnserCopiesNotRefilled}
      - {eval_time: 50m, alertname: AnserCopiesNotRefilled}
      - eval_time: 85m
        alertname: AnserCopiesNotRefilled
        exp_alerts:
          - exp_labels: {severity: page, instance: n1, job: anser, state: joining}
            exp_annotations:
              summary: "the rebuild of 92 partitions on n1 is stalled"
              what_to_do: "this_node.waiting in GET /api/v1/cluster lists the members that it waits for. Start the nodes that are down. Members that lost the same partitions wait for each other; see deploy/docs/recovery.md."

  - name: low disk space alerts before writes are refused
    interval: 1m
    input_series:
      - {series: 'anser_disk_reserve_bytes{job="anser", instance="n1"}', values: '1073741824x60'}
      - {series: 'anser_disk_free_bytes{job="anser", instance="n1"}', values: '3221225472x20 1610612736x40'}
    alert_rule_test:
      - {eval_time: 20m, alertname: AnserDiskNearlyFull}
      - eval_time: 40m
        alertname: AnserDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: page, instance: n1, job: anser}
            exp_annotations:
              summary: "n1 has only 1.5GiB of disk space free"
              what_to_do: "Below anser_disk_reserve_bytes, the node serves only reads and deletes. Free some space; writes resume automatically. At 0 the disk may be read-only; check the kernel log."

  - name: a keyspace that stays full pages once for all its nodes
    interval: 1m
    input_series:
      - {series: 'anser_keyspace_full{job="anser", instance="n1", keyspace="logs", limit="quota"}', values: '0x5 1x2 0x10 1x20'}
      - {series: 'anser_keyspace_full{job="anser", instance="n2", keyspace="logs", limit="quota"}', values: '0x19 1x20'}
      - {series: 'anser_keyspace_full{job="anser", instance="n1", keyspace="logs", limit="margin"}', values: '0x40'}
    alert_rule_test:
      - {eval_time: 8m, alertname: AnserKeyspaceFull}
      - {eval_time: 18m, alertname: AnserKeyspaceFull}
      - eval_time: 30m
        alertname: AnserKeyspaceFull
        exp_alerts:
          - exp_labels: {severity: page, keyspace: logs, limit: quota}
            exp_annotations:
              summary: "keyspace logs has reached its quota on 2 of the nodes"
              what_to_do: "Delete keys. For a quota, you can also raise it with `anser keyspace alter --quota`. For the margin, you can also add disk space. See deploy/docs/quotas.md."

  - name: index memory that crowds out the block cache alerts
    interval: 1m
    input_series:
      - {series: 'anser_memory_target_bytes{job="anser", instance="n1"}', values: '1000x180'}
      - {series: 'anser_index_bytes{job="anser", instance="n1", shard="0"}', values: '60x60 90x120'}
      - {series: 'anser_index_bytes{job="anser", instance="n1", shard="1"}', values: '60x180'}
      - {series: 'anser_tree_bytes{job="anser", instance="n1", shard="0"}', values: '70x180'}
    alert_rule_test:
      - {eval_time: 100m, alertname: AnserManyKeysForMemory}
      - eval_time: 130m
        alertname: AnserManyKeysForMemory
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              summary: "indexes, Bloom filters and Merkle trees on n1 use 220B"
              what_to_do: "They grow with the number of keys and shrink the block cache. Raise [limits] memory, or reduce the node's share of the data."

  - name: hints for a member that stays down alert
    interval: 1m
    input_series:
      - {series: 'anser_hints_pending{job="anser", instance="n1", target="n4"}', values: '0x10 7x120'}
      - {series: 'anser_hints_pending{job="anser", instance="n1", target="n3"}', values: '7x10 0x120'}
    alert_rule_test:
      - {eval_time: 60m, alertname: AnserHintsNotDelivered}
      - eval_time: 80m
        alertname: AnserHintsNotDelivered
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, target: n4}
            exp_annotations:
              summary: "n1 has 7 undelivered hints for n4"
              what_to_do: "Start n4, or free disk space on it. Until the hints are delivered, keep the disk of n1: it may hold the only copy of some writes."

  - name: lasting clock skew alerts in either direction
    interval: 1m
    input_series:
      - {series: 'anser_clock_ahead_seconds{job="anser", instance="n1"}', values: '0x10 -3600x10'}
      - {series: 'anser_clock_ahead_seconds{job="anser", instance="n2"}', values: '0x20'}
    alert_rule_test:
      - {eval_time: 10m, alertname: AnserClockOff}
      - eval_time: 15m
        alertname: AnserClockOff
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, job: anser}
            exp_annotations:
              summary: "the clock of n1 is off by 1h 0m 0s"
              what_to_do: "Check that NTP is running. Meanwhile the node uses the majority's time. With only two members, each uses its own clock, and values with a TTL may expire early or late."

  - name: an expiring CA alerts once for all nodes, 90 days ahead
    interval: 1h
    input_series:
      - {series: 'anser_ca_expiry_seconds{job="anser", instance="n1"}', values: '7779600x10'}
      - {series: 'anser_ca_expiry_seconds{job="anser", instance="n2"}', values: '7779600x10'}
      - {series: 'anser_ca_expiry_seconds{job="anser", instance="n3"}', values: '315360000x10'}
    alert_rule_test:
      - {eval_time: 0h, alertname: AnserCaExpires}
      - eval_time: 2h
        alertname: AnserCaExpires
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser}
            exp_annotations:
              summary: "a CA that the nodes trust expires in 89d 23h 0m 0s"
              what_to_do: "Replace it on all nodes and clients, or finish doing so. See deploy/docs/security.md, \"CA rotation\"."

  - name: an expiring certificate alerts
    interval: 1h
    input_series:
      - {series: 'anser_certificate_expiry_seconds{job="anser", instance="n1"}', values: '864000x10'}
    alert_rule_test:
      - eval_time: 0h
        alertname: AnserCertificateExpires
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, job: anser}
            exp_annotations:
              summary: "the certificate of n1 expires in 10d 0h 0m 0s"
              what_to_do: "See deploy/docs/security.md, \"Renewal and expiry\"."

  - name: rebalancing alerts only if it stalls
    interval: 1m
    input_series:
      - {series: 'anser_ring_moves{job="anser", instance="n1"}', values: '0x10 300-10x30 0x20 40x40'}
    alert_rule_test:
      - {eval_time: 38m, alertname: AnserMovesStandStill}
      - eval_time: 95m
        alertname: AnserMovesStandStill
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser}
            exp_annotations:
              summary: "rebalancing is stalled with 40 replica moves remaining"
              what_to_do: "Check `anser cluster status`. Start the nodes that are down. Rebalancing needs a majority of the voters. If a whole site is down, follow deploy/docs/data-centres.md, \"Failover\". Otherwise remove permanently lost nodes with `anser cluster remove NODE --dead`, which loses any writes that only they have."

  - name: lasting replication lag alerts until it ends, and a short peak does not
    interval: 1m
    input_series:
      - {series: 'anser_replication_lag_seconds{job="anser", instance="n4", peer="n1"}', values: '0+60x20 0x10'}
      - {series: 'anser_replication_lag_seconds{job="anser", instance="n4", peer="n2"}', values: '0+60x8 20x22'}
    alert_rule_test:
      - {eval_time: 8m, alertname: AnserReplicationLag}
      - eval_time: 15m
        alertname: AnserReplicationLag
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n4, job: anser, peer: n1}
            exp_annotations:
              summary: "n4 is 15m 0s behind n1"
              what_to_do: "Reads at local levels may be stale there, and losing the peer's data centre may lose writes. See deploy/docs/monitoring.md, \"Replication lag\"."
      - {eval_time: 22m, alertname: AnserReplicationLag}

  - name: a data centre is unreachable only if no node of another one sees a live member
    interval: 1m
    input_series:
      - {series: 'anser_members{job="anser", instance="n1", dc="dc1", state="alive"}', values: '2x30'}
      - {series: 'anser_members{job="anser", instance="n1", dc="dc2", state="alive"}', values: '3x4 0x15 3x9'}
      - {series: 'anser_members{job="anser", instance="n2", dc="dc2", state="alive"}', values: '1x9 0x10 3x9'}
      - {series: 'anser_members{job="anser", instance="n4", dc="dc2", state="alive"}', values: '3x30'}
      - {series: 'anser_wan_lag_seconds{job="anser", instance="n1", local_dc="dc1", dc="dc2"}', values: '7x30'}
      - {series: 'anser_wan_lag_seconds{job="anser", instance="n2", local_dc="dc1", dc="dc2"}', values: '7x30'}
    alert_rule_test:
      - {eval_time: 9m, alertname: AnserDataCentreUnreachable}
      - eval_time: 12m
        alertname: AnserDataCentreUnreachable
        exp_alerts:
          - exp_labels: {severity: page, local_dc: dc1, dc: dc2}
            exp_annotations:
              summary: "dc1 reaches no member of dc2"
              what_to_do: "If the link is cut, both sides keep serving at local_quorum, and quorum may fail. Remove no nodes unless they are permanently lost. See deploy/docs/data-centres.md, \"Failover\"."
      - {eval_time: 22m, alertname: AnserDataCentreUnreachable}

  - name: lag alerts once per pair of data centres, and a short peak does not
    interval: 1m
    input_series:
      - {series: 'anser_wan_lag_seconds{job="anser", instance="n4", local_dc="dc2", dc="dc1"}', values: '0+60x20 0x10'}
      - {series: 'anser_wan_lag_seconds{job="anser", instance="n5", local_dc="dc2", dc="dc1"}', values: '0+50x20 0x10'}
      - {series: 'anser_wan_lag_seconds{job="anser", instance="n1", local_dc="dc1", dc="dc2"}', values: '1x7 200x3 1x20'}
    alert_rule_test:
      - {eval_time: 7m, alertname: AnserDataCentreLag}
      - eval_time: 10m
        alertname: AnserDataCentreLag
        exp_alerts:
          - exp_labels: {severity: ticket, local_dc: dc2, dc: dc1}
            exp_annotations:
              summary: "dc2 is 10m 0s behind dc1"
              what_to_do: "Losing dc1 now could lose that period's writes. Check that the link is up, and compare anser_wan_bytes_total with its bandwidth. See deploy/docs/data-centres.md, \"Slow links\"."
      - {eval_time: 22m, alertname: AnserDataCentreLag}

  - name: a backlog that keeps overflowing alerts, and a burst does not
    interval: 1m
    input_series:
      - {series: 'anser_replication_dropped_total{job="anser", instance="n1", dc="dc2"}', values: '0+600x20 12000x10'}
      - {series: 'anser_replication_dropped_total{job="anser", instance="n2", dc="dc2"}', values: '0+300x20 6000x10'}
      - {series: 'anser_replication_dropped_total{job="anser", instance="n4", dc="dc1"}', values: '0x12 90000x18'}
    alert_rule_test:
      - {eval_time: 14m, alertname: AnserBacklogDropped}
      - eval_time: 17m
        alertname: AnserBacklogDropped
        exp_alerts:
          - exp_labels: {severity: ticket, dc: dc2}
            exp_annotations:
              summary: "15 writes per second to dc2 are left to anti-entropy"
              what_to_do: "More is written than the link carries. Anti-entropy delivers the dropped writes once it has room. Add bandwidth, or replicate fewer keyspaces there. See deploy/docs/data-centres.md, \"Slow links\"."
      - {eval_time: 27m, alertname: AnserBacklogDropped}

  - name: a Redis client that is refused at the connection limit alerts for a while
    interval: 1m
    input_series:
      - {series: 'anser_redis_connections_rejected_total{job="anser", instance="n1"}', values: '0x5 3x30'}
    alert_rule_test:
      - {eval_time: 4m, alertname: AnserRedisConnectionLimit}
      - eval_time: 8m
        alertname: AnserRedisConnectionLimit
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser, instance: n1}
            exp_annotations:
              summary: "n1 has refused Redis clients at its limit, `[redis] max_connections`"
              what_to_do: "At the limit, the node refuses all new Redis clients. `CLIENT LIST` on an open connection shows the addresses of the others. Restart a client that leaks connections, set `[redis] idle_timeout`, or raise the limit."
      - {eval_time: 30m, alertname: AnserRedisConnectionLimit}

  - name: an HTTP client that is refused at the connection limit alerts for a while
    interval: 1m
    input_series:
      - {series: 'anser_api_connections_rejected_total{job="anser", instance="n1"}', values: '0x5 3x30'}
    alert_rule_test:
      - {eval_time: 4m, alertname: AnserHttpConnectionLimit}
      - eval_time: 8m
        alertname: AnserHttpConnectionLimit
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser, instance: n1}
            exp_annotations:
              summary: "n1 has refused HTTP clients at its limit, `[api] max_connections`"
              what_to_do: "At the limit, the node refuses all new clients of the HTTP API. Restart a client that leaks connections, or raise the limit."
      - {eval_time: 30m, alertname: AnserHttpConnectionLimit}

  - name: a refused command and a nearly full collection alert, and a probe does not
    interval: 1m
    input_series:
      - {series: 'anser_redis_refusals_total{job="anser", instance="n1", reason="limit"}', values: '0x5 1x30'}
      - {series: 'anser_redis_refusals_total{job="anser", instance="n1", reason="probe"}', values: '0+4x35'}
      - {series: 'anser_collection_warnings_total{job="anser", instance="n2"}', values: '0x5 1x30'}
    alert_rule_test:
      - eval_time: 7m
        alertname: AnserRedisCommandsRefused
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser, instance: n1, reason: limit}
            exp_annotations:
              summary: "n1 has refused Redis commands: limit"
              what_to_do: "An application may be failing silently. The node's log has the error, the client and the remedy."
      - {eval_time: 30m, alertname: AnserCollectionNearLimit}
      - eval_time: 7m
        alertname: AnserCollectionNearLimit
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser, instance: n2}
            exp_annotations:
              summary: "n2 has a collection above three quarters of its size limit"
              what_to_do: "The node's log names the key. Remove elements or split it, before additions are refused."
      - {eval_time: 30m, alertname: AnserRedisCommandsRefused}

  - name: a node that cannot be scraped alerts, and one failed scrape does not
    interval: 1m
    input_series:
      - {series: 'up{job="anser", instance="n1"}', values: '1x4 0x5 1x5'}
      - {series: 'up{job="anser", instance="n2"}', values: '1x6 0 1x8'}
    alert_rule_test:
      - {eval_time: 5m, alertname: AnserNodeNotScraped}
      - eval_time: 7m
        alertname: AnserNodeNotScraped
        exp_alerts:
          - exp_labels: {severity: page, instance: n1, job: anser}
            exp_annotations:
              summary: "n1 cannot be scraped"
              what_to_do: "Check the service and its log. With 3 replicas and quorums of 2, a second node failure stops reads and writes."
      - {eval_time: 12m, alertname: AnserNodeNotScraped}

  - name: failing requests alert, and rare failures do not
    interval: 1m
    input_series:
      - {series: 'anser_requests_total{job="anser", instance="n1", op="put", outcome="unknown"}', values: '0+60x20'}
      - {series: 'anser_requests_total{job="anser", instance="n2", op="put", outcome="refused"}', values: '0+3x20'}
    alert_rule_test:
      - {eval_time: 4m, alertname: AnserRequestsFail}
      - eval_time: 12m
        alertname: AnserRequestsFail
        exp_alerts:
          - exp_labels: {severity: page, instance: n1, op: put, outcome: unknown}
            exp_annotations:
              summary: "1 put requests per second end as unknown on n1"
              what_to_do: "refused: not applied, because the node is overloaded or low on disk space, or too few replicas are up. unknown: replicas are timing out."

  - name: partitions that do not start alert, and a slow start does not
    interval: 1m
    input_series:
      - {series: 'anser_partitions{job="anser", instance="n1", state="starting"}', values: '256x20'}
      - {series: 'anser_partitions{job="anser", instance="n2", state="starting"}', values: '0x5 256x8 0x5'}
    alert_rule_test:
      - {eval_time: 9m, alertname: AnserPartitionsDoNotServe}
      - eval_time: 12m
        alertname: AnserPartitionsDoNotServe
        exp_alerts:
          - exp_labels: {severity: page, instance: n1, job: anser, state: starting}
            exp_annotations:
              summary: "256 partitions on n1 are not serving"
              what_to_do: "GET /ready gives the reason. A disk error stops the store until the node is restarted; check its log."

  - name: slow commits alert above one in a hundred
    interval: 1m
    input_series:
      - {series: 'anser_commit_seconds_bucket{job="anser", instance="n1", le="0.1"}', values: '0+980x20'}
      - {series: 'anser_commit_seconds_bucket{job="anser", instance="n1", le="0.5"}', values: '0+1000x20'}
      - {series: 'anser_commit_seconds_bucket{job="anser", instance="n1", le="+Inf"}', values: '0+1000x20'}
      - {series: 'anser_commit_seconds_bucket{job="anser", instance="n2", le="0.1"}', values: '0+995x20'}
      - {series: 'anser_commit_seconds_bucket{job="anser", instance="n2", le="0.5"}', values: '0+1000x20'}
      - {series: 'anser_commit_seconds_bucket{job="anser", instance="n2", le="+Inf"}', values: '0+1000x20'}
    alert_rule_test:
      - {eval_time: 9m, alertname: AnserCommitsSlow}
      - eval_time: 15m
        alertname: AnserCommitsSlow
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              summary: "p99 commit latency on n1 is 300ms"
              what_to_do: "Every write waits for the commit log's fsync. Check the disk's health and whether other programs are loading it."

  - name: slow requests alert above one in a hundred
    interval: 1m
    input_series:
      - {series: 'anser_request_seconds_bucket{job="anser", instance="n1", op="get", le="0.5"}', values: '0+980x20'}
      - {series: 'anser_request_seconds_bucket{job="anser", instance="n1", op="get", le="1"}', values: '0+1000x20'}
      - {series: 'anser_request_seconds_bucket{job="anser", instance="n1", op="get", le="+Inf"}', values: '0+1000x20'}
      - {series: 'anser_request_seconds_bucket{job="anser", instance="n2", op="get", le="0.5"}', values: '0+995x20'}
      - {series: 'anser_request_seconds_bucket{job="anser", instance="n2", op="get", le="1"}', values: '0+1000x20'}
      - {series: 'anser_request_seconds_bucket{job="anser", instance="n2", op="get", le="+Inf"}', values: '0+1000x20'}
    alert_rule_test:
      - {eval_time: 9m, alertname: AnserRequestsSlow}
      - eval_time: 15m
        alertname: AnserRequestsSlow
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, op: get}
            exp_annotations:
              summary: "p99 get latency on n1 is 750ms"
              what_to_do: "Check commit latency (AnserCommitsSlow) and mailbox depth (anser_actor_mailbox_depth)."

  - name: an actor that often holds its thread alerts
    interval: 1m
    input_series:
      - {series: 'anser_actor_drain_seconds_bucket{job="anser", instance="n1", actor="replica", le="0.1"}', values: '0+980x20'}
      - {series: 'anser_actor_drain_seconds_bucket{job="anser", instance="n1", actor="replica", le="0.5"}', values: '0+1000x20'}
      - {series: 'anser_actor_drain_seconds_bucket{job="anser", instance="n1", actor="replica", le="+Inf"}', values: '0+1000x20'}
      - {series: 'anser_actor_drain_seconds_bucket{job="anser", instance="n2", actor="replica", le="0.1"}', values: '0+995x20'}
      - {series: 'anser_actor_drain_seconds_bucket{job="anser", instance="n2", actor="replica", le="0.5"}', values: '0+1000x20'}
      - {series: 'anser_actor_drain_seconds_bucket{job="anser", instance="n2", actor="replica", le="+Inf"}', values: '0+1000x20'}
    alert_rule_test:
      - {eval_time: 9m, alertname: AnserActorHoldsItsThread}
      - eval_time: 15m
        alertname: AnserActorHoldsItsThread
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, actor: replica}
            exp_annotations:
              summary: "actor replica on n1 runs for 300ms without yielding (p99)"
              what_to_do: "Actors never block on a disk or a peer. Check for CPU contention; if there is none, report a bug."

  - name: SSTables alert per shard, and not by their sum
    interval: 1m
    input_series:
      - {series: 'anser_sstables{job="anser", instance="n1", shard="0"}', values: '400x70'}
      - {series: 'anser_sstables{job="anser", instance="n2", shard="0"}', values: '200x70'}
      - {series: 'anser_sstables{job="anser", instance="n2", shard="1"}', values: '200x70'}
    alert_rule_test:
      - {eval_time: 55m, alertname: AnserManyTables}
      - eval_time: 65m
        alertname: AnserManyTables
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              summary: "a shard on n1 has 400 SSTables"
              what_to_do: "Compaction is not keeping up with writes (anser_compaction_bytes_total). The disk is too slow or too full, or the cluster needs more nodes."

  - name: frequent rejected connections alert, and rare ones do not
    interval: 1m
    input_series:
      - {series: 'anser_wire_rejected_total{job="anser", instance="n1", reason="bad certificate"}', values: '0+60x30'}
      - {series: 'anser_wire_rejected_total{job="anser", instance="n2", reason="bad certificate"}', values: '0+1x30'}
    alert_rule_test:
      - {eval_time: 14m, alertname: AnserConnectionsRefused}
      - eval_time: 25m
        alertname: AnserConnectionsRefused
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, reason: bad certificate}
            exp_annotations:
              summary: "n1 is rejecting connections: bad certificate"
              what_to_do: "The node's log lists the addresses. A client or node has a wrong or expired certificate."

  - name: a reused request ID alerts for an hour
    interval: 1m
    input_series:
      - {series: 'anser_body_clashes_total{job="anser", instance="n1"}', values: '0x5 1x70'}
    alert_rule_test:
      - {eval_time: 5m, alertname: AnserClientBug}
      - eval_time: 10m
        alertname: AnserClientBug
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, job: anser}
            exp_annotations:
              summary: "n1 received one request ID with two different values"
              what_to_do: "A client is reusing request IDs. Find it and stop it."
      - {eval_time: 70m, alertname: AnserClientBug}

  - name: under-replication alerts only if healing does not end it
    interval: 1m
    input_series:
      - {series: 'anser_partition_health{job="anser", instance="n1", state="under_replicated"}', values: '48x80 0x10 16x130'}
      - {series: 'anser_partition_health{job="anser", instance="n1", state="replicated"}', values: '16x220'}
    alert_rule_test:
      - {eval_time: 80m, alertname: AnserPartitionsUnderReplicated}
      - {eval_time: 200m, alertname: AnserPartitionsUnderReplicated}
      - eval_time: 215m
        alertname: AnserPartitionsUnderReplicated
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser}
            exp_annotations:
              summary: "16 partitions have had fewer live replicas than planned for two hours"
              what_to_do: "Run `anser cluster status`, which lists the partitions by live replicas and anything that blocks their healing. See deploy/docs/recovery.md."

  - name: partitions without a quorum alert once for all nodes
    interval: 1m
    input_series:
      - {series: 'anser_partition_health{job="anser", instance="n1", state="no_quorum"}', values: '0x5 32x10 0x5'}
      - {series: 'anser_partition_health{job="anser", instance="n2", state="no_quorum"}', values: '0x5 32x10 0x5'}
      - {series: 'anser_partition_health{job="anser", instance="n1", state="under_replicated"}', values: '32x20'}
    alert_rule_test:
      - {eval_time: 7m, alertname: AnserPartitionsWithoutQuorum}
      - {eval_time: 20m, alertname: AnserPartitionsWithoutQuorum}
      - eval_time: 10m
        alertname: AnserPartitionsWithoutQuorum
        exp_alerts:
          - exp_labels: {severity: page, state: no_quorum}
            exp_annotations:
              summary: "32 partitions are in the state no_quorum, as seen by at least one node"
              what_to_do: "At most half of their replicas are live, or none if they are offline. Start the nodes that `anser cluster status` shows as dead, and stop no other node."

  - name: a guard that holds healing back alerts, and a wait for another replacement does not
    interval: 1m
    input_series:
      - {series: 'anser_healing_blocked_members{job="anser", instance="n1", guard="disk_space"}', values: '0x5 1x20'}
      - {series: 'anser_healing_blocked_members{job="anser", instance="n1", guard="other_replacements"}', values: '1x25'}
    alert_rule_test:
      - {eval_time: 15m, alertname: AnserHealingBlocked}
      - eval_time: 20m
        alertname: AnserHealingBlocked
        exp_alerts:
          - exp_labels: {severity: page, guard: disk_space}
            exp_annotations:
              summary: "the guard disk_space keeps 1 dead members from being replaced"
              what_to_do: "Their replicas are not re-replicated. The `blocked:` line of `anser cluster status` has the remedy. See deploy/docs/recovery.md."

  - name: a held removal alerts once, however many nodes report it, until the members are gone
    interval: 1m
    input_series:
      - {series: 'anser_removal_blocked_members{job="anser", instance="n1"}', values: '0x5 2x20 0x5'}
      - {series: 'anser_removal_blocked_members{job="anser", instance="n2"}', values: '0x5 2x20 0x5'}
    alert_rule_test:
      - {eval_time: 15m, alertname: AnserRemovalBlocked}
      - eval_time: 20m
        alertname: AnserRemovalBlocked
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: "2 silent members are not removed, because they may have the last copy of acknowledged writes"
              what_to_do: "Tombstone GC is paused meanwhile. `anser cluster status` names them. Reconnect or start them. If one will never return, run `anser cluster remove NODE --dead`, which gives its writes up. See deploy/docs/recovery.md."
      - {eval_time: 30m, alertname: AnserRemovalBlocked}

  - name: corruption alerts for an hour after its repair
    interval: 1m
    input_series:
      - {series: 'anser_holes_found_total{job="anser", instance="n1"}', values: '0x5 1x70'}
      - {series: 'anser_holes{job="anser", instance="n1"}', values: '0x75'}
    alert_rule_test:
      - {eval_time: 5m, alertname: AnserCorruptionFound}
      - {eval_time: 70m, alertname: AnserCorruptionFound}
      - eval_time: 10m
        alertname: AnserCorruptionFound
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, job: anser}
            exp_annotations:
              summary: "n1 has found corrupt data on its disk"
              what_to_do: "The node repairs the damaged keys from other replicas; `anser cluster status` shows the progress. Check the disk's health, and replace it if this recurs."

  - name: a hole alerts while it is open, even if it was found before the first scrape
    interval: 1m
    input_series:
      - {series: 'anser_holes_found_total{job="anser", instance="n1"}', values: '1x20'}
      - {series: 'anser_holes{job="anser", instance="n1"}', values: '1x10 0x10'}
    alert_rule_test:
      - {eval_time: 15m, alertname: AnserCorruptionFound}
      - eval_time: 5m
        alertname: AnserCorruptionFound
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, job: anser}
            exp_annotations:
              summary: "n1 has found corrupt data on its disk"
              what_to_do: "The node repairs the damaged keys from other replicas; `anser cluster status` shows the progress. Check the disk's health, and replace it if this recurs."

  - name: a damaged file alerts for an hour, also if each of two starts finds one before the first scrape
    interval: 1m
    input_series:
      - {series: 'anser_damaged_files_total{job="anser", instance="n1", kind="identity"}', values: '1x170'}
      - {series: 'anser_damaged_files_total{job="anser", instance="n1", kind="volume"}', values: '0x75 1x73 0x20'}
      - {series: 'process_start_time_seconds{job="anser", instance="n1"}', values: '0x149 9000x20'}
    alert_rule_test:
      - {eval_time: 70m, alertname: AnserFileDamaged}
      - {eval_time: 145m, alertname: AnserFileDamaged}
      - eval_time: 5m
        alertname: AnserFileDamaged
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, job: anser, kind: identity}
            exp_annotations:
              summary: "n1 has found a corrupt or missing file of kind identity"
              what_to_do: "The node's log names the file, and says what the damage has cost. Check the disk's health, and replace it if this recurs."
      - eval_time: 80m
        alertname: AnserFileDamaged
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, job: anser, kind: volume}
            exp_annotations:
              summary: "n1 has found a corrupt or missing file of kind volume"
              what_to_do: "The node's log names the file, and says what the damage has cost. Check the disk's health, and replace it if this recurs."
      - eval_time: 155m
        alertname: AnserFileDamaged
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, job: anser, kind: identity}
            exp_annotations:
              summary: "n1 has found a corrupt or missing file of kind identity"
              what_to_do: "The node's log names the file, and says what the damage has cost. Check the disk's health, and replace it if this recurs."

  - name: a quarantined directory is named while it blocks the rebuild
    interval: 1m
    input_series:
      - {series: 'anser_quarantine_blocks_rebuild{job="anser", instance="n1", directories="/data.aside-1"}', values: '0x5 1x5 0x5'}
    alert_rule_test:
      - {eval_time: 5m, alertname: AnserQuarantineBlocksRebuild}
      - {eval_time: 15m, alertname: AnserQuarantineBlocksRebuild}
      - eval_time: 10m
        alertname: AnserQuarantineBlocksRebuild
        exp_alerts:
          - exp_labels: {severity: page, instance: n1, job: anser, directories: /data.aside-1}
            exp_annotations:
              summary: "n1 lacks disk space for its rebuild beside the quarantined /data.aside-1"
              what_to_do: "Add disk space, or save the data of each directory to another disk with `anser store salvage` and then delete the directory. See deploy/docs/salvage.md."

  - name: a damaged volume alerts for an hour
    interval: 1m
    input_series:
      - {series: 'anser_damaged_volumes_total{job="anser", instance="n1"}', values: '0x6 1x68'}
    alert_rule_test:
      - {eval_time: 5m, alertname: AnserVolumeDamaged}
      - {eval_time: 70m, alertname: AnserVolumeDamaged}
      - eval_time: 10m
        alertname: AnserVolumeDamaged
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, job: anser}
            exp_annotations:
              summary: "n1 has found a damaged volume on its disk"
              what_to_do: "Anser restores it from parity if it can, and otherwise from other replicas. Check the disk's health, and replace it if this recurs."

  - name: holes that keep waiting for sources alert
    interval: 1m
    input_series:
      - {series: 'anser_holes_stuck_partitions{job="anser", instance="n1"}', values: '2x20'}
      - {series: 'anser_holes_stuck_partitions{job="anser", instance="n2"}', values: '0x7 1x2 0x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: AnserHolesWaitForSources}
      - eval_time: 10m
        alertname: AnserHolesWaitForSources
        exp_alerts:
          - exp_labels: {severity: page, instance: n1, job: anser}
            exp_annotations:
              summary: "2 partitions on n1 have corrupt key ranges that lack enough intact sources"
              what_to_do: "Start the nodes that are down. If the other replicas are damaged too, see `anser cluster accept-loss`."

  - name: damaged keys are named while they wait, but not while they are filled
    interval: 1m
    input_series:
      - {series: 'anser_hole_keys{job="anser", instance="n1", keyspace="bank", cause="table", state="waits_for_nodes", sources="down: n2"}', values: '7x5 stale'}
      - {series: 'anser_hole_ranges{job="anser", instance="n1", keyspace="bank", cause="table", state="waits_for_nodes", sources="down: n2"}', values: '0x5 stale'}
      - {series: 'anser_hole_keys{job="anser", instance="n3", keyspace="solo", cause="read_error", state="waits_for_accept_loss"}', values: '0x5 stale'}
      - {series: 'anser_hole_ranges{job="anser", instance="n3", keyspace="solo", cause="read_error", state="waits_for_accept_loss"}', values: '1x5 stale'}
      - {series: 'anser_hole_keys{job="anser", instance="n4", keyspace="bank", cause="log_record", state="filling"}', values: '3x5 stale'}
      - {series: 'anser_hole_ranges{job="anser", instance="n4", keyspace="bank", cause="log_record", state="filling"}', values: '0x5 stale'}
      - {series: 'anser_hole_keys{job="anser", instance="n5"}', values: '0x5 stale'}
      - {series: 'anser_hole_ranges{job="anser", instance="n5"}', values: '0x5 stale'}
    alert_rule_test:
      - {eval_time: 1m, alertname: AnserDamagedKeysWait}
      - {eval_time: 8m, alertname: AnserDamagedKeysWait}
      - eval_time: 4m
        alertname: AnserDamagedKeysWait
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, job: anser, keyspace: bank, cause: table, state: waits_for_nodes, sources: "down: n2"}
            exp_annotations:
              summary: "n1 refuses up to 7 known keys of keyspace bank (table): waits_for_nodes (down: n2)"
              what_to_do: "For waits_for_nodes, start the nodes that are down. For waits_for_space, free disk space. For waits_for_accept_loss, see `anser cluster accept-loss` and deploy/docs/recovery.md."
          - exp_labels: {severity: ticket, instance: n3, job: anser, keyspace: solo, cause: read_error, state: waits_for_accept_loss}
            exp_annotations:
              summary: "n3 refuses key ranges of keyspace solo (read_error): waits_for_accept_loss"
              what_to_do: "For waits_for_nodes, start the nodes that are down. For waits_for_space, free disk space. For waits_for_accept_loss, see `anser cluster accept-loss` and deploy/docs/recovery.md."

  - name: a quarantined directory is named until it is deleted
    interval: 1m
    input_series:
      - {series: 'anser_quarantined_directories{job="anser", instance="n1", directories="/data.aside-1"}', values: '1x5 stale'}
      - {series: 'anser_quarantined_directories{job="anser", instance="n2"}', values: '0x10'}
    alert_rule_test:
      - {eval_time: 8m, alertname: AnserDirectoryQuarantined}
      - eval_time: 4m
        alertname: AnserDirectoryQuarantined
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, job: anser, directories: /data.aside-1}
            exp_annotations:
              summary: "n1 has quarantined /data.aside-1"
              what_to_do: "Delete each directory once the node is rebuilt. If it may have the only copy of some data, run `anser store salvage` first. See deploy/docs/salvage.md."

  - name: a scrub that is more than a day late alerts
    interval: 1m
    input_series:
      - {series: 'anser_scrub_late_seconds{job="anser", instance="n1"}', values: '86100+60x10 0x5'}
      - {series: 'anser_scrub_late_seconds{job="anser", instance="n2"}', values: '0x15'}
    alert_rule_test:
      - {eval_time: 5m, alertname: AnserScrubOverdue}
      - {eval_time: 15m, alertname: AnserScrubOverdue}
      - eval_time: 10m
        alertname: AnserScrubOverdue
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, job: anser}
            exp_annotations:
              summary: "the next scrub on n1 is 1d 0h 5m 0s late"
              what_to_do: "Corruption may go unnoticed. The tables that were scrubbed last are damaged, or the disk is too slow or read-only. Check the node's log."

  - name: a request for a lost page alerts for an hour
    interval: 1m
    input_series:
      - {series: 'anser_collection_lost_page_reads_total{job="anser", instance="n1"}', values: '0x5 1x70'}
    alert_rule_test:
      - {eval_time: 5m, alertname: AnserPagesLost}
      - {eval_time: 70m, alertname: AnserPagesLost}
      - eval_time: 10m
        alertname: AnserPagesLost
        exp_alerts:
          - exp_labels: {severity: page, instance: n1, job: anser}
            exp_annotations:
              summary: "a request at n1 needed a lost page of a large collection"
              what_to_do: "`anser cluster status` names the keyspace. Delete the key that fails, or restore it from a backup."

  - name: a tombstone GC that is paused for more than a day alerts with its cause
    interval: 1m
    input_series:
      - {series: 'anser_tombstone_gc_paused_seconds{job="anser", instance="n1", cause="member_down"}', values: '86100+60x10 0x5'}
      - {series: 'anser_tombstone_gc_paused_seconds{job="anser", instance="n1", cause="slow_link"}', values: '0x15'}
    alert_rule_test:
      - {eval_time: 5m, alertname: AnserTombstoneGcPaused}
      - {eval_time: 15m, alertname: AnserTombstoneGcPaused}
      - eval_time: 10m
        alertname: AnserTombstoneGcPaused
        exp_alerts:
          - exp_labels: {severity: ticket, cause: member_down}
            exp_annotations:
              summary: "tombstone GC has been paused for 1d 0h 5m 0s: member_down"
              what_to_do: "Tombstones accumulate. `anser cluster status` names the members that GC waits for. Start them, or remove those that will never return, which loses any writes that only they have."

  - name: a loss pages until it is healed, also beside a node of 0.5.0, and the next loss pages again
    interval: 1m
    input_series:
      - {series: 'anser_members{job="anser", instance="n1", dc="dc1", state="dead"}', values: '1x20 2x10'}
      - {series: 'anser_vacated_members{job="anser", instance="n1", dc="dc1", state="dead"}', values: '0x10 1x20'}
      - {series: 'anser_members{job="anser", instance="old", dc="dc1", state="dead"}', values: '1x20 2x10'}
    alert_rule_test:
      - eval_time: 5m
        alertname: AnserMemberNotAlive
        exp_alerts:
          - exp_labels: {severity: page, dc: dc1, state: dead}
            exp_annotations:
              summary: "1 members in dc1 are reported dead by at least one node"
              what_to_do: "Run `anser cluster status` to find them. If they are running, check the network between the nodes (two UDP ports each)."
      - {eval_time: 11m, alertname: AnserMemberNotAlive}
      - eval_time: 25m
        alertname: AnserMemberNotAlive
        exp_alerts:
          - exp_labels: {severity: page, dc: dc1, state: dead}
            exp_annotations:
              summary: "1 members in dc1 are reported dead by at least one node"
              what_to_do: "Run `anser cluster status` to find them. If they are running, check the network between the nodes (two UDP ports each)."

  - name: a data centre that was drained may be switched off
    interval: 1m
    input_series:
      - {series: 'anser_members{job="anser", instance="n1", dc="dc2", state="alive"}', values: '0x10'}
      - {series: 'anser_members{job="anser", instance="n1", dc="dc2", state="dead"}', values: '3x10'}
      - {series: 'anser_vacated_members{job="anser", instance="n1", dc="dc2", state="alive"}', values: '0x10'}
      - {series: 'anser_vacated_members{job="anser", instance="n1", dc="dc2", state="dead"}', values: '2x5 3x4'}
      - {series: 'anser_wan_lag_seconds{job="anser", instance="n1", local_dc="dc1", dc="dc2"}', values: '0x10'}
    alert_rule_test:
      - eval_time: 4m
        alertname: AnserDataCentreUnreachable
        exp_alerts:
          - exp_labels: {severity: page, local_dc: dc1, dc: dc2}
            exp_annotations:
              summary: "dc1 reaches no member of dc2"
              what_to_do: "If the link is cut, both sides keep serving at local_quorum, and quorum may fail. Remove no nodes unless they are permanently lost. See deploy/docs/data-centres.md, \"Failover\"."
      - {eval_time: 9m, alertname: AnserDataCentreUnreachable}
      - {eval_time: 9m, alertname: AnserMemberNotAlive}

  - name: a removed node alerts if it is left running
    interval: 1m
    input_series:
      - {series: 'anser_removed{job="anser", instance="n1"}', values: '0x70 1x70'}
    alert_rule_test:
      - {eval_time: 100m, alertname: AnserRemovedNodeRuns}
      - eval_time: 135m
        alertname: AnserRemovedNodeRuns
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser, instance: n1}
            exp_annotations:
              summary: "n1 was removed from the cluster, but still runs"
              what_to_do: "It serves nothing. Stop it, and take it off the scrape targets. If it may have the only copy of a write, see deploy/docs/salvage.md first."

  - name: bursts of failures do not alert after their end
    interval: 1m
    input_series:
      - {series: 'anser_requests_total{job="anser", instance="n1", op="put", outcome="unknown"}', values: '0x5 5000 9000x20'}
      - {series: 'anser_wire_rejected_total{job="anser", instance="n1", reason="oneself"}', values: '0x5 5000 9000x20'}
    alert_rule_test:
      - {eval_time: 11m, alertname: AnserRequestsFail}
      - {eval_time: 21m, alertname: AnserConnectionsRefused}

  - name: maintenance holds back the alerts on healing until it ends, but not the page for a dead member
    interval: 1m
    input_series:
      - {series: 'anser_maintenance_end_timestamp_seconds{job="anser", instance="n1"}', values: '10800x200'}
      - {series: 'anser_members{job="anser", instance="n1", dc="dc1", state="dead"}', values: '1x200'}
      - {series: 'anser_partition_health{job="anser", instance="n1", state="under_replicated"}', values: '16x200'}
      - {series: 'anser_healing_blocked_members{job="anser", instance="n1", guard="disk_space"}', values: '1x200'}
      - {series: 'anser_removal_blocked_members{job="anser", instance="n1"}', values: '1x200'}
    alert_rule_test:
      - {eval_time: 170m, alertname: AnserPartitionsUnderReplicated}
      - {eval_time: 170m, alertname: AnserHealingBlocked}
      - {eval_time: 170m, alertname: AnserRemovalBlocked}
      - eval_time: 170m
        alertname: AnserMemberNotAlive
        exp_alerts:
          - exp_labels: {severity: page, dc: dc1, state: dead}
            exp_annotations:
              summary: "1 members in dc1 are reported dead by at least one node"
              what_to_do: "Run `anser cluster status` to find them. If they are running, check the network between the nodes (two UDP ports each)."
      - eval_time: 195m
        alertname: AnserHealingBlocked
        exp_alerts:
          - exp_labels: {severity: page, guard: disk_space}
            exp_annotations:
              summary: "the guard disk_space keeps 1 dead members from being replaced"
              what_to_do: "Their replicas are not re-replicated. The `blocked:` line of `anser cluster status` has the remedy. See deploy/docs/recovery.md."

  - name: a needless voting majority alerts once, unless the votes return soon
    interval: 1m
    input_series:
      - {series: 'anser_voting_majority_needless{job="anser", instance="n1", dc="dc1"}', values: '1x20 0x10 1x40'}
      - {series: 'anser_voting_majority_needless{job="anser", instance="n2", dc="dc1"}', values: '1x20 0x10 1x40'}
    alert_rule_test:
      - {eval_time: 20m, alertname: AnserVotingMajorityInOneDataCentre}
      - {eval_time: 50m, alertname: AnserVotingMajorityInOneDataCentre}
      - eval_time: 70m
        alertname: AnserVotingMajorityInOneDataCentre
        exp_alerts:
          - exp_labels: {severity: ticket, dc: dc1}
            exp_annotations:
              summary: "dc1 holds the voting majority, although the votes could be spread"
              what_to_do: "Losing that data centre would block healing and every other change of the cluster. Start the members that are down, and the votes return by themselves. See deploy/docs/data-centres.md, \"Votes\"."

  - name: a shard of 100 GiB may have thousands of SSTables
    interval: 1m
    input_series:
      - {series: 'anser_sstables{job="anser", instance="n1", shard="0"}', values: '6400x70 20000x70'}
      - {series: 'anser_table_bytes{job="anser", instance="n1", shard="0"}', values: '107374182400x141'}
    alert_rule_test:
      - {eval_time: 70m, alertname: AnserManyTables}
      - eval_time: 140m
        alertname: AnserManyTables
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              summary: "a shard on n1 has 20000 SSTables"
              what_to_do: "Compaction is not keeping up with writes (anser_compaction_bytes_total). The disk is too slow or too full, or the cluster needs more nodes."

  - name: a large disk that is 99 % full alerts, but does not page while nothing is written
    interval: 1m
    input_series:
      - {series: 'anser_disk_size_bytes{job="anser", instance="n1"}', values: '107374182400x120'}
      - {series: 'anser_disk_reserve_bytes{job="anser", instance="n1"}', values: '268435456x120'}
      - {series: 'anser_disk_free_bytes{job="anser", instance="n1"}', values: '21474836480x30 1073741824x90'}
    alert_rule_test:
      - {eval_time: 30m, alertname: AnserDiskFilling}
      - eval_time: 50m
        alertname: AnserDiskFilling
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser, instance: n1}
            exp_annotations:
              summary: "the disk of n1 is only 1 % free"
              what_to_do: "Enlarge the disk, add a node or delete data. Compaction and the healing of a lost node need free space too. See deploy/docs/sizing.md."
      - {eval_time: 110m, alertname: AnserDiskNearlyFull}

  - name: a disk that will be full within hours pages
    interval: 1m
    input_series:
      - {series: 'anser_disk_size_bytes{job="anser", instance="n1"}', values: '107374182400x120'}
      - {series: 'anser_disk_reserve_bytes{job="anser", instance="n1"}', values: '268435456x120'}
      - {series: 'anser_disk_free_bytes{job="anser", instance="n1"}', values: '17179869184-134217728x70'}
    alert_rule_test:
      - {eval_time: 40m, alertname: AnserDiskNearlyFull}
      - eval_time: 64m
        alertname: AnserDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: page, job: anser, instance: n1}
            exp_annotations:
              summary: "n1 has only 8GiB of disk space free"
              what_to_do: "Below anser_disk_reserve_bytes, the node serves only reads and deletes. Free some space; writes resume automatically. At 0 the disk may be read-only; check the kernel log."

  - name: the disk of a node of 0.5.0 is measured against its store
    interval: 1m
    input_series:
      - {series: 'anser_disk_free_bytes{job="anser", instance="n1"}', values: '50x20 10x20'}
      - {series: 'anser_disk_bytes{job="anser", instance="n1"}', values: '50x20 90x20'}
    alert_rule_test:
      - {eval_time: 20m, alertname: AnserDiskFilling}
      - eval_time: 40m
        alertname: AnserDiskFilling
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser, instance: n1}
            exp_annotations:
              summary: "the disk of n1 is only 10 % free"
              what_to_do: "Enlarge the disk, add a node or delete data. Compaction and the healing of a lost node need free space too. See deploy/docs/sizing.md."

  - name: a certificate of a week alerts only once its renewal is overdue
    interval: 1m
    input_series:
      - {series: 'anser_certificate_lifetime_seconds{job="anser", instance="n1"}', values: '604800x20'}
      - {series: 'anser_certificate_expiry_seconds{job="anser", instance="n1"}', values: '604800 259200 86520'}
    alert_rule_test:
      - {eval_time: 0m, alertname: AnserCertificateExpires}
      - {eval_time: 1m, alertname: AnserCertificateExpires}
      - eval_time: 2m
        alertname: AnserCertificateExpires
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser, instance: n1}
            exp_annotations:
              summary: "the certificate of n1 expires in 1d 0h 0m 0s"
              what_to_do: "See deploy/docs/security.md, \"Renewal and expiry\"."

  - name: a certificate of a year alerts two weeks ahead
    interval: 1m
    input_series:
      - {series: 'anser_certificate_lifetime_seconds{job="anser", instance="n1"}', values: '31536000x20'}
      - {series: 'anser_certificate_expiry_seconds{job="anser", instance="n1"}', values: '1296000 1123260'}
    alert_rule_test:
      - {eval_time: 0m, alertname: AnserCertificateExpires}
      - eval_time: 1m
        alertname: AnserCertificateExpires
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser, instance: n1}
            exp_annotations:
              summary: "the certificate of n1 expires in 13d 0h 0m 0s"
              what_to_do: "See deploy/docs/security.md, \"Renewal and expiry\"."

  - name: an expired certificate pages until it is renewed
    interval: 1m
    input_series:
      - {series: 'anser_certificate_expiry_seconds{job="anser", instance="n1"}', values: '300x10 604800x5'}
    alert_rule_test:
      - {eval_time: 4m, alertname: AnserCertificateExpired}
      - eval_time: 7m
        alertname: AnserCertificateExpired
        exp_alerts:
          - exp_labels: {severity: page, job: anser, instance: n1}
            exp_annotations:
              summary: "the certificate of n1 expired 2m 0s ago"
              what_to_do: "Every new connection of the node fails. Renew the certificate, or repair its issuer. Do not restart the node, since its open connections still work. See deploy/docs/security.md, \"Renewal and expiry\"."
      - {eval_time: 11m, alertname: AnserCertificateExpired}

  - name: failing renewals and refused certificates alert, unless a retry succeeds soon
    interval: 1m
    input_series:
      - {series: 'anser_certificate_renewal_failing{job="anser", instance="n1"}', values: '1x5 0x20 1x20'}
      - {series: 'anser_certificate_rejected{job="anser", instance="n1"}', values: '1x5 0x20 1x20'}
    alert_rule_test:
      - {eval_time: 5m, alertname: AnserCertificateRenewalFails}
      - {eval_time: 5m, alertname: AnserCertificateRejected}
      - {eval_time: 25m, alertname: AnserCertificateRenewalFails}
      - {eval_time: 25m, alertname: AnserCertificateRejected}
      - eval_time: 45m
        alertname: AnserCertificateRenewalFails
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser, instance: n1}
            exp_annotations:
              summary: "n1 cannot renew its certificate"
              what_to_do: "The node's log has the reason. Check that the issuer runs, and that it reaches a member. See deploy/docs/certificates.md, \"Renewal\"."
      - eval_time: 45m
        alertname: AnserCertificateRejected
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser, instance: n1}
            exp_annotations:
              summary: "n1 refuses its new certificate, and keeps the previous one"
              what_to_do: "The node's log has the reason. Correct the issuer, or correct the files before the node restarts."

  - name: a client's certificate that expires tomorrow alerts once for all nodes, and a fresh one of an hour does not
    interval: 1m
    input_series:
      - {series: 'anser_client_certificate_expiry_timestamp_seconds{job="anser", instance="n1"}', values: 'Inf 1728000 86520'}
      - {series: 'anser_client_certificate_expiry_timestamp_seconds{job="anser", instance="n2"}', values: 'Inf 3660 86520'}
      - {series: 'anser_client_certificates_expiring{job="anser", instance="n1"}', values: '0 0 1'}
      - {series: 'anser_client_certificates_expiring{job="anser", instance="n2"}', values: '0 0 1'}
    alert_rule_test:
      - {eval_time: 0m, alertname: AnserClientCertificateExpires}
      - {eval_time: 1m, alertname: AnserClientCertificateExpires}
      - eval_time: 2m
        alertname: AnserClientCertificateExpires
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser}
            exp_annotations:
              summary: "the certificate of a client or operator expires in 1d 0h 0m 0s"
              what_to_do: "`anser cluster status` names it. The issuer renews only the certificates of nodes, so run `anser certs renew NAME`, and restart the application. See deploy/docs/security.md, \"Renewal and expiry\"."
