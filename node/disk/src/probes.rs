//! Instrumentation of disk calls: detects a hung disk, and injects latency for fault tests.
//!
//! A system call to a hung disk never returns and cannot be cancelled, so each thread records when its call
//! began, and an observer checks from outside.
//!
//! The injected delay exists only with the `faults` feature. It applies at the trees and the witness, below
//! the disk threads, so that it would also stall an actor thread that accessed the disk directly.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// More than the number of disk threads. Of two threads that share a slot, one may hide the other.
const SLOTS: usize = 32;

static SLOTS_GIVEN: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SLOT: usize = SLOTS_GIVEN.fetch_add(1, Relaxed) % SLOTS;
}

/// The start times of the disk calls in flight, and the injected delay. Clones share both.
#[derive(Clone, Debug)]
pub(super) struct DiskProbes {
    began: Instant,
    /// Per thread: milliseconds from `began` to the start of its call, or 0 if it has none.
    since_ms: Arc<[AtomicU64; SLOTS]>,
    /// Added to every read, write and sync.
    delay_ms: Arc<AtomicU64>,
}

/// Marks a disk call as in flight until dropped.
pub(super) struct PendingCall<'a>(Option<&'a AtomicU64>);

impl Default for DiskProbes {
    fn default() -> DiskProbes {
        DiskProbes { began: Instant::now(), since_ms: Arc::default(), delay_ms: Arc::default() }
    }
}

impl DiskProbes {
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

    /// Like [`DiskProbes::begin`], and then sleeps for the injected delay.
    pub fn begin_delayed(&self) -> PendingCall<'_> {
        let call = self.begin();
        self.delay();
        call
    }

    #[cfg(feature = "faults")]
    pub fn set_delay(&self, delay_ms: u64) {
        self.delay_ms.store(delay_ms, Relaxed);
    }

    pub fn is_delayed(&self) -> bool {
        cfg!(feature = "faults") && self.delay_ms.load(Relaxed) > 0
    }

    /// Sleeps for the injected delay.
    pub fn delay(&self) {
        if self.is_delayed() {
            std::thread::sleep(Duration::from_millis(self.delay_ms.load(Relaxed)));
        }
    }

    /// The age of the oldest call in flight.
    pub fn oldest_call_age(&self) -> Duration {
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
        let probes = DiskProbes::default();
        assert_eq!(probes.oldest_call_age(), Duration::ZERO);
        let call = probes.begin();
        let begun = Instant::now();
        while probes.oldest_call_age() < Duration::from_millis(20) {
            // A nested call neither ends nor restarts the outer one.
            drop(probes.begin());
            assert!(begun.elapsed() < Duration::from_secs(10));
        }
        drop(call);
        assert_eq!(probes.oldest_call_age(), Duration::ZERO);
    }
}
