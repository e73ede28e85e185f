//! The part of tombstone GC that concerns cells.
//!
//! Invariant I-44: a replica erases a key only if no remaining cell can affect a value. After the erase, its
//! next write covers all its earlier cells. If one of them were a deadline, the merge would remove it from a
//! replica that has not erased the key yet, and the expired elements there would return. A *purge* therefore
//! stores the expiry and drops the deadlines on all replicas first.

use super::update::CellUpdate;
use super::{Cells, ExecutingReplica, Updated};
use crate::state::{KeyState, VersionBody};
use alloc::vec::Vec;

impl KeyState {
    /// Whether the key has cells, and also a value, a stub, an entry, an unspent share or a deadline.
    /// Tombstone GC must not erase such a key, even if it has expired.
    pub fn needs_purge(&self) -> bool {
        self.cells
            .as_ref()
            .is_some_and(|cells| !cells.deadlines.is_empty() || self.has_value() || self.has_stubs())
    }

    /// If the key [needs a purge](KeyState::needs_purge) and is absent, stores its expiry and drops its
    /// deadlines. Otherwise changes nothing. There are no replies.
    pub fn purge(&mut self, executor: &ExecutingReplica) -> Updated {
        let is_needed = self.needs_purge();
        let mut update = CellUpdate::new(self, executor);
        if is_needed {
            update.purge();
        }
        update.finish(Vec::new())
    }

    /// Whether neither state has cells, or both have the same cells and the same sweep.
    pub fn has_same_cells(&self, other: &KeyState) -> bool {
        self.cells == other.cells && (!self.has_cells() || self.swept() == other.swept())
    }

    /// [`KeyState::dead_from_ms`] of a state with these cells.
    pub(in crate::state) fn cells_dead_from_ms(&self, cells: &Cells) -> Option<u64> {
        let strings = self.live.iter().filter(|(_, version)| version.body != VersionBody::Tombstone);
        let strings = strings.map(|(_, version)| version.issued);
        let written = cells.summary.0.into_iter().flatten().chain(strings).max();
        let absent_from_ms = match written.filter(|written| *written >= self.swept()) {
            Some(written) => {
                self.sweeps().filter(|(_, swept)| written < *swept).map(|(at_ms, _)| at_ms).min()?
            }
            None => 0,
        };
        Some(absent_from_ms.max(self.newest().ms()))
    }
}
