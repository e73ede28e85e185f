//! The order of one connection's commands: a queue for each key.
//!
//! Invariant: a key has at most one running request, so its commands never overtake each other.

use anser_model::Key;
use foldhash::HashMap;
use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BinaryHeap, VecDeque};

/// The number of keys for which an idle connection keeps memory allocated.
const IDLE_KEYS_MAX: usize = 64;

/// Waiting work by key. A key is *ready* if it has waiting work and no running request.
pub(super) struct Lanes<T> {
    /// Has an entry for every key that is ready or running.
    queues: HashMap<Key, VecDeque<T>>,
    /// Ordered by the position of each key's first work. Replies leave in that order, so starting later work
    /// first would only accumulate them.
    ready: BinaryHeap<Reverse<(u64, Key)>>,
    position: fn(&T) -> u64,
}

impl<T> Lanes<T> {
    pub(super) fn new(position: fn(&T) -> u64) -> Lanes<T> {
        Lanes { queues: HashMap::default(), ready: BinaryHeap::new(), position }
    }

    /// Whether no work is waiting or running.
    pub(super) fn is_idle(&self) -> bool {
        self.queues.is_empty()
    }

    pub(super) fn has_waiting(&self) -> bool {
        self.queues.values().any(|queue| !queue.is_empty())
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn ready_keys(&self) -> usize {
        self.ready.len()
    }

    /// The keys that are ready or running.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.queues.keys()
    }

    /// The work that waits for a key.
    pub(super) fn waiting(&self, key: &Key) -> impl Iterator<Item = &T> {
        self.queues.get(key).into_iter().flatten()
    }

    /// Like [`Lanes::waiting`]. The caller must not change the positions.
    pub(super) fn waiting_mut(&mut self, key: &Key) -> impl Iterator<Item = &mut T> {
        self.queues.get_mut(key).into_iter().flatten()
    }

    pub(super) fn push(&mut self, key: Key, work: T) {
        match self.queues.entry(key) {
            Entry::Occupied(mut queue) => queue.get_mut().push_back(work),
            Entry::Vacant(vacant) => {
                self.ready.push(Reverse(((self.position)(&work), vacant.key().clone())));
                vacant.insert(VecDeque::from([work]));
            }
        }
    }

    /// Marks the ready key with the oldest work as running. The caller takes a request from its queue.
    pub(super) fn start(&mut self) -> Option<(Key, &mut VecDeque<T>)> {
        let Reverse((_, key)) = self.ready.pop()?;
        let queue = self.queues.get_mut(&key)?;
        Some((key, queue))
    }

    /// Returns work of a running key to the front of its queue.
    pub(super) fn put_back(&mut self, key: &Key, work: impl DoubleEndedIterator<Item = T>) {
        if let Some(queue) = self.queues.get_mut(key) {
            work.rev().for_each(|work| queue.push_front(work));
        }
    }

    /// Ends a key's running request.
    pub(super) fn finish(&mut self, key: Key) {
        let Entry::Occupied(queue) = self.queues.entry(key) else { return };
        match queue.get().front().map(self.position) {
            Some(position) => self.ready.push(Reverse((position, queue.key().clone()))),
            None => _ = queue.remove(),
        }
        if self.queues.is_empty() {
            self.queues.shrink_to(IDLE_KEYS_MAX);
            self.ready.shrink_to(IDLE_KEYS_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Key, Lanes};

    fn key(name: &'static str) -> Key {
        Key::new(name).unwrap()
    }

    fn start(lanes: &mut Lanes<u8>) -> Option<Vec<u8>> {
        lanes.start().map(|(_, queue)| queue.drain(..).collect())
    }

    #[test]
    fn a_key_waits_for_its_running_request_and_other_keys_do_not() {
        let mut lanes = Lanes::new(|work: &u8| u64::from(*work));
        [("a", 1), ("b", 2), ("a", 3)].into_iter().for_each(|(name, work)| lanes.push(key(name), work));
        assert_eq!(start(&mut lanes), Some(vec![1, 3]));
        lanes.push(key("a"), 4);
        assert_eq!(start(&mut lanes), Some(vec![2]));
        assert_eq!(start(&mut lanes), None);

        lanes.push(key("c"), 5);
        lanes.put_back(&key("a"), [1, 3].into_iter());
        lanes.finish(key("a"));
        lanes.finish(key("b"));
        assert_eq!(start(&mut lanes), Some(vec![1, 3, 4]), "older work goes first");
        assert_eq!(start(&mut lanes), Some(vec![5]));
        lanes.finish(key("c"));
        assert!(!lanes.is_idle());
        lanes.finish(key("a"));
        assert!(lanes.is_idle());
    }
}
