//! The GC fence: the age limits below which a shard refuses messages.
//!
//! Invariant (I-24): the GC generation never decreases. The fence is persisted with the replica status. The
//! simulator has no dedicated check.

use anser_model::{GcGeneration, Hlc};
use serde::{Deserialize, Serialize};

/// The fence of all replicas in a shard. Both fields only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fence {
    /// Requests of an older GC generation are refused, since they may carry versions whose tombstones have
    /// been erased.
    pub gc_generation: GcGeneration,
    /// Writes first attempted at or before this time are refused, since their retries can no longer be
    /// recognised.
    pub floor: Hlc,
}

impl Fence {
    /// The field-wise maximum of two fences.
    #[must_use]
    pub fn raised(self, to: Fence) -> Fence {
        Fence { gc_generation: self.gc_generation.max(to.gc_generation), floor: self.floor.max(to.floor) }
    }
}
