# Alerts on a cluster of Anser. `promtool check rules anser-alerts.yml` and `promtool test rules anser-alerts-test.yml` check them.
# They expect a job named "anser"; see deploy/docs/monitoring.md.

groups:
  - name: anser
    rules:
      - alert: AnserNodeNotScraped
        expr: up{job="anser"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          what_to_do: "Look at the service and its log. With W=2 of 3, a second node down stops writes and reads."

      - alert: AnserMemberNotAlive
        expr: max by (dc, state) (anser_members{job="anser", state!="alive"}) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} members in {{ $labels.dc }} are {{ $labels.state }} to some node"
          what_to_do: "`anser cluster status` names them. If they run, look at the network between the nodes (two UDP ports each)."

      - alert: AnserRequestsFail
        expr: sum by (instance, op, outcome) (rate(anser_requests_total{job="anser", outcome=~"refused|unknown"}[5m])) > 0.1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} answers {{ $labels.op }} with {{ $labels.outcome }}, {{ $value | humanize }} a second"
          what_to_do: "refused: nothing happened, the node has no room or too few replicas are up. unknown: replicas do not answer in time."

      - alert: AnserActorPanics
        expr: sum by (instance, actor) (increase(anser_actor_restarts_total{job="anser"}[15m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "actor {{ $labels.actor }} of {{ $labels.instance }} was rebuilt after a panic"
          what_to_do: "It is a bug. GET /api/v1/actors has its last words; keep the log and report it."

      - alert: AnserActorDown
        expr: anser_actor_up{job="anser"} < anser_actors{job="anser"}
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "actor {{ $labels.actor }} of {{ $labels.instance }} is down or stuck"
          what_to_do: "GET /ready and /api/v1/actors say which and why. Restart the node if it does not come back."

      - alert: AnserPartitionsDoNotServe
        expr: anser_partitions{job="anser", state="starting"} > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} holds {{ $value }} partitions that do not serve"
          what_to_do: "GET /ready says why. A disk error stops the store until the node is restarted; look at its log."

      - alert: AnserMovesStandStill
        expr: >-
          max by (job) (anser_ring_moves{job="anser"}) > 0
          and max by (job) (anser_ring_moves{job="anser"}) >= max by (job) (anser_ring_moves{job="anser"} offset 10m)
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} copies of partitions are to move, and don't"
          what_to_do: "`anser cluster status`: start what is down, or take it out by `anser cluster remove NODE --dead`. Without a majority of the members with a vote nothing moves."

      - alert: AnserCopiesNotRefilled
        expr: >-
          anser_partitions{job="anser", state="joining"} > 0
          and anser_partitions{job="anser", state="joining"} >= anser_partitions{job="anser", state="joining"} offset 10m
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.instance }} lost what they held and are not being refilled"
          what_to_do: "GET /api/v1/cluster has this_node.waiting: whom they wait for. Start what is down. Members that lost the same partitions wait for each other: see deploy/docs/recovery.md."

      - alert: AnserCommitsSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(anser_commit_seconds_bucket{job="anser"}[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "one commit in a hundred takes over {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          what_to_do: "Every write waits for the disk's sync. Look at the disk and at who else uses it."

      - alert: AnserRequestsSlow
        expr: histogram_quantile(0.99, sum by (instance, op, le) (rate(anser_request_seconds_bucket{job="anser"}[5m]))) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "one {{ $labels.op }} in a hundred takes over {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          what_to_do: "Compare with AnserCommitsSlow and with the mailboxes (anser_actor_mailbox_depth)."

      - alert: AnserActorHoldsItsThread
        expr: histogram_quantile(0.99, sum by (instance, actor, le) (rate(anser_actor_drain_seconds_bucket{job="anser"}[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "actor {{ $labels.actor }} of {{ $labels.instance }} holds its thread for {{ $value | humanizeDuration }} at a time"
          what_to_do: "Nothing in an actor waits for a disk or a peer: look at what else takes the processors, then report it as a bug."

      - alert: AnserManyTables
        expr: max by (instance) (anser_sstables{job="anser"}) > 300
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "a shard of {{ $labels.instance }} has {{ $value }} tables"
          what_to_do: "Merging does not keep up with writes (anser_compaction_bytes_total): the disk is too slow, too full, or the node needs help."

      - alert: AnserHintsNotDelivered
        expr: max by (instance, target) (anser_hints_pending{job="anser"}) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} holds {{ $value }} copies for {{ $labels.target }}, which has not read them"
          what_to_do: "Start {{ $labels.target }}, or make room on its disk. Until then keep the disk of {{ $labels.instance }}: it may have the only copy of some writes."

      - alert: AnserReplicationLag
        expr: anser_replication_lag_seconds{job="anser"} > 300
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanizeDuration }} behind {{ $labels.peer }}"
          what_to_do: "Reads at local levels may be stale there, and losing the peer's data centre may lose writes. See deploy/docs/monitoring.md, \"Replication lag\"."

      - alert: AnserDiskNearlyFull
        expr: >-
          anser_disk_free_bytes{job="anser"} + anser_disk_vacant_bytes < 2 * anser_disk_reserve_bytes
          or anser_disk_free_bytes{job="anser"} < 0.5 * anser_disk_reserve_bytes
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B free"
          what_to_do: "Below anser_disk_reserve_bytes it takes reads and deletes only. Make room; it goes on by itself. At 0 the disk may be read-only: look at the kernel's log."

      - alert: AnserManyKeysForMemory
        expr: sum by (instance) (anser_index_bytes{job="anser"}) + sum by (instance) (anser_tree_bytes) > 0.2 * max by (instance) (anser_memory_target_bytes)
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "what {{ $labels.instance }} must remember of its keys takes {{ $value | humanize1024 }}B"
          what_to_do: "It grows with the number of keys, and hot data has less memory. Raise [limits] memory, or give the node less to hold."

      - alert: AnserClockOff
        expr: abs(anser_clock_ahead_seconds{job="anser"}) > 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "the clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} off"
          what_to_do: "Set it right: is NTP running there? Until then the node goes by most members' clocks; of two members, each goes by its own, and values with a time to live may be gone early or late."

      - alert: AnserCertificateExpires
        expr: anser_certificate_expiry_seconds{job="anser"} - time() < 14 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "the certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          what_to_do: "See deploy/docs/security.md, \"Renewal and expiry\"."

      - alert: AnserConnectionsRefused
        expr: sum by (instance, reason) (rate(anser_wire_rejected_total{job="anser"}[15m])) > 0.1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} refuses connections: {{ $labels.reason }}"
          what_to_do: "Its log names the addresses. A client or node has a wrong or expired certificate."

      - alert: AnserClientBug
        expr: increase(anser_body_clashes_total{job="anser"}[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} met one request id with two different values"
          what_to_do: "A client reuses request ids. Find it and stop it."
