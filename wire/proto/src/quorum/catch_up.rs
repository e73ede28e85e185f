//! The requests by which a client brings its writes from another data centre to the receiver's.

use anser_model::ring::{DcName, Record};
use anser_model::{Key, KeyspaceName, Level, NodeId, PartitionId, RingVersion};
use serde::{Deserialize, Serialize};

/// The most repairs that a node runs at once to catch up. A repair of equal trees takes a round trip, and
/// each keyspace needs thousands.
pub const CATCH_UP_REPAIRS_MAX: usize = 256;

/// Asks whether a node's replicas have the earlier writes of another data centre. If that is not known, the
/// node starts to fetch them. The reply does not wait.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatchUpRequest {
    /// The keyspace of the writes.
    pub keyspace: KeyspaceName,
    /// The data centre that acknowledged them.
    pub from: DcName,
    /// The ring version by which the client counts the replies. A node with another one answers `false`.
    pub ring_version: RingVersion,
    /// The writes were acknowledged at least this long ago. An age needs no common clock, and stays valid if
    /// the node restarts. `None` only asks whether the node is ready.
    pub age_ms: Option<u64>,
    /// Whether some writes may be on fewer than a majority of that data centre's replicas.
    pub has_weak_writes: bool,
    /// Whether the node answers for its whole data centre, because the client reaches too few nodes there.
    pub is_for_site: bool,
}

/// A client's request, which a node passes on within its data centre.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayedCatchUp {
    /// The client's request.
    pub request: CatchUpRequest,
    /// The time on the relaying node's monotonic clock.
    pub sent_at_us: u64,
}

/// Reads a key from a majority of its replicas in another data centre, and stores the result on a majority
/// in the coordinator's. It is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRequest {
    /// The keyspace of the key.
    pub keyspace: KeyspaceName,
    /// The key to copy.
    pub key: Key,
    /// The data centre to read from.
    pub from: DcName,
}

/// Whether every read at `local_quorum` in `home` includes one of the `nodes`. False for a home without
/// replicas.
pub fn covers_local_reads(nodes: &[NodeId], keyspace: &KeyspaceName, home: &DcName, record: &Record) -> bool {
    let Some(keyspace) = record.keyspace(keyspace) else { return false };
    (0..record.partitions).all(|partition| {
        let replicas = record.placement.sites(&keyspace.replicas, PartitionId(partition));
        Level::LocalQuorum.need(&replicas, home).is_ok_and(|need| need.met_by(nodes))
    })
}
