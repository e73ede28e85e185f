//! The request IDs and timestamps of the gateway's writes.
//!
//! Invariant: no ID repeats, also after a restart. A timestamp follows every earlier reply, so that of two
//! consecutive writes through this gateway the second wins.

use anser_model::{Hlc, RequestId};
use std::cell::Cell;

/// Nodes reject a timestamp that is further ahead of their clock.
const AHEAD_MS_MAX: u64 = 1000;

/// Issues request IDs and timestamps.
pub(super) struct Identities {
    writer: u128,
    seq: Cell<u64>,
    last: Cell<Hlc>,
}

impl Identities {
    /// `writer` must be random.
    pub(super) fn new(writer: u128) -> Identities {
        Identities { writer, seq: Cell::new(0), last: Cell::default() }
    }

    /// The identity of a new request.
    pub(super) fn issue(&self, now_ms: u64) -> (RequestId, Hlc) {
        self.seq.set(self.seq.get() + 1);
        // A timestamp that is further ahead comes from a wall clock that has since been corrected.
        let last = Some(self.last.get()).filter(|last| last.ms() <= now_ms.saturating_add(AHEAD_MS_MAX));
        self.last.set(last.unwrap_or_default().tick(now_ms));
        (RequestId { writer: self.writer, seq: self.seq.get() }, self.last.get())
    }

    /// The identity of a write whose timestamp was refused, given the time in the refusal.
    pub(super) fn reissue(&self, refused: Hlc, node_ms: Option<u64>, now_ms: u64) -> (RequestId, Hlc) {
        match node_ms {
            // The version to supersede is ahead, perhaps from a wrong clock. Only this write jumps ahead.
            Some(node_ms) if refused.ms() < node_ms => {
                let (rid, issued) = self.issue(now_ms);
                (rid, issued.max(Hlc::from_ms(node_ms)))
            }
            Some(_) => {
                self.last.take();
                self.issue(now_ms)
            }
            None => self.issue(now_ms),
        }
    }

    /// Advances to the clock in a reply.
    pub(super) fn follow(&self, clock: Hlc) {
        self.last.set(self.last.get().max(clock));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_follow_replies_and_a_corrected_wall_clock() {
        let identities = Identities::new(1);
        let first = identities.issue(50_000);
        let second = identities.issue(50_000);
        assert!(first.0 != second.0 && first.1 < second.1);
        identities.follow(Hlc::from_ms(50_900));
        assert!(identities.issue(50_001).1 > Hlc::from_ms(50_900));
        assert_eq!(identities.issue(10_000).1.ms(), 10_000);
    }

    #[test]
    fn only_the_reissued_write_jumps_ahead() {
        let identities = Identities::new(1);
        let (_, refused) = identities.issue(1_000);
        assert_eq!(identities.reissue(refused, Some(1_800), 1_001).1.ms(), 1_800);
        assert_eq!(identities.issue(1_002).1.ms(), 1_002);
        identities.follow(Hlc::from_ms(2_000));
        let (_, refused) = identities.issue(1_003);
        assert_eq!(identities.reissue(refused, Some(990), 1_004).1.ms(), 1_004);
    }
}
