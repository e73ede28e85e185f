//! Decides which LSNs a compaction keeps for change feeds. A purge marker stays as long as its LSN.
//!
//! Invariant (I-284): an entry above its keyspace's horizon keeps its LSN, and so does one without a horizon.

use super::Compaction;
use crate::merkle_deltas::tree_of;
use anser_machine::{FeedHorizons, Lsn};

impl Compaction {
    /// Allows the compaction to omit the LSNs and the purge markers up to these horizons.
    #[must_use]
    pub fn with_horizons(self, horizons: FeedHorizons) -> Compaction {
        Compaction { horizons, ..self }
    }

    /// The LSN of an entry in the output. Only the oldest run loses LSNs, so that no entry looks older than
    /// one that it supersedes.
    pub(super) fn retained_lsn(&self, key: &[u8], lsn: Lsn) -> Lsn {
        if lsn == Lsn::NONE || !self.is_oldest {
            return lsn;
        }
        let horizon = tree_of(key).and_then(|(tree, _)| self.horizons.get(&tree.keyspace));
        if horizon.is_some_and(|horizon| lsn <= *horizon) { Lsn::NONE } else { lsn }
    }
}
