//! The location of a key, which requests to its replicas carry.

use anser_model::{GcGeneration, KeyspaceId, PartitionId};
use serde::{Deserialize, Serialize};

/// The keyspace and partition of a key, with the GC generation in which the operation started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLocation {
    /// The key's keyspace.
    pub keyspace: KeyspaceId,
    /// The key's partition.
    pub partition: PartitionId,
    /// The partition's GC generation on the sender's node when the operation started.
    pub gc_generation: GcGeneration,
}
