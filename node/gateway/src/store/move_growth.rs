//! Bounds the data that the moves of this node's clients add while disk space is low.
//!
//! Invariant (I-366): their net growth during one shortage is bounded. A backlog of jobs that each leave a
//! result would otherwise use up the space that compaction needs to end the shortage.

use super::Store;
use anser_proto::Tick;
use std::sync::{Mutex, PoisonError};

const GROWTH_BYTES_MAX: usize = 4 << 20;
/// A shortage counts as over after this time without a move. Refused workers try again much sooner.
const QUIET_MS: u64 = 600_000;

/// The moves of the current shortage.
#[derive(Default)]
pub(super) struct MoveGrowth(Mutex<Option<Shortage>>);

struct Shortage {
    grown_bytes: usize,
    last_move_at: Tick,
}

impl MoveGrowth {
    fn admit(&self, growth_bytes: isize, now: Tick) -> bool {
        let mut shortage = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let current = shortage.take().filter(|shortage| now < shortage.last_move_at.plus_ms(QUIET_MS));
        let before = current.map_or(0, |shortage| shortage.grown_bytes);
        let after = before.saturating_add_signed(growth_bytes);
        let is_admitted = after <= GROWTH_BYTES_MAX;
        let grown_bytes = if is_admitted { after } else { before };
        *shortage = Some(Shortage { grown_bytes, last_move_at: now });
        is_admitted
    }
}

impl Store {
    /// Whether a move may commit on nearly full disks. If so, its growth is counted. Negative growth makes
    /// room for later moves.
    pub(crate) fn admit_move(&self, growth_bytes: isize) -> bool {
        self.node_wide().move_growth.admit(growth_bytes, self.tick())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_of_one_shortage_add_a_bounded_size() {
        let growth = MoveGrowth::default();
        let mut now = Tick(1);
        assert!(growth.admit(GROWTH_BYTES_MAX.cast_signed(), now));
        for _ in 0..3 {
            now = now.plus_ms(QUIET_MS - 1);
            assert!(!growth.admit(1, now), "a refused move prolongs the shortage");
        }
        let admitted = [0, -10, 11, 10, 1].map(|bytes| growth.admit(bytes, now));
        assert_eq!(admitted, [true, true, false, true, false]);
        assert!(growth.admit(1, now.plus_ms(QUIET_MS)));
    }
}
