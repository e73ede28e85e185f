//! Detects a hung disk. A system call to such a disk never returns and cannot be cancelled, so each thread
//! records when its call began, and an observer checks from outside.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// More than the number of disk threads. Of two threads that share a slot, one may hide the other.
const SLOTS: usize = 32;

static SLOTS_GIVEN: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SLOT: usize = SLOTS_GIVEN.fetch_add(1, Relaxed) % SLOTS;
}

/// The start times of the disk calls in flight, shared by all clones.
#[derive(Clone, Debug)]
pub(super) struct PendingCalls {
    began: Instant,
    /// Per thread: milliseconds from `began` to the start of its call, or 0 if it has none.
    since_ms: Arc<[AtomicU64; SLOTS]>,
}

/// Marks a disk call as in flight until dropped.
pub(super) struct PendingCall<'a>(Option<&'a AtomicU64>);

impl Default for PendingCalls {
    fn default() -> PendingCalls {
        PendingCalls { began: Instant::now(), since_ms: Arc::new([const { AtomicU64::new(0) }; SLOTS]) }
    }
}

impl PendingCalls {
    fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX).saturating_add(1)
    }

    /// Records the start of a call on this thread. A nested call keeps the outer call's start time.
    pub fn begin(&self) -> PendingCall<'_> {
        let slot = SLOT.with(|slot| self.since_ms.get(*slot));
        let slot = slot.filter(|since| since.load(Relaxed) == 0);
        slot.inspect(|since| since.store(self.now_ms(), Relaxed));
        PendingCall(slot)
    }

    /// The age of the oldest call in flight.
    pub fn longest(&self) -> Duration {
        let since = self.since_ms.iter().map(|since| since.load(Relaxed)).filter(|since| *since > 0).min();
        Duration::from_millis(since.map_or(0, |since| self.now_ms().saturating_sub(since)))
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        self.0.inspect(|since| since.store(0, Relaxed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_call_is_reported_until_it_returns() {
        let pending_calls = PendingCalls::default();
        assert_eq!(pending_calls.longest(), Duration::ZERO);
        let call = pending_calls.begin();
        let begun = Instant::now();
        while pending_calls.longest() < Duration::from_millis(20) {
            // A nested call neither ends nor restarts the outer one.
            drop(pending_calls.begin());
            assert!(begun.elapsed() < Duration::from_secs(10));
        }
        drop(call);
        assert_eq!(pending_calls.longest(), Duration::ZERO);
    }
}
