# Prometheus alerts for an Anser cluster. Verify them with `promtool check rules anser-alerts.yml` and `promtool test rules anser-alerts-test.yml`.
# They expect a job named "anser"; see deploy/docs/monitoring.md.

groups:
  - name: anser
    rules:
      - alert: AnserNodeNotScraped
        expr: up{job="anser"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          what_to_do: "Check the service and its log. With 3 replicas and quorums of 2, a second node failure stops reads and writes."

      - alert: AnserTargetsAbsent
        expr: absent(up{job="anser"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Prometheus has no target for any node, so no other alert can fire"
          what_to_do: "Check that the nodes exist, and that the scrape configuration or the ServiceMonitor finds them under the job name anser."

      # A vacated member holds no replica, and stays listed until its removal. Nodes before 0.6.0 do not count such members,
      # so the count of the newer nodes is used, if there are any.
      - alert: AnserMemberNotAlive
        expr: >-
          max by (dc, state) (
            anser_members{job="anser", state!="alive"} - anser_vacated_members{job="anser"}
            or anser_members{job="anser", state!="alive"} - on (dc, state) group_left max by (dc, state) (anser_vacated_members{job="anser"})
            or anser_members{job="anser", state!="alive"}
          ) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} members in {{ $labels.dc }} are reported {{ $labels.state }} by at least one node"
          what_to_do: "Run `anser cluster status` to find them. If they are running, check the network between the nodes (two UDP ports each)."

      - alert: AnserRemovedNodeRuns
        expr: anser_removed{job="anser"} == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} was removed from the cluster, but still runs"
          what_to_do: "It serves nothing. Stop it, and take it off the scrape targets. If it may have the only copy of a write, see deploy/docs/salvage.md first."

      - alert: AnserPartialCut
        expr: anser_unreachable_members{job="anser"} > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot connect to {{ $value }} members that are alive"
          what_to_do: "Run `anser cluster status` to find the pairs, and check the routes and firewalls between them. See deploy/docs/troubleshooting.md#partial-cuts."

      # Without the shorter window, a burst would page minutes after it has ended.
      - alert: AnserRequestsFail
        expr: >-
          sum by (instance, op, outcome) (rate(anser_requests_total{job="anser", outcome=~"refused|unknown"}[5m])) > 0.1
          and sum by (instance, op, outcome) (rate(anser_requests_total{job="anser", outcome=~"refused|unknown"}[2m])) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanize }} {{ $labels.op }} requests per second end as {{ $labels.outcome }} on {{ $labels.instance }}"
          what_to_do: "refused: not applied, because the node is overloaded or low on disk space, or too few replicas are up. unknown: replicas are timing out."

      - alert: AnserNodeOverloaded
        expr: sum by (instance) (rate(anser_wire_shed_total{job="anser"}[2m])) > 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} requests per second, because it lags behind its packets"
          what_to_do: "The node is short of CPU time. Reduce the load, give it more CPUs or request threads, or add nodes."

      - alert: AnserActorPanics
        expr: sum by (instance, actor) (increase(anser_actor_restarts_total{job="anser"}[15m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "actor {{ $labels.actor }} on {{ $labels.instance }} restarted after a panic"
          what_to_do: "This is a bug. GET /api/v1/actors shows the panic message; save the log and report it."

      - alert: AnserActorDown
        expr: anser_actor_up{job="anser"} < anser_actors{job="anser"}
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "actor {{ $labels.actor }} on {{ $labels.instance }} is down or stuck"
          what_to_do: "GET /ready and /api/v1/actors show the actor and the reason. Restart the node if it does not recover."

      - alert: AnserPartitionsDoNotServe
        expr: anser_partitions{job="anser", state="starting"} > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} are not serving"
          what_to_do: "GET /ready gives the reason. A disk error stops the store until the node is restarted; check its log."

      - alert: AnserMovesStandStill
        expr: >-
          max by (job) (anser_ring_moves{job="anser"}) > 0
          and max by (job) (anser_ring_moves{job="anser"}) >= max by (job) (anser_ring_moves{job="anser"} offset 10m)
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "rebalancing is stalled with {{ $value }} replica moves remaining"
          what_to_do: "Check `anser cluster status`. Start the nodes that are down. Rebalancing needs a majority of the voters. If a whole site is down, follow deploy/docs/data-centres.md, \"Failover\". Otherwise remove permanently lost nodes with `anser cluster remove NODE --dead`, which loses any writes that only they have."

      - alert: AnserCopiesNotRefilled
        expr: >-
          anser_partitions{job="anser", state="joining"} > 0
          and anser_partitions{job="anser", state="joining"} >= anser_partitions{job="anser", state="joining"} offset 10m
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "the rebuild of {{ $value }} partitions on {{ $labels.instance }} is stalled"
          what_to_do: "this_node.waiting in GET /api/v1/cluster lists the members that it waits for. Start the nodes that are down. Members that lost the same partitions wait for each other; see deploy/docs/recovery.md."

      - alert: AnserQuarantineBlocksRebuild
        expr: anser_quarantine_blocks_rebuild{job="anser"} > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} lacks disk space for its rebuild beside the quarantined {{ $labels.directories }}"
          what_to_do: "Add disk space, or save the data of each directory to another disk with `anser store salvage` and then delete the directory. See deploy/docs/salvage.md."

      # Maintenance pauses healing and removals, so their alerts start to wait when it ends.
      - alert: AnserPartitionsUnderReplicated
        expr: >-
          max by (job) (anser_partition_health{job="anser", state="under_replicated"}) > 0
          unless on () (anser_maintenance_end_timestamp_seconds{job="anser"} > time())
        for: 2h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} partitions have had fewer live replicas than planned for two hours"
          what_to_do: "Run `anser cluster status`, which lists the partitions by live replicas and anything that blocks their healing. See deploy/docs/recovery.md."

      - alert: AnserPartitionsWithoutQuorum
        expr: max by (state) (anser_partition_health{job="anser", state=~"no_quorum|offline"}) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} partitions are in the state {{ $labels.state }}, as seen by at least one node"
          what_to_do: "At most half of their replicas are live, or none if they are offline. Start the nodes that `anser cluster status` shows as dead, and stop no other node."

      # It starts to wait when maintenance ends.
      - alert: AnserHealingBlocked
        expr: >-
          max by (guard) (anser_healing_blocked_members{job="anser", guard!="other_replacements"}) > 0
          unless on () (anser_maintenance_end_timestamp_seconds{job="anser"} > time())
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "the guard {{ $labels.guard }} keeps {{ $value }} dead members from being replaced"
          what_to_do: "Their replicas are not re-replicated. The `blocked:` line of `anser cluster status` has the remedy. See deploy/docs/recovery.md."

      # It starts to wait when maintenance ends.
      - alert: AnserRemovalBlocked
        expr: >-
          max(anser_removal_blocked_members{job="anser"}) > 0
          unless on () (anser_maintenance_end_timestamp_seconds{job="anser"} > time())
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} silent members are not removed, because they may have the last copy of acknowledged writes"
          what_to_do: "Tombstone GC is paused meanwhile. `anser cluster status` names them. Reconnect or start them. If one will never return, run `anser cluster remove NODE --dead`, which gives its writes up. See deploy/docs/recovery.md."

      - alert: AnserCorruptionFound
        expr: increase(anser_holes_found_total{job="anser"}[1h]) > 0 or anser_holes{job="anser"} > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has found corrupt data on its disk"
          what_to_do: "The node repairs the damaged keys from other replicas; `anser cluster status` shows the progress. Check the disk's health, and replace it if this recurs."

      - alert: AnserVolumeDamaged
        expr: increase(anser_damaged_volumes_total{job="anser"}[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has found a damaged volume on its disk"
          what_to_do: "Anser restores it from parity if it can, and otherwise from other replicas. Check the disk's health, and replace it if this recurs."

      # A start counts its findings before the first scrape, so `increase` alone would miss them.
      - alert: AnserFileDamaged
        expr: >-
          increase(anser_damaged_files_total{job="anser"}[1h]) > 0
          or (anser_damaged_files_total{job="anser"} > 0 and ignoring (kind) (time() - process_start_time_seconds{job="anser"} < 3600))
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has found a corrupt or missing file of kind {{ $labels.kind }}"
          what_to_do: "The node's log names the file, and says what the damage has cost. Check the disk's health, and replace it if this recurs."

      - alert: AnserHolesWaitForSources
        expr: anser_holes_stuck_partitions{job="anser"} > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} have corrupt key ranges that lack enough intact sources"
          what_to_do: "Start the nodes that are down. If the other replicas are damaged too, see `anser cluster accept-loss`."

      # This adds the details to the page above. Its labels change with the sources, which restarts its timer.
      - alert: AnserDamagedKeysWait
        expr: >-
          anser_hole_keys{job="anser", state!="filling"}
          and (anser_hole_keys{job="anser"} + anser_hole_ranges{job="anser"} > 0)
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} refuses {{ if gt $value 0.0 }}up to {{ $value | humanize }} known keys{{ else }}key ranges{{ end }} of keyspace {{ $labels.keyspace }} ({{ $labels.cause }}): {{ $labels.state }}{{ with $labels.sources }} ({{ . }}){{ end }}"
          what_to_do: "For waits_for_nodes, start the nodes that are down. For waits_for_space, free disk space. For waits_for_accept_loss, see `anser cluster accept-loss` and deploy/docs/recovery.md."

      - alert: AnserDirectoryQuarantined
        expr: anser_quarantined_directories{job="anser"} > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has quarantined {{ $labels.directories }}"
          what_to_do: "Delete each directory once the node is rebuilt. If it may have the only copy of some data, run `anser store salvage` first. See deploy/docs/salvage.md."

      - alert: AnserScrubOverdue
        expr: anser_scrub_late_seconds{job="anser"} > 86400
        labels: {severity: ticket}
        annotations:
          summary: "the next scrub on {{ $labels.instance }} is {{ $value | humanizeDuration }} late"
          what_to_do: "Corruption may go unnoticed. The tables that were scrubbed last are damaged, or the disk is too slow or read-only. Check the node's log."

      - alert: AnserPagesLost
        expr: increase(anser_collection_lost_page_reads_total{job="anser"}[1h]) > 0
        labels: {severity: page}
        annotations:
          summary: "a request at {{ $labels.instance }} needed a lost page of a large collection"
          what_to_do: "`anser cluster status` names the keyspace. Delete the key that fails, or restore it from a backup."

      - alert: AnserTombstoneGcPaused
        expr: max by (cause) (anser_tombstone_gc_paused_seconds{job="anser"}) > 86400
        labels: {severity: ticket}
        annotations:
          summary: "tombstone GC has been paused for {{ $value | humanizeDuration }}: {{ $labels.cause }}"
          what_to_do: "Tombstones accumulate. `anser cluster status` names the members that GC waits for. Start them, or remove those that will never return, which loses any writes that only they have."

      - alert: AnserCommitsSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(anser_commit_seconds_bucket{job="anser"}[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "p99 commit latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          what_to_do: "Every write waits for the commit log's fsync. Check the disk's health and whether other programs are loading it."

      - alert: AnserRequestsSlow
        expr: histogram_quantile(0.99, sum by (instance, op, le) (rate(anser_request_seconds_bucket{job="anser"}[5m]))) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "p99 {{ $labels.op }} latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          what_to_do: "Check commit latency (AnserCommitsSlow) and mailbox depth (anser_actor_mailbox_depth)."

      - alert: AnserActorHoldsItsThread
        expr: histogram_quantile(0.99, sum by (instance, actor, le) (rate(anser_actor_drain_seconds_bucket{job="anser"}[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "actor {{ $labels.actor }} on {{ $labels.instance }} runs for {{ $value | humanizeDuration }} without yielding (p99)"
          what_to_do: "Actors never block on a disk or a peer. Check for CPU contention; if there is none, report a bug."

      # Compaction writes SSTables of 16 to 64 MiB, so a large shard needs many. The limit grows by one for each 8 MiB.
      - alert: AnserManyTables
        expr: >-
          max by (instance) (
            anser_sstables{job="anser"} > 300
            unless anser_sstables{job="anser"} <= 300 + anser_table_bytes{job="anser"} / (8 * 1024 * 1024)
          )
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "a shard on {{ $labels.instance }} has {{ $value }} SSTables"
          what_to_do: "Compaction is not keeping up with writes (anser_compaction_bytes_total). The disk is too slow or too full, or the cluster needs more nodes."

      - alert: AnserHintsNotDelivered
        expr: max by (instance, target) (anser_hints_pending{job="anser"}) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} undelivered hints for {{ $labels.target }}"
          what_to_do: "Start {{ $labels.target }}, or free disk space on it. Until the hints are delivered, keep the disk of {{ $labels.instance }}: it may hold the only copy of some writes."

      - alert: AnserReplicationLag
        expr: anser_replication_lag_seconds{job="anser"} > 300
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanizeDuration }} behind {{ $labels.peer }}"
          what_to_do: "Reads at local levels may be stale there, and losing the peer's data centre may lose writes. See deploy/docs/monitoring.md, \"Replication lag\"."

      - alert: AnserDataCentreUnreachable
        expr: >-
          max by (local_dc, dc) (
            anser_members{job="anser", state="alive"}
            + on (instance, dc) group_left (local_dc) 0 * anser_wan_lag_seconds{job="anser"}
          ) == 0
          unless on (dc) sum by (dc) (anser_members{job="anser"} - anser_vacated_members{job="anser"}) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.local_dc }} reaches no member of {{ $labels.dc }}"
          what_to_do: "If the link is cut, both sides keep serving at local_quorum, and quorum may fail. Remove no nodes unless they are permanently lost. See deploy/docs/data-centres.md, \"Failover\"."

      - alert: AnserVotingMajorityInOneDataCentre
        expr: max by (dc) (anser_voting_majority_needless{job="anser"}) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.dc }} holds the voting majority, although the votes could be spread"
          what_to_do: "Losing that data centre would block healing and every other change of the cluster. Start the members that are down, and the votes return by themselves. See deploy/docs/data-centres.md, \"Votes\"."

      - alert: AnserDataCentreLag
        expr: max by (local_dc, dc) (anser_wan_lag_seconds{job="anser"}) > 120
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.local_dc }} is {{ $value | humanizeDuration }} behind {{ $labels.dc }}"
          what_to_do: "Losing {{ $labels.dc }} now could lose that period's writes. Check that the link is up, and compare anser_wan_bytes_total with its bandwidth. See deploy/docs/data-centres.md, \"Slow links\"."

      - alert: AnserBacklogDropped
        expr: sum by (dc) (rate(anser_replication_dropped_total{job="anser"}[5m])) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanize }} writes per second to {{ $labels.dc }} are left to anti-entropy"
          what_to_do: "More is written than the link carries. Anti-entropy delivers the dropped writes once it has room. Add bandwidth, or replicate fewer keyspaces there. See deploy/docs/data-centres.md, \"Slow links\"."

      # Nodes before 0.6.0 do not report the size of their disk, which is then taken to hold only the store.
      - alert: AnserDiskFilling
        expr: >-
          100 * anser_disk_free_bytes{job="anser"}
          / (anser_disk_size_bytes{job="anser"} or anser_disk_free_bytes{job="anser"} + anser_disk_bytes{job="anser"}) < 15
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the disk of {{ $labels.instance }} is only {{ $value | printf \"%.0f\" }} % free"
          what_to_do: "Enlarge the disk, add a node or delete data. Compaction and the healing of a lost node need free space too. See deploy/docs/sizing.md."

      # A busy node fills the size of its reserve within minutes, so this also pages four hours before the reserve is reached.
      - alert: AnserDiskNearlyFull
        expr: >-
          anser_disk_free_bytes{job="anser"} < 2 * anser_disk_reserve_bytes{job="anser"}
          or (
            anser_disk_free_bytes{job="anser"} < 0.1 * anser_disk_size_bytes{job="anser"}
            and predict_linear(anser_disk_free_bytes{job="anser"}[1h], 4 * 3600) < anser_disk_reserve_bytes{job="anser"}
          )
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of disk space free"
          what_to_do: "Below anser_disk_reserve_bytes, the node serves only reads and deletes. Free some space; writes resume automatically. At 0 the disk may be read-only; check the kernel log."

      - alert: AnserKeyspaceFull
        expr: count by (keyspace, limit) (anser_keyspace_full{job="anser"} == 1)
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "keyspace {{ $labels.keyspace }} has reached its {{ $labels.limit }} on {{ $value }} of the nodes"
          what_to_do: "Delete keys. For a quota, you can also raise it with `anser keyspace alter --quota`. For the margin, you can also add disk space. See deploy/docs/quotas.md."

      - alert: AnserManyKeysForMemory
        expr: >-
          sum by (instance) (anser_index_bytes{job="anser"}) + sum by (instance) (anser_tree_bytes{job="anser"})
          > 0.2 * max by (instance) (anser_memory_target_bytes{job="anser"})
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "indexes, Bloom filters and Merkle trees on {{ $labels.instance }} use {{ $value | humanize1024 }}B"
          what_to_do: "They grow with the number of keys and shrink the block cache. Raise [limits] memory, or reduce the node's share of the data."

      - alert: AnserClockOff
        expr: abs(anser_clock_ahead_seconds{job="anser"}) > 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "the clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}"
          what_to_do: "Check that NTP is running. Meanwhile the node uses the majority's time. With only two members, each uses its own clock, and values with a TTL may expire early or late."

      # The notice is 14 days, but at most the last quarter of the lifetime, since automatic issuers renew before that.
      # Nodes before 0.6.0 do not report the lifetime.
      - alert: AnserCertificateExpires
        expr: >-
          anser_certificate_expiry_seconds{job="anser"} - time() < 14 * 86400
          unless anser_certificate_expiry_seconds{job="anser"} - time() > anser_certificate_lifetime_seconds{job="anser"} / 4
        labels: {severity: ticket}
        annotations:
          summary: "the certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          what_to_do: "See deploy/docs/security.md, \"Renewal and expiry\"."

      - alert: AnserCertificateExpired
        expr: time() - anser_certificate_expiry_seconds{job="anser"} >= 0
        labels: {severity: page}
        annotations:
          summary: "the certificate of {{ $labels.instance }} expired {{ $value | humanizeDuration }} ago"
          what_to_do: "Every new connection of the node fails. Renew the certificate, or repair its issuer. Do not restart the node, since its open connections still work. See deploy/docs/security.md, \"Renewal and expiry\"."

      - alert: AnserCertificateRenewalFails
        expr: anser_certificate_renewal_failing{job="anser"} == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot renew its certificate"
          what_to_do: "The node's log has the reason. Check that the issuer runs, and that it reaches a member. See deploy/docs/certificates.md, \"Renewal\"."

      - alert: AnserCertificateRejected
        expr: anser_certificate_rejected{job="anser"} == 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} refuses its new certificate, and keeps the previous one"
          what_to_do: "The node's log has the reason. Correct the issuer, or correct the files before the node restarts."

      # The notice is 14 days, or less for a short validity. It covers only the clients that have connected recently.
      # Narrow the rule if an external issuer renews their certificates later than that.
      - alert: AnserClientCertificateExpires
        expr: >-
          min by (job) (
            anser_client_certificate_expiry_timestamp_seconds{job="anser"}
            and anser_client_certificates_expiring{job="anser"} > 0
          ) - time()
        labels: {severity: ticket}
        annotations:
          summary: "the certificate of a client or operator expires in {{ $value | humanizeDuration }}"
          what_to_do: "`anser cluster status` names it. The issuer renews only the certificates of nodes, so run `anser certs renew NAME`, and restart the application. See deploy/docs/security.md, \"Renewal and expiry\"."

      # The notice of 90 days leaves time for a rotation. Shorten it if an external issuer renews the CA later than that.
      - alert: AnserCaExpires
        expr: min by (job) (anser_ca_expiry_seconds{job="anser"}) - time() < 90 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "a CA that the nodes trust expires in {{ $value | humanizeDuration }}"
          what_to_do: "Replace it on all nodes and clients, or finish doing so. See deploy/docs/security.md, \"CA rotation\"."

      - alert: AnserConnectionsRefused
        expr: >-
          sum by (instance, reason) (rate(anser_wire_rejected_total{job="anser"}[15m])) > 0.1
          and sum by (instance, reason) (rate(anser_wire_rejected_total{job="anser"}[5m])) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is rejecting connections: {{ $labels.reason }}"
          what_to_do: "The node's log lists the addresses. A client or node has a wrong or expired certificate."

      - alert: AnserRedisConnectionLimit
        expr: increase(anser_redis_connections_rejected_total{job="anser"}[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has refused Redis clients at its limit, `[redis] max_connections`"
          what_to_do: "At the limit, the node refuses all new Redis clients. `CLIENT LIST` on an open connection shows the addresses of the others. Restart a client that leaks connections, set `[redis] idle_timeout`, or raise the limit."

      - alert: AnserHttpConnectionLimit
        expr: increase(anser_api_connections_rejected_total{job="anser"}[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has refused HTTP clients at its limit, `[api] max_connections`"
          what_to_do: "At the limit, the node refuses all new clients of the HTTP API. Restart a client that leaks connections, or raise the limit."

      - alert: AnserRedisCommandsRefused
        expr: increase(anser_redis_refusals_total{job="anser", reason!~"probe|unavailable|disk_full"}[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has refused Redis commands: {{ $labels.reason }}"
          what_to_do: "An application may be failing silently. The node's log has the error, the client and the remedy."

      - alert: AnserCollectionNearLimit
        expr: increase(anser_collection_warnings_total{job="anser"}[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has a collection above three quarters of its size limit"
          what_to_do: "The node's log names the key. Remove elements or split it, before additions are refused."

      - alert: AnserClientBug
        expr: increase(anser_body_clashes_total{job="anser"}[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} received one request ID with two different values"
          what_to_do: "A client is reusing request IDs. Find it and stop it."
