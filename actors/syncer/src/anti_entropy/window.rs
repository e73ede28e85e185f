//! Throttles the repairs from one peer in another data centre.
//!
//! Under writes, most trees differ at any moment although nothing is missing, and repairing them all would
//! cost more than replicating the writes. So repairs only sample the differing trees until one finds missing
//! keys, and then run concurrently for as long as enough of them do.

use anser_proto::Tick;

/// The most concurrent repairs from one peer. Each has one page in flight.
const REPAIRS_MAX: u8 = 4;
/// Each repair that fetches keys pays for this many that do not.
const CREDIT_PER_FETCH: u8 = 8;
const CREDIT_MAX: u8 = 32;
/// The usual and the longest pause between two samples.
const PAUSE_MS: u64 = 1_500;
const PAUSE_MS_MAX: u64 = 10_000;
/// With many differing trees, pauses are shorter, so that they add up to at most this much for all trees.
const PASS_MS: u64 = 360_000;
/// A peer that is behind returns outdated states. Pauses limit those to this rate.
const WASTED_BYTES_PER_MS: u64 = 32;

#[derive(Debug, Default)]
pub(super) struct SyncWindow {
    credit: u8,
    paused_until: Tick,
}

impl SyncWindow {
    /// Whether another repair may start while `running` are in flight. An `urgent` one is not throttled.
    pub fn is_open(&self, now: Tick, running: usize, is_urgent: bool) -> bool {
        match is_urgent {
            true => running < usize::from(REPAIRS_MAX),
            false => self.paused_until <= now && running < usize::from(self.credit.clamp(1, REPAIRS_MAX)),
        }
    }

    /// A repair fetched missing keys.
    pub fn widen(&mut self) {
        self.credit = (self.credit + CREDIT_PER_FETCH).min(CREDIT_MAX);
        self.paused_until = Tick(0);
    }

    /// A repair failed, or read `wasted_bytes` without finding a missing key, while `queued` trees wait.
    pub fn narrow(&mut self, now: Tick, wasted_bytes: u64, queued: usize) {
        self.credit = self.credit.saturating_sub(1);
        if self.credit == 0 {
            let usual_ms = PAUSE_MS.min(PASS_MS / queued.max(1) as u64);
            self.paused_until =
                now.plus_ms((wasted_bytes / WASTED_BYTES_PER_MS).clamp(usual_ms, PAUSE_MS_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_shrinks_with_the_number_of_trees_and_grows_with_wasted_bytes() {
        for (queued, wasted_bytes, pause_ms) in [(0, 0, 1_500), (3_600, 0, 100), (3_600, 128_000, 4_000)] {
            let mut window = SyncWindow::default();
            window.narrow(Tick(0), wasted_bytes, queued);
            let is_open = |ms| window.is_open(Tick(0).plus_ms(ms), 0, false);
            assert_eq!([is_open(pause_ms - 1), is_open(pause_ms)], [false, true]);
        }
    }
}
