//! The name and help text of every metric of a node and of the issuer.
//!
//! The manual's page of metrics is generated from these texts, so each says what a high value means, where
//! that is not obvious.

use metrics::{describe_counter, describe_gauge, describe_histogram};

const COUNTERS: &[(&str, &str)] = &[
    ("anser_issuer_requests_total", "Requests answered by the issuer, by kind and outcome"),
    ("anser_actor_messages_total", "Messages handled by an actor, by message kind"),
    ("anser_actor_restarts_total", "Restarts of an actor's state machine, by cause"),
    (
        "anser_requests_total",
        "Client requests answered by this node, including Redis and HTTP requests and the reads of watches. \
         The pages of range queries have the operation range, and polls and pages of feeds count as scans. \
         Each request of a transaction counts as a put, and each unlocked read for a batch as a get",
    ),
    ("anser_request_bytes_total", "Payload of client requests and their replies, by keyspace and direction"),
    (
        "anser_thread_requests_total",
        "Client requests by request thread, if there are several. If the stage received is uneven, few \
         connections are busy. If the stage coordinated is uneven, a key or key group is hot",
    ),
    ("anser_quorum_shortfalls_total", "Client requests whose consistency level was not met in time"),
    (
        "anser_extra_requests_total",
        "Reads sent to replicas beyond the consistency level: to hedge a slow replica, or to measure its latency",
    ),
    ("anser_read_repairs_total", "Read repairs sent to stale replicas"),
    (
        "anser_relay_bypasses_total",
        "Direct sends to another data centre, after a put's relay failed or was silent",
    ),
    (
        "anser_replication_dropped_total",
        "Writes dropped from the backlog for a data centre, and left to anti-entropy",
    ),
    (
        "anser_feed_resyncs_total",
        "Pages of change feeds that sent their key range in full. It rises during a consumer's first round. \
         At other times, a consumer has paused for longer than the retention, or a majority of a \
         partition's replicas was replaced or unreachable",
    ),
    (
        "anser_relay_refusals_total",
        "Relayed asynchronous writes that a replica refused, and left to anti-entropy",
    ),
    (
        "anser_linearizable_reads_total",
        "Reads of linearizable keys, by path: fast if a quorum agreed, slow if a proposal was needed. Reads \
         are slow if their keys are being written, or if a replica is behind",
    ),
    (
        "anser_linearizable_prepares_total",
        "Prepare phases that this node began as a proposer. A high rate means many new keys, or a recent \
         failover, restart or replica move",
    ),
    (
        "anser_linearizable_ballots_rejected_total",
        "Ballots of this node that met a higher ballot. A high rate means that nodes disagree about which \
         of them are up",
    ),
    (
        "anser_linearizable_conditions_failed_total",
        "Conditional writes whose condition did not hold. A high rate means that clients race for the same \
         keys",
    ),
    (
        "anser_linearizable_forwards_total",
        "Requests forwarded to the key's proposer on another node. This is normal for the Redis gateway, \
         the HTTP API and clients in another data centre than the proposer",
    ),
    (
        "anser_linearizable_failovers_total",
        "Forwarded requests that their proposer did not answer in time, because its node is slow or failing",
    ),
    ("anser_transaction_commits_total", "Commits of transactions that this node confirmed to clients"),
    (
        "anser_transaction_conflicts_total",
        "Requests whose transaction had lost its key, and must restart. Compare it with the commits to see \
         how much transactions contend",
    ),
    (
        "anser_transaction_waits_total",
        "Times that a proposal found the key of a request locked. A high rate means a hot key",
    ),
    (
        "anser_transaction_resolutions_total",
        "Locks of transactions that a waiting request began to resolve. The reason priority means that \
         transactions contend, and lease that clients die or hang",
    ),
    (
        "anser_transaction_cleanups_deferred_total",
        "Cleanups left to a later request or to tombstone GC, because some keys have no majority or the \
         node is overloaded",
    ),
    (
        "anser_collection_pages_total",
        "Pages of large collections that were loaded, written or deleted. Many loads mean that the pages in \
         use exceed their cache. Pages also count in the metrics of linearizable keys and, once deleted, as \
         tombstones",
    ),
    ("anser_collection_flushes_total", "Flushes of a large collection's edits into its pages"),
    (
        "anser_collection_flush_waits_total",
        "Times that a write had to wait for a collection's flush. A high rate means that a collection gets \
         more writes than it can store",
    ),
    (
        "anser_collection_tasks_deferred_total",
        "Flushes and sweeps left to a later request or to GC, because a partition has no majority or the \
         node is overloaded",
    ),
    ("anser_collection_lost_page_reads_total", "Proposals that needed a page which no quorum has"),
    (
        "anser_update_blind_sets_total",
        "Unconditional string writes that ran as blind puts, not as updates. This is normal",
    ),
    (
        "anser_update_forwards_total",
        "Updates forwarded to the key's executor on another node. This is normal",
    ),
    (
        "anser_update_probes_total",
        "Probes sent to check that an executor is running. A high rate means sparse traffic, or a slow node",
    ),
    (
        "anser_update_failovers_total",
        "Updates that skipped an executor which did not answer its probe, because its node is slow or \
         failing. Conditional commands are then not exclusive",
    ),
    (
        "anser_update_fallbacks_total",
        "Updates that this node executed as a fallback node, because all replicas of their keys were \
         unreachable",
    ),
    (
        "anser_update_purges_total",
        "Purges of expired or emptied keys, executed for tombstone GC. A high rate means many short-lived \
         collections or counters",
    ),
    ("anser_retries_known_total", "Retried writes that a replica deduplicated by request ID"),
    ("anser_body_clashes_total", "Writes that reused a request ID with a different body (a client bug)"),
    ("anser_value_reads_avoided_total", "Operations on a large value that did not have to read it"),
    ("anser_bloom_total", "Bloom filter lookups, by whether they ruled out the SSTable"),
    ("anser_cache_total", "Block cache lookups, by result"),
    (
        "anser_user_bytes_total",
        "Bytes of keys, values and version metadata written to this node's replicas. Divide the bytes of \
         the log, flushes and compaction by it for the write amplification",
    ),
    ("anser_log_bytes_total", "Bytes appended to the commit log, including relocated records"),
    ("anser_flush_bytes_total", "Bytes written by flushes"),
    ("anser_flushes_total", "Memtables written to SSTables"),
    ("anser_compactions_total", "Completed compactions"),
    ("anser_compaction_bytes_total", "Bytes written by compaction"),
    (
        "anser_volume_rewrite_bytes_total",
        "Bytes of tables copied to new volumes by rewrites and the migration",
    ),
    (
        "anser_parity_restores_total",
        "Reads of damaged chunks that the parity row of their volume has restored",
    ),
    (
        "anser_damaged_volumes_total",
        "Volumes in which a read or a scrub has found damage, and which are rewritten",
    ),
    (
        "anser_damaged_files_total",
        "Corrupt or missing files that the node has found in its data directory, by kind",
    ),
    ("anser_scrub_bytes_total", "Bytes of tables that scrubbing has verified"),
    ("anser_holes_found_total", "Key ranges of this node's replicas that were found corrupt"),
    ("anser_holes_repaired_total", "Corrupt key ranges that were repaired from other replicas"),
    ("anser_sync_rounds_total", "Completed anti-entropy comparisons of all replicas shared with a peer"),
    ("anser_sync_keys_repaired_total", "Missing or stale keys that anti-entropy fetched from other replicas"),
    ("anser_sync_bytes_total", "Bytes of keys and key states fetched by anti-entropy"),
    ("anser_hints_delivered_total", "Keys delivered to other nodes by hinted handoff"),
    (
        "anser_ring_moves_total",
        "Replicas moved to this node, or dropped from it without a successor, by outcome",
    ),
    (
        "anser_wire_bytes_total",
        "Bytes exchanged with other nodes and clients, by direction and traffic class",
    ),
    (
        "anser_wan_bytes_total",
        "Bytes of IP packets exchanged with the nodes of another data centre, without the traffic of \
         clients",
    ),
    ("anser_access_denied_total", "Messages and connections that access control denied, by reason"),
    (
        "anser_wire_shed_total",
        "Client requests refused early, because the node lacked CPU time and lagged behind its packets",
    ),
    ("anser_wire_rejected_total", "Rejected connections, by reason"),
    (
        "anser_watch_tickets_total",
        "Wake-ups of watches and blocking pops. The end changed follows a write; rerouted follows the move, \
         death or return of a replica; expired follows an expiry or five idle seconds; refused means that a \
         watch has to poll",
    ),
    (
        "anser_api_responses_total",
        "Responses of the HTTP API, by status. 504 is a write with an unknown outcome",
    ),
    ("anser_api_connections_rejected_total", "HTTP API connections beyond the limit"),
    (
        "anser_redis_commands_total",
        "Commands received by the Redis gateway. One request can hold several pipelined commands on a key",
    ),
    (
        "anser_redis_errors_total",
        "Error replies of the Redis gateway, by their first word. UNKNOWN, NOREPLICAS, TRYAGAIN, LOADING \
         and OOM point to the cluster, and the other codes to clients",
    ),
    ("anser_redis_refusals_total", "Commands that the gateway refused and Redis would not have, by reason"),
    ("anser_pubsub_published_total", "Messages published at this node"),
    (
        "anser_pubsub_dropped_total",
        "Published messages that some member did not acknowledge in time. It grows while a member is down",
    ),
    ("anser_pubsub_gaps_total", "Gaps in the messages from other members; each disconnects the subscribers"),
    (
        "anser_collection_warnings_total",
        "Writes that left a collection above three quarters of its limit, in either mode of keyspace. The \
         node that executes the write logs the key and its size",
    ),
    ("anser_stalls_total", "Times that the process did not run for over 2 s"),
    (
        "anser_redis_connections_closed_total",
        "Closed Redis connections, by reason: client; protocol for malformed input; buffers for unread \
         replies or too much input; access for a missing or lost login; handshake for TLS failures; \
         failover for a client of Sentinel; gap for a subscriber that may have missed messages; idle for \
         the idle timeout; stall for commands that waited through a stall; unavailable for a worker's \
         command without a result, unless a shutdown or failover ends it; shutdown, also at the start of \
         a decommission",
    ),
    ("anser_redis_connections_rejected_total", "Redis connections rejected at the connection limit"),
    ("anser_redis_logins_total", "Password logins at the Redis gateway, by outcome"),
    ("anser_redis_multi_fallbacks_total", "MULTI blocks that could not be transactions, by reason"),
    (
        "anser_redis_script_retries_total",
        "Lua scripts, or batches of them, that ran again because another client had changed their key",
    ),
];

const GAUGES: &[(&str, &str)] = &[
    (
        "anser_quarantine_blocks_rebuild",
        "1 while a rebuild lacks disk space beside these quarantined directories",
    ),
    ("anser_actor_mailbox_depth", "Messages queued in an actor's mailbox"),
    ("anser_actors", "Actors that this node should be running, by kind"),
    ("anser_actor_up", "1 if the actor is running, 0 if it is down"),
    ("anser_member_info", "Always 1; the labels give a member's name, address, data centre and zone"),
    (
        "anser_vacated_members",
        "Replaced, drained or leaving members that hold no replica any more. They also count in \
         anser_members",
    ),
    ("anser_members", "Cluster members as seen by this node, by data centre and state"),
    ("anser_removed", "1 if this node was removed from its cluster, and can be stopped"),
    ("anser_ring_step", "Latest ring version adopted by this node"),
    ("anser_ring_moves", "Replica moves that remain in the whole cluster"),
    ("anser_partitions", "Partition replicas of this node, by state"),
    ("anser_partition_health", "Partitions of the cluster, by the state of their worst keyspace"),
    ("anser_partitions_by_live_replicas", "Partitions of a keyspace, by their number of live replicas"),
    (
        "anser_voting_majority_needless",
        "1 while a data centre has the voting majority, although none needs it",
    ),
    ("anser_healing_blocked_members", "Long-dead members that a guard keeps from being replaced"),
    ("anser_removal_blocked_members", "Members due for removal that may have the last copy of a write"),
    ("anser_maintenance_end_timestamp_seconds", "The expected end of the maintenance window; 0 without one"),
    ("anser_holes", "Corrupt key ranges of this node's replicas that are not repaired yet"),
    ("anser_holes_stuck_partitions", "Partitions of this node with a hole that lacks enough intact sources"),
    (
        "anser_hole_keys",
        "Upper bound of the known keys that this node's open holes refuse. While there are holes, it has \
         the labels keyspace, cause, state and sources",
    ),
    (
        "anser_hole_ranges",
        "Open holes of this node whose keys are unknown, with the labels of anser_hole_keys",
    ),
    ("anser_quarantined_directories", "Quarantined data directories of this node"),
    (
        "anser_scrub_age_seconds",
        "Time since the last scrub of a table, or since the schedule began. The pause after a scrub is its \
         table's share of the period, so a high age is normal on a node with few SSTables",
    ),
    ("anser_scrub_late_seconds", "Time since the next scrub should have started; 0 if it is not due"),
    ("anser_memtable_bytes", "Bytes in memtables"),
    ("anser_tree_bytes", "Memory used by Merkle trees, in bytes"),
    ("anser_tombstones", "Tombstones and values with a TTL that tombstone GC is tracking"),
    (
        "anser_oldest_tombstone_timestamp_seconds",
        "The earliest time from which GC can consider a tracked key; 0 without any",
    ),
    ("anser_hints_pending", "Hints (one per keyspace and partition) awaiting handoff to the target"),
    ("anser_index_bytes", "Memory used by SSTable indexes and Bloom filters, in bytes"),
    ("anser_sstables", "SSTables on disk. A growing number means that compaction is pending"),
    ("anser_table_bytes", "Bytes of the current SSTables and value tables"),
    ("anser_keyspace_bytes", "Estimated bytes of a keyspace in this node's SSTables and value tables"),
    ("anser_keyspace_full", "1 while a keyspace has reached its quota or margin on this node"),
    (
        "anser_snapshot_pins",
        "Pins that keep the data of a backup's snapshot readable, one per shard and backup. The log says \
         why a pin ended early",
    ),
    (
        "anser_snapshot_pinned_bytes",
        "Bytes of obsolete SSTables and value tables that only the pins of running backups keep",
    ),
    (
        "anser_stubs",
        "Stored states of expired keys whose values have been freed, until tombstone GC and compaction remove them",
    ),
    (
        "anser_expired_bytes",
        "Estimated uncompressed bytes of expired data that SSTables and value tables still hold",
    ),
    (
        "anser_tombstone_gc_paused_seconds",
        "Age of the current pause of tombstone GC, under its latest cause; otherwise 0",
    ),
    ("anser_disk_free_bytes", "Free bytes on the data directory's disk; 0 while it is not writable"),
    ("anser_disk_size_bytes", "Used plus free bytes of the data directory's disk"),
    ("anser_disk_reserve_bytes", "Disk reserve in bytes; writes are refused when less is free"),
    ("anser_memory_target_bytes", "Configured memory target of the process, in bytes"),
    ("anser_disk_vacant_bytes", "Always 0, since volumes have no reusable space"),
    ("anser_volumes", "Volumes, the sealed databases that hold the tables"),
    ("anser_volume_garbage_bytes", "Bytes of dropped tables in volumes that still hold other tables"),
    ("anser_migration_remaining_bytes", "Bytes of tables that await the migration to volumes"),
    ("anser_disk_bytes", "Size of the store's files, in bytes"),
    ("anser_replication_backlog_bytes", "Asynchronous replication queued for a data centre, in bytes"),
    ("anser_wire_rtt_seconds", "Round-trip time to a peer"),
    (
        "anser_replication_lag_seconds",
        "Age of the oldest unfinished anti-entropy comparison with the peer, or repair from it",
    ),
    (
        "anser_wan_lag_seconds",
        "Replication lag behind another data centre. Its nodes that are down count only once at least half \
         of them are down",
    ),
    (
        "anser_sync_oldest_seconds",
        "Seconds since the last anti-entropy comparison, maximum over the peers that share a partition",
    ),
    ("anser_unreachable_members", "Members that are not dead, but to which this node cannot connect"),
    ("anser_stuttering_members", "Members that are paused most of the time, including this node"),
    ("anser_clock_ahead_seconds", "Offset of this node's clock from the majority's; 0 if within a second"),
    ("anser_certificate_lifetime_seconds", "Whole validity of this node's certificate in use"),
    ("anser_certificate_rejected", "1 while certificate files, or the issuer's latest answer, are unusable"),
    ("anser_client_certificate_expiry_timestamp_seconds", "Earliest expiry of a recent client's certificate"),
    ("anser_client_certificates_expiring", "Recent clients whose certificates are overdue for renewal"),
    ("anser_certificate_expiry_seconds", "Expiry of this node's certificate, as a Unix timestamp"),
    ("anser_ca_expiry_seconds", "Earliest expiry among the CAs that this node trusts, as a Unix timestamp"),
    ("anser_certificate_renewal_failing", "1 from a failed renewal of the certificate until one succeeds"),
    ("anser_issuer_token_expiry_timestamp_seconds", "Expiry of the last valid join token of each prefix"),
    ("anser_issuer_ca_expiry_timestamp_seconds", "Expiry of the CA with which the issuer signs"),
    ("anser_build_info", "Always 1; the labels give the release, commit, newest protocol and data format"),
    ("anser_api_connections", "Open connections of the HTTP API"),
    ("anser_api_watches", "Open watches of the HTTP API"),
    ("anser_redis_last_refusal_seconds", "Unix time of the last refused command, by reason; 0 if none"),
    (
        "anser_collection_last_warning_seconds",
        "Unix time of the last write to a nearly full collection; 0 if none",
    ),
    ("anser_redis_connections", "Open Redis connections"),
    ("anser_redis_buffer_bytes", "Memory used by the buffers of Redis connections, in bytes"),
    (
        "anser_redis_requests_waiting",
        "Requests of the Redis gateway that wait for admission. If it stays above 0, clients send more than \
         the cluster executes",
    ),
];

const HISTOGRAMS: &[(&str, &str)] = &[
    (
        "anser_actor_handle_seconds",
        "Mean time per message, sampled once for each batch that an actor handles",
    ),
    ("anser_actor_drain_seconds", "Time for which an actor held its thread without yielding"),
    ("anser_request_seconds", "Client request latency, from arrival to reply"),
    (
        "anser_put_stage_seconds",
        "Time that a sample of the puts in available keyspaces spent in each stage, at the node that minted them",
    ),
    ("anser_siblings", "Siblings found per read"),
    ("anser_linearizable_batch", "Requests per decided proposal. High values mean a hot key"),
    ("anser_update_batch", "Requests per executed batch of updates. High values mean a hot key"),
    ("anser_commit_seconds", "Duration of a group commit, including its fsync"),
    ("anser_commit_batch", "Records per group commit"),
];

/// Registers the help texts with the current recorder.
pub(super) fn describe() {
    for &(name, help) in COUNTERS {
        describe_counter!(name, help);
    }
    for &(name, help) in GAUGES {
        describe_gauge!(name, help);
    }
    for &(name, help) in HISTOGRAMS {
        describe_histogram!(name, help);
    }
}
