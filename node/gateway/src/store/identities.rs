//! The request IDs and timestamps of the gateway's writes.
//!
//! Invariant: no ID repeats, also after a restart. A timestamp follows every earlier reply, so that of two
//! consecutive writes through this gateway the second wins, whichever threads serve them.
//!
//! Not a writer per thread: after the clock was set back, a replica recognizes the later of two writes only
//! by their common writer and its sequence numbers. Otherwise it acknowledges that write as superseded.

use anser_model::{Hlc, RequestId};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// Nodes reject a timestamp that is further ahead of their clock.
const AHEAD_MS_MAX: u64 = 1000;

/// Issues request IDs and timestamps. Every request changes it, so it has its own cache line.
#[repr(align(128))]
pub(super) struct Identities {
    writer: u128,
    seq: AtomicU64,
    /// The latest [`Hlc`].
    last: AtomicU64,
}

impl Identities {
    /// `writer` must be random.
    pub(super) fn new(writer: u128) -> Identities {
        Identities { writer, seq: AtomicU64::new(0), last: AtomicU64::new(0) }
    }

    /// The identity of a new request.
    pub(super) fn issue(&self, wall_ms: impl Fn() -> u64) -> (RequestId, Hlc) {
        self.issue_after(wall_ms(), wall_ms)
    }

    /// Like [`Identities::issue`], given a recent time. It reads the clock only if that time is in doubt.
    pub(super) fn issue_after(&self, recent_ms: u64, wall_ms: impl Fn() -> u64) -> (RequestId, Hlc) {
        // A round is repeated only if another thread has made progress.
        loop {
            let last = Hlc(self.last.load(SeqCst));
            // A timestamp that is further ahead comes from a wall clock that has since been corrected.
            let is_plausible_at = |now_ms: u64| last.ms() <= now_ms.saturating_add(AHEAD_MS_MAX);
            // Only a time that is read after `last` can show that. An older one could look the same.
            let now_ms = if is_plausible_at(recent_ms) { recent_ms } else { wall_ms() };
            let is_plausible = is_plausible_at(now_ms);
            let issued = if is_plausible { last.tick(now_ms) } else { Hlc::default().tick(now_ms) };
            // Each round draws a new number, so that numbers and timestamps have the same order.
            let seq = self.seq.fetch_add(1, SeqCst) + 1;
            if self.last.compare_exchange(last.0, issued.0, SeqCst, SeqCst).is_ok() {
                return (RequestId { writer: self.writer, seq }, issued);
            }
        }
    }

    /// The identity of a write whose timestamp was refused, given the time in the refusal.
    pub(super) fn reissue(
        &self,
        refused: Hlc,
        node_ms: Option<u64>,
        wall_ms: impl Fn() -> u64,
    ) -> (RequestId, Hlc) {
        match node_ms {
            // The version to supersede is ahead, perhaps from a wrong clock. Only this write jumps ahead.
            Some(node_ms) if refused.ms() < node_ms => {
                let (rid, issued) = self.issue(wall_ms);
                (rid, issued.max(Hlc::from_ms(node_ms)))
            }
            Some(_) => {
                self.last.store(0, SeqCst);
                self.issue(wall_ms)
            }
            None => self.issue(wall_ms),
        }
    }

    /// Advances to the clock in a reply.
    pub(super) fn follow(&self, clock: Hlc) {
        // A load leaves the cache line with the other threads.
        if clock.0 > self.last.load(SeqCst) {
            self.last.fetch_max(clock.0, SeqCst);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_follow_replies_and_a_corrected_wall_clock() {
        let identities = Identities::new(1);
        let first = identities.issue(|| 50_000);
        let second = identities.issue(|| 50_000);
        assert!(first.0 != second.0 && first.1 < second.1);
        identities.follow(Hlc::from_ms(50_900));
        assert!(identities.issue(|| 50_001).1 > Hlc::from_ms(50_900));
        assert_eq!(identities.issue(|| 10_000).1.ms(), 10_000);
    }

    #[test]
    fn overtaken_thread_does_not_set_the_clock_back() {
        let identities = Identities::new(1);
        let overtaking = std::cell::OnceCell::new();
        let (rid, issued) = identities.issue(|| {
            let now_ms = if overtaking.get().is_none() { 1_000 } else { 5_000 };
            overtaking.get_or_init(|| identities.issue(|| 5_000));
            now_ms
        });
        let (earlier_rid, earlier) = overtaking.into_inner().unwrap();
        assert!(rid.seq > earlier_rid.seq && issued > earlier);
    }

    #[test]
    fn only_the_reissued_write_jumps_ahead() {
        let identities = Identities::new(1);
        let (_, refused) = identities.issue(|| 1_000);
        assert_eq!(identities.reissue(refused, Some(1_800), || 1_001).1.ms(), 1_800);
        assert_eq!(identities.issue(|| 1_002).1.ms(), 1_002);
        identities.follow(Hlc::from_ms(2_000));
        let (_, refused) = identities.issue(|| 1_003);
        assert_eq!(identities.reissue(refused, Some(990), || 1_004).1.ms(), 1_004);
    }
}
