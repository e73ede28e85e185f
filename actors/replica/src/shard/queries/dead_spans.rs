//! The dead spans of a shard: intervals of stored keys that a range query has read, and found
//! [skippable](skippable_from_ms). Later queries pass them without listing their keys again.
//!
//! Invariant (I-51): every stored entry within a span is skippable. Spans never overlap.
//!
//! Spans live only in memory, and forgetting one costs only time. Compactions and drops of trees need not
//! touch them, since an absent key is skippable too.

use alloc::collections::BTreeMap;
use anser_machine::{Lsn, MemtableKey};
use anser_model::KeyState;
use anser_storage::StoreKey;
use bytes::Bytes;
use core::ops::Range;

/// Maximum size of all spans. The least recently used one goes first.
const BYTES_MAX: usize = 1 << 20;
/// Memory used by a span in addition to its bounds.
const SPAN_OVERHEAD_BYTES: usize = 256;

/// An interval of encoded store keys without a live key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeadSpan {
    pub keys: Range<Bytes>,
    /// The span's entries are durable once the log is synced through this position.
    pub lsn: Option<Lsn>,
}

/// The dead spans of a shard.
#[derive(Debug, Default)]
pub(crate) struct DeadSpans {
    /// Each span with the number of its last use, by its lower bound. Every write searches it, and these
    /// keys compare without following a pointer.
    spans: BTreeMap<MemtableKey, (DeadSpan, u64)>,
    /// The lower bounds, by the number of their last use.
    by_use: BTreeMap<u64, MemtableKey>,
    last_use: u64,
    bytes: usize,
    /// All values within the spans have expired by this Unix time.
    expired_by_ms: u64,
}

/// The Unix time from which a state is skippable: neither it nor its merge with other skippable states has a
/// visible value. `None` if that time never comes.
///
/// A state with cells never is, since two dead ones can merge into a live one, such as an expired set and its
/// renewal. Nor is a register, whose tombstone may be undecided.
pub(crate) fn skippable_from_ms(state: &KeyState) -> Option<u64> {
    if state.has_cells() || state.register().is_some() {
        return None;
    }
    if state.has_value() { state.dead_from_ms() } else { Some(0) }
}

impl DeadSpan {
    fn bytes(&self) -> usize {
        self.keys.start.len() + self.keys.end.len() + SPAN_OVERHEAD_BYTES
    }
}

impl DeadSpans {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Whether a span overlaps an interval, or adjoins it.
    pub fn touches(&self, keys: &Range<Bytes>) -> bool {
        self.last_touching(keys).is_some()
    }

    /// Records a run of skippable entries, whose values have expired by `expired_by_ms`. `examined` includes
    /// the run, and has no other entries. Joins all spans that touch `examined`, and returns the result.
    pub fn record(&mut self, mut run: DeadSpan, examined: &Range<Bytes>, expired_by_ms: u64) -> DeadSpan {
        while let Some(start) = self.last_touching(examined).cloned()
            && let Some(known) = self.remove(&start)
        {
            run.keys.start = run.keys.start.min(known.keys.start);
            run.keys.end = run.keys.end.max(known.keys.end);
            run.lsn = run.lsn.max(known.lsn);
        }
        self.expired_by_ms = self.expired_by_ms.max(expired_by_ms);
        self.insert(run.clone());
        run
    }

    /// Splits the span around a key, unless the key's new state is skippable at any time.
    pub fn on_write(&mut self, key: &StoreKey, state: &[u8]) {
        let Some((start, (span, _))) = self.spans.range(..=key.memtable_key()).next_back() else { return };
        if !span.keys.contains(key.as_bytes()) {
            return;
        }
        // GC rewrites every tombstone as a purge marker, which must not cost the span. The write need not be
        // durable, since the state that it replaces is skippable too.
        if KeyState::decode_without_values(state).is_ok_and(|state| skippable_from_ms(&state) == Some(0)) {
            return;
        }
        let start = start.clone();
        let Some(DeadSpan { keys, lsn }) = self.remove(&start) else { return };
        // The key may share its buffer with a message.
        let below = Bytes::copy_from_slice(key.as_bytes());
        self.insert(DeadSpan { keys: keys.start..below, lsn });
        self.insert(DeadSpan { keys: key.behind()..keys.end, lsn });
    }

    /// Forgets all spans if the confirmed time has fallen back so far that one of their values is visible.
    pub fn check_clock(&mut self, confirmed_ms: u64) {
        if confirmed_ms < self.expired_by_ms {
            self.clear();
        }
    }

    pub fn clear(&mut self) {
        *self = DeadSpans::default();
    }

    /// The lower bound of the last span that touches an interval.
    fn last_touching(&self, keys: &Range<Bytes>) -> Option<&MemtableKey> {
        let (start, (span, _)) = self.spans.range(..=MemtableKey::from(keys.end.clone())).next_back()?;
        (span.keys.end >= keys.start).then_some(start)
    }

    fn insert(&mut self, span: DeadSpan) {
        if span.keys.is_empty() {
            return;
        }
        let start = MemtableKey::from(span.keys.start.clone());
        self.last_use += 1;
        self.bytes += span.bytes();
        self.by_use.insert(self.last_use, start.clone());
        self.spans.insert(start, (span, self.last_use));
        while self.bytes > BYTES_MAX
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, start: &MemtableKey) -> Option<DeadSpan> {
        let (span, last_use) = self.spans.remove(start)?;
        self.by_use.remove(&last_use);
        self.bytes -= span.bytes();
        Some(span)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{KEYSPACE, foreign, key};
    use anser_model::PartitionId;

    fn at(number: u32) -> StoreKey {
        StoreKey::new(PartitionId(1), KEYSPACE, Default::default(), &key(&format!("{number:06}")))
    }

    fn keys(first: u32, last: u32) -> Range<Bytes> {
        at(first).as_bytes().clone()..at(last).behind()
    }

    fn record(spans: &mut DeadSpans, first: u32, last: u32, lsn: u64) -> DeadSpan {
        spans.record(DeadSpan { keys: keys(first, last), lsn: Some(Lsn(lsn)) }, &keys(first, last), 0)
    }

    #[test]
    fn run_joins_the_spans_that_it_touches_and_keeps_their_highest_lsn() {
        let mut spans = DeadSpans::default();
        for (first, last, lsn) in [(0, 1, 9), (3, 4, 1), (6, 6, 7), (8, 9, 2), (11, 12, 9)] {
            record(&mut spans, first, last, lsn);
        }
        assert_eq!(record(&mut spans, 4, 8, 3), DeadSpan { keys: keys(3, 9), lsn: Some(Lsn(7)) });
        assert_eq!((spans.spans.len(), spans.by_use.len()), (3, 3));
    }

    #[test]
    fn value_at_the_only_key_of_a_span_removes_it() {
        let mut spans = DeadSpans::default();
        record(&mut spans, 5, 5, 1);
        spans.on_write(&at(5), &foreign(1, "v").encode());
        assert!(spans.is_empty() && spans.by_use.is_empty());
        assert_eq!(spans.bytes, 0);
    }

    #[test]
    fn least_recently_used_span_is_evicted_at_the_limit() {
        let mut spans = DeadSpans::default();
        for number in 1..10_000 {
            record(&mut spans, 0, 0, 1);
            record(&mut spans, number, number, 1);
            assert!(spans.bytes <= BYTES_MAX);
        }
        assert_eq!([0, 1, 9_999].map(|number| spans.touches(&keys(number, number))), [true, false, true]);
    }
}
