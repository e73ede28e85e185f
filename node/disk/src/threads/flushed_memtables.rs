//! Frees flushed memtables on the SSTable thread instead of the shard's.
//!
//! Dropping tens of thousands of entries takes milliseconds, during which the shard could serve no reads. So
//! the SSTable thread keeps a reference until the shard has released its own.

use crate::time_slice::ThreadSlice;
use anser_machine::FrozenMemtable;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The interval for checking whether a shard has released its reference.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum time to hold a memtable, since a stopped shard never releases it.
const HOLD_TIMEOUT: Duration = Duration::from_secs(1);
/// The next flush waits this long for the release, to avoid an extra memtable in memory.
const FLUSH_WAIT_MAX: Duration = Duration::from_millis(20);
/// The polling interval during that wait.
const FLUSH_WAIT_POLL: Duration = Duration::from_micros(500);

/// Flushed memtables, each with the time of its flush.
#[derive(Default)]
pub(super) struct FlushedMemtables(Vec<(Instant, Arc<FrozenMemtable>)>);

impl FlushedMemtables {
    pub fn hold(&mut self, frozen: Arc<FrozenMemtable>) {
        self.0.push((Instant::now(), frozen));
    }

    /// The time until the next check, if any memtable is held.
    pub fn next_poll(&self) -> Option<Duration> {
        (!self.0.is_empty()).then_some(POLL_INTERVAL)
    }

    /// Waits briefly for the shards to release their references, and frees the released memtables.
    pub fn wait(&mut self) {
        let begun = Instant::now();
        self.release();
        while !self.0.is_empty() && begun.elapsed() < FLUSH_WAIT_MAX {
            std::thread::park_timeout(FLUSH_WAIT_POLL);
            self.release();
        }
    }

    /// Frees the memtables that have no other reference, and releases those held for too long.
    pub fn release(&mut self) {
        let due = |(since, frozen): &mut (Instant, Arc<FrozenMemtable>)| {
            Arc::strong_count(frozen) == 1 || since.elapsed() >= HOLD_TIMEOUT
        };
        for (_, frozen) in self.0.extract_if(.., due) {
            let Some(FrozenMemtable { entries, .. }) = Arc::into_inner(frozen) else { continue };
            let slice = ThreadSlice::begin();
            entries.into_all().for_each(|entry| {
                drop(entry);
                slice.yield_if_over();
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memtable_is_held_until_released_or_timed_out() {
        let mut flushed = FlushedMemtables::default();
        assert_eq!(flushed.next_poll(), None);
        let frozen = Arc::new(FrozenMemtable::default());
        let others = Arc::downgrade(&frozen);
        flushed.hold(frozen.clone());
        flushed.release();
        assert_eq!(
            (others.strong_count(), flushed.next_poll()),
            (2, Some(POLL_INTERVAL)),
            "a shard still holds it"
        );
        drop(frozen);
        flushed.release();
        assert_eq!((others.strong_count(), flushed.next_poll()), (0, None));
        let kept = Arc::new(FrozenMemtable::default());
        flushed.0.push((Instant::now().checked_sub(HOLD_TIMEOUT).unwrap(), kept.clone()));
        flushed.release();
        assert_eq!(
            (Arc::strong_count(&kept), flushed.next_poll()),
            (1, None),
            "the remaining owner keeps it"
        );
    }
}
