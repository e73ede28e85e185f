//! The gateway's part in a shortage of disk space: it remembers that moves lack room, and has the refusal of
//! a large addition kept.
//!
//! Invariant (I-423): a large addition in doubt gets a definite answer, like a pop.

use super::{Store, WriteKind};
use anser_model::types::operation::Command;
use std::sync::atomic::Ordering::Relaxed;

/// The time for which a refused move explains contention. It outlasts several attempts of a waiting move.
const SHORTAGE_MEMORY_MS: u64 = 30_000;
/// Full disks can refuse a larger addition so late that its first attempt has timed out.
const PROMPT_ADDITION_BYTES_MAX: usize = 1 << 20;

impl Store {
    /// Records that replicas have refused a move for lack of space.
    pub(super) fn record_refused_move(&self) {
        self.node_wide().short_of_room_until.fetch_max(self.tick().plus_ms(SHORTAGE_MEMORY_MS).0, Relaxed);
    }

    /// Whether a move through this node has recently been refused for lack of space.
    pub(crate) fn do_moves_lack_room(&self) -> bool {
        self.tick().0 < self.node_wide().short_of_room_until.load(Relaxed)
    }
}

/// Whether a request of this size is large, and replaces no data. Only a kept refusal of its retry proves
/// that its first attempt has no effect.
pub(super) fn is_large_addition(commands: &[Command], bytes: usize) -> bool {
    bytes > PROMPT_ADDITION_BYTES_MAX
        && commands.iter().all(|command| WriteKind::of(command) != WriteKind::Other)
}
