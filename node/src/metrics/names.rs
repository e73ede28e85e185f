//! What each metric means, as the metrics page tells it.

use metrics::{describe_counter, describe_gauge, describe_histogram};

/// Counters: name and meaning.
const COUNTERS: [(&str, &str); 19] = [
    ("anser_actor_messages_total", "Messages that an actor has handled, by their kind"),
    ("anser_actor_restarts_total", "Restarts of an actor's machine, by their cause"),
    ("anser_requests_total", "Client requests that this node answered, by operation, keyspace and outcome"),
    ("anser_quorum_shortfalls_total", "Client requests whose consistency level was not met in time"),
    (
        "anser_extra_requests_total",
        "Replicas that gets asked beyond their level: since one was silent, or to learn how fast one is",
    ),
    ("anser_read_repairs_total", "Stale replicas that a read sent the merged state to"),
    ("anser_retries_known_total", "Retried writes that a replica recognised by their request id"),
    ("anser_body_clashes_total", "Writes under one request id with different bodies: a defect in a client"),
    ("anser_bloom_total", "Bloom filter look-ups, by whether they ruled the table out"),
    ("anser_cache_total", "Block cache look-ups, by result"),
    ("anser_compaction_bytes_total", "Bytes that merges of tables have written"),
    ("anser_sync_rounds_total", "Times that all copies in common with another member were compared"),
    (
        "anser_sync_keys_repaired_total",
        "Keys that this node's copies lacked, or had less of, and read from others without a reader",
    ),
    ("anser_sync_bytes_total", "Bytes of keys and states that were read for them"),
    ("anser_hints_delivered_total", "Keys that other members have read of what was held for them here"),
    (
        "anser_ring_moves_total",
        "Copies of partitions that came to this node, or left it for good, by whether they did or were given up",
    ),
    ("anser_wire_bytes_total", "Bytes sent to and received from other nodes and clients, by class"),
    ("anser_access_denied_total", "Messages and connections that access control denied, by reason"),
    ("anser_wire_rejected_total", "Connections that were refused, by reason"),
];

/// Gauges: name and meaning.
const GAUGES: [(&str, &str); 23] = [
    ("anser_actor_mailbox_depth", "Messages that wait in an actor's mailbox"),
    ("anser_actors", "Actors of this node that are to work, by their kind"),
    ("anser_actor_up", "Whether an actor works (1) or has given up (0)"),
    ("anser_members", "Members of the cluster as this node sees them, by data centre and state"),
    ("anser_ring_step", "The newest step of the ring chain that this node has adopted"),
    ("anser_ring_moves", "Copies of partitions that are still to move in the whole cluster"),
    ("anser_partitions", "Partition replicas of this node, by state"),
    ("anser_memtable_bytes", "Bytes in memtables"),
    ("anser_tree_bytes", "Bytes of the copies' hash trees in memory"),
    ("anser_tombstones", "Tombstones and values with a TTL that tombstone GC is tracking"),
    ("anser_hints_pending", "Copies of a partition's keyspace that are held here for a member that was away"),
    ("anser_index_bytes", "Bytes of tables' indexes and filters in memory"),
    ("anser_sstables", "Tables on disk"),
    ("anser_disk_free_bytes", "Bytes free on the data folder's disk; 0 while it takes no writes"),
    ("anser_disk_reserve_bytes", "Bytes that are kept free: with less, writes are refused"),
    ("anser_memory_target_bytes", "What the process may hold in memory, as configured"),
    ("anser_disk_vacant_bytes", "Bytes of the tables' file that can be written to again"),
    ("anser_disk_bytes", "Bytes of the store's files"),
    ("anser_wire_rtt_seconds", "Round-trip time to a peer"),
    (
        "anser_replication_lag_seconds",
        "Age of the oldest unfinished anti-entropy comparison with the peer, or repair from it",
    ),
    (
        "anser_sync_oldest_seconds",
        "Since when copies were not compared with those of the member for which that is longest",
    ),
    (
        "anser_clock_ahead_seconds",
        "How far this node's clock is ahead of most members', where that is over a second",
    ),
    ("anser_certificate_expiry_seconds", "When this node's certificate expires, in seconds since 1970"),
];

/// Histograms: name and meaning.
const HISTOGRAMS: [(&str, &str); 6] = [
    (
        "anser_actor_handle_seconds",
        "Mean time per message, sampled once for each batch that an actor handles",
    ),
    ("anser_actor_drain_seconds", "Time for which an actor held its thread without a break"),
    ("anser_request_seconds", "Time from a client request's arrival to its answer"),
    ("anser_siblings", "Versions that a read found"),
    ("anser_commit_seconds", "Time of one group commit, its sync included"),
    ("anser_commit_batch", "Records in one group commit"),
];

/// Gives every metric its help text.
pub(super) fn describe() {
    for (name, meaning) in COUNTERS {
        describe_counter!(name, meaning);
    }
    for (name, meaning) in GAUGES {
        describe_gauge!(name, meaning);
    }
    for (name, meaning) in HISTOGRAMS {
        describe_histogram!(name, meaning);
    }
}
