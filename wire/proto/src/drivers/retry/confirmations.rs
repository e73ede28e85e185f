//! The confirmations that a receiver owes for kept replies, and the times at which they are due.
//!
//! A confirmation usually travels with the key's next kept request, which costs no round. It needs a request
//! of its own after a pause, or if its reply is large. A lost one only leaves its reply until that is
//! dropped.

use crate::Tick;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::backoff;
use anser_model::state::register::{CONFIRMATIONS_MAX, KEPT_BYTES_MIN, ReplyConfirmation};

/// How long a confirmation waits for the key's next request.
const WAIT_MS: u64 = 1_000;
/// A key's confirmations are due at once if their replies have this size. Every proposal stores and sends
/// those replies, and the receiver's next pops may be waiting for their room.
const URGENT_BYTES: usize = 64 << 10;
/// The range of the pause after a failed request.
const PAUSE_MS_FIRST: u64 = 100;
const PAUSE_MS_MAX: u64 = 10_000;
/// Most confirmations in a queue. Further ones are discarded.
const QUEUED_MAX: usize = 1 << 16;

/// The confirmations of each key `K`, with the context `C` that their request needs.
#[derive(Debug)]
pub struct ConfirmationQueue<K, C> {
    keys: BTreeMap<K, Owed<C>>,
    due: BTreeSet<(Tick, K)>,
    queued: usize,
    failures_max: u32,
}

#[derive(Debug)]
struct Owed<C> {
    context: C,
    confirmations: Vec<ReplyConfirmation>,
    reply_bytes: usize,
    due_at: Tick,
    failures: u32,
}

/// Confirmations that need a request of their own.
#[derive(Debug)]
pub struct DueConfirmations<K, C> {
    /// Their key.
    pub key: K,
    /// The context of the latest one.
    pub context: C,
    /// At most [`CONFIRMATIONS_MAX`].
    pub confirmations: Vec<ReplyConfirmation>,
    failures: u32,
}

impl<K: Clone + Ord, C: Clone> ConfirmationQueue<K, C> {
    /// A queue that discards a confirmation once this many requests for it have failed.
    pub fn new(failures_max: u32) -> Self {
        ConfirmationQueue { keys: BTreeMap::new(), due: BTreeSet::new(), queued: 0, failures_max }
    }

    /// Adds the confirmations of a request that has ended with replies of this size.
    pub fn push(
        &mut self,
        key: K,
        context: C,
        confirmations: Vec<ReplyConfirmation>,
        bytes: usize,
        now: Tick,
    ) {
        let reply_bytes = bytes.max(confirmations.len() * KEPT_BYTES_MIN);
        let owed = Owed { context, confirmations, reply_bytes, due_at: now.plus_ms(WAIT_MS), failures: 0 };
        self.add(key, owed, now);
    }

    /// Adds confirmations again whose own request has failed.
    pub fn put_back(&mut self, due: DueConfirmations<K, C>, now: Tick) {
        let DueConfirmations { key, context, confirmations, failures } = due;
        let due_at = now.plus_ms(backoff(PAUSE_MS_FIRST, PAUSE_MS_MAX, failures));
        if failures + 1 < self.failures_max {
            self.add(
                key,
                Owed { context, confirmations, reply_bytes: 0, due_at, failures: failures + 1 },
                now,
            );
        }
    }

    /// Removes as many confirmations of a key as one request can carry.
    pub fn take(&mut self, key: &K) -> Vec<ReplyConfirmation> {
        let Some(owed) = self.keys.get_mut(key) else { return Vec::new() };
        let taken = owed.confirmations.split_off(owed.confirmations.len().saturating_sub(CONFIRMATIONS_MAX));
        self.queued -= taken.len();
        if owed.confirmations.is_empty() {
            self.due.remove(&(owed.due_at, key.clone()));
            self.keys.remove(key);
        }
        taken
    }

    /// The number of confirmations.
    pub fn queued(&self) -> usize {
        self.queued
    }

    /// When [`ConfirmationQueue::take_due`] has a result; `None` if the queue is empty.
    pub fn next_due(&self) -> Option<Tick> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Removes the confirmations that have been due for the longest time.
    pub fn take_due(&mut self, now: Tick) -> Option<DueConfirmations<K, C>> {
        let (_, key) = self.due.first().filter(|(at, _)| *at <= now)?.clone();
        let owed = self.keys.get(&key)?;
        let context = owed.context.clone();
        let failures = owed.failures;
        Some(DueConfirmations { confirmations: self.take(&key), key, context, failures })
    }

    /// Removes the confirmations that are due next, however far off that is, for a receiver that stops.
    pub fn take_next(&mut self) -> Option<DueConfirmations<K, C>> {
        self.take_due(self.next_due()?)
    }

    fn add(&mut self, key: K, mut owed: Owed<C>, now: Tick) {
        if owed.confirmations.is_empty() || self.queued + owed.confirmations.len() > QUEUED_MAX {
            return;
        }
        self.queued += owed.confirmations.len();
        if let Some(mut earlier) = self.keys.remove(&key) {
            self.due.remove(&(earlier.due_at, key.clone()));
            earlier.confirmations.append(&mut owed.confirmations);
            owed.confirmations = earlier.confirmations;
            owed.reply_bytes += earlier.reply_bytes;
            owed.due_at = owed.due_at.min(earlier.due_at);
            owed.failures = owed.failures.min(earlier.failures);
        }
        if owed.reply_bytes >= URGENT_BYTES {
            owed.due_at = owed.due_at.min(now);
        }
        self.due.insert((owed.due_at, key.clone()));
        self.keys.insert(key, owed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::Hlc;

    type Queue = ConfirmationQueue<&'static str, ()>;

    fn confirmations(hashes: core::ops::Range<u64>) -> Vec<ReplyConfirmation> {
        hashes.map(|hash| ReplyConfirmation { hash, latest: Hlc(1) }).collect()
    }

    #[test]
    fn confirmation_waits_for_the_next_request_of_its_key() {
        let mut queue = Queue::new(3);
        queue.push("a", (), confirmations(0..1), 10, Tick(0));
        queue.push("b", (), confirmations(1..2), 10, Tick(5));
        queue.push("a", (), confirmations(2..3), 10, Tick(9));
        assert_eq!(queue.next_due(), Some(Tick(0).plus_ms(WAIT_MS)));
        assert_eq!(queue.take(&"a"), [confirmations(0..1), confirmations(2..3)].concat());
        assert!(queue.take_due(Tick(4).plus_ms(WAIT_MS)).is_none());
        assert_eq!(queue.take_due(Tick(5).plus_ms(WAIT_MS)).unwrap().confirmations, confirmations(1..2));
        assert_eq!((queue.next_due(), queue.queued), (None, 0));
    }

    #[test]
    fn large_or_many_replies_are_confirmed_at_once() {
        for (count, bytes) in [(1, URGENT_BYTES), ((URGENT_BYTES / KEPT_BYTES_MIN) as u64, 0)] {
            let mut queue = Queue::new(3);
            (0..count).for_each(|hash| queue.push("a", (), confirmations(hash..hash + 1), bytes, Tick(7)));
            assert_eq!(queue.take_due(Tick(7)).unwrap().confirmations, confirmations(0..count));
        }
    }

    #[test]
    fn failed_confirmations_back_off_and_are_discarded_in_the_end() {
        let mut queue = Queue::new(3);
        queue.push("a", (), confirmations(0..1), URGENT_BYTES, Tick(0));
        let mut times_ms = Vec::new();
        while let Some(now) = queue.next_due() {
            times_ms.push(now.0 / 1000);
            let due = queue.take_due(now).unwrap();
            queue.put_back(due, now);
        }
        assert_eq!(times_ms, [0, 100, 300]);
    }

    #[test]
    fn queue_and_requests_are_bounded() {
        let mut queue = Queue::new(3);
        queue.push("a", (), confirmations(0..QUEUED_MAX as u64), 0, Tick(0));
        queue.push("b", (), confirmations(0..1), 0, Tick(0));
        let sizes: Vec<_> =
            core::iter::from_fn(|| queue.take_next()).map(|due| due.confirmations.len()).collect();
        assert_eq!(sizes, [CONFIRMATIONS_MAX; QUEUED_MAX / CONFIRMATIONS_MAX]);
    }
}
