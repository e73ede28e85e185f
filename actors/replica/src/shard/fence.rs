//! What a shard fences off of the past, for all of its copies.
//!
//! Keeps I-24 (rounds only grow). It is durable with the cell of copies ([`crate::shard::status`]).

use anser_model::{GcGeneration, Hlc};
use serde::{Deserialize, Serialize};

/// Both only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fence {
    /// Operations begun in an earlier round are refused: what they carry may be older than what was forgotten since.
    pub gc_generation: GcGeneration,
    /// Writes first tried at or before it are refused: their retries can't be told from new ones any more.
    pub floor: Hlc,
}

impl Fence {
    /// The higher one of each.
    #[must_use]
    pub fn raised(self, to: Fence) -> Fence {
        Fence { gc_generation: self.gc_generation.max(to.gc_generation), floor: self.floor.max(to.floor) }
    }
}
