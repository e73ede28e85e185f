//! Limits the time for which holds pause a shard's writes. Any client with a read grant can request holds.
//!
//! A *pause* lasts while at least one hold does. Invariant (I-151): no pause exceeds [`HOLD_US_MAX`], and in
//! the long run pauses take at most one part in [`PAUSED_SHARE`] of the time.

use anser_proto::Tick;
use anser_proto::queries::pin::HOLD_US_MAX;

/// Pauses take at most this share (one in n) of the time.
const PAUSED_SHARE: u64 = 5;
/// After a quiet time, pauses may add up to this much without delay. That covers the retries of a cut even if
/// each runs into its timer, and a second backup.
const BURST_US: u64 = 5 * HOLD_US_MAX;
/// Each hold counts as this much in addition, since it may flush a memtable.
const HOLD_COST_US: u64 = 25_000;

/// The current pause, and the account of earlier ones.
#[derive(Debug, Default)]
pub(super) struct Pauses {
    began_at: Option<Tick>,
    /// The time by which the earlier pauses and holds amount to their share.
    balanced_at: Tick,
}

impl Pauses {
    /// Whether another hold may begin.
    pub fn admits_hold(&self, now: Tick) -> bool {
        self.balanced_at < now.plus_us(BURST_US * PAUSED_SHARE)
    }

    /// Begins a hold. It joins the current pause, if there is one.
    pub fn begin_hold(&mut self, now: Tick) {
        self.began_at.get_or_insert(now);
        self.charge(now, HOLD_COST_US);
    }

    /// When all holds must end.
    pub fn deadline(&self) -> Option<Tick> {
        self.began_at.map(|at| at.plus_us(HOLD_US_MAX))
    }

    /// The last hold has ended.
    pub fn end(&mut self, now: Tick) {
        if let Some(began_at) = self.began_at.take() {
            // A stalled process may end a pause late.
            self.charge(began_at, now.since_us(began_at).min(HOLD_US_MAX));
        }
    }

    fn charge(&mut self, from: Tick, us: u64) {
        self.balanced_at = self.balanced_at.max(from).plus_us(us * PAUSED_SHARE);
    }
}
