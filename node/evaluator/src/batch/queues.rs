//! The calls that wait at one node, by the key that they will lock first.
//!
//! Invariant: a queue exists exactly while one task [serves](Turn::serve) it, one batch at a time.
//! Correctness does not depend on the choice of a queue. A queue grows only for calls that a client awaits,
//! and each connection has a bounded number of those.

use super::attempt::{BatchAttempt, BatchEnd, Precedent, Waiting};
use super::evaluation::BatchMember;
use super::homes::Homes;
use super::host::{BatchCall, BatchHost, CallFailure, CallOutcome, ErrorScope};
use anser_model::Key;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The queues of a node. Only calls with the same scope `S` share a batch. Clones share the queues, also
/// between threads.
pub struct Queues<S, T>(Arc<Mutex<State<S, T>>>);

struct State<S, T> {
    queues: BTreeMap<(S, Key), VecDeque<BatchCall<T>>>,
    /// The number of waiting or running calls that declare a key.
    users: BTreeMap<(S, Key), usize>,
    homes: Homes<S>,
}

/// The duty to serve a new queue. Dropping it drops the waiting calls.
#[must_use]
pub struct Turn<S: Clone + Ord, T> {
    queues: Queues<S, T>,
    name: (S, Key),
    /// The declared keys of the calls in the current batch.
    running: Vec<Key>,
    /// Whether the queue is removed. Its name may then belong to another turn.
    is_closed: bool,
}

impl<S, T> Default for Queues<S, T> {
    fn default() -> Queues<S, T> {
        let state = State { queues: BTreeMap::new(), users: BTreeMap::new(), homes: Homes::default() };
        Queues(Arc::new(Mutex::new(state)))
    }
}

impl<S, T> Clone for Queues<S, T> {
    fn clone(&self) -> Queues<S, T> {
        Queues(Arc::clone(&self.0))
    }
}

impl<S: Clone + Ord, T> Queues<S, T> {
    /// Queues a call, and returns a turn if its queue is new. A call that declares no key is returned
    /// instead, and must [run alone](run_alone).
    ///
    /// A commit in doubt holds its queue up for a whole outage, while clients give up and call again. A full
    /// queue therefore first drops the calls whose ticket `is_given_up`.
    pub fn add(
        &self,
        scope: S,
        call: BatchCall<T>,
        is_given_up: impl Fn(&T) -> bool,
    ) -> Result<Option<Turn<S, T>>, BatchCall<T>> {
        let mut state = self.state();
        let Some(key) = state.choose(&scope, &call) else { return Err(call) };
        state.count(&scope, &call.keys);
        let name = (scope, key);
        let is_new = !state.queues.contains_key(&name);
        state.make_room(&name, is_given_up);
        state.queues.entry(name.clone()).or_default().push_back(call);
        Ok(is_new.then(|| Turn { queues: self.clone(), name, running: Vec::new(), is_closed: false }))
    }

    /// Whether no call waits or runs.
    pub fn is_empty(&self) -> bool {
        let state = self.state();
        state.queues.is_empty() && state.users.is_empty()
    }

    fn state(&self) -> MutexGuard<'_, State<S, T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: Clone + Ord, T> State<S, T> {
    /// A move's source that another call declares; else the [home](Homes) of the call's keys; else a move's
    /// source; else the least key.
    fn choose(&mut self, scope: &S, call: &BatchCall<T>) -> Option<Key> {
        if let [only] = call.keys.as_slice() {
            return Some(only.clone());
        }
        let is_contended = |key: &&Key| self.users.contains_key(&(scope.clone(), (*key).clone()));
        if let Some(source) = call.source.as_ref().filter(is_contended) {
            return Some(source.clone());
        }
        let contended: Vec<&Key> = call.keys.iter().filter(is_contended).collect();
        let home = self.homes.choose(scope, &call.keys, &contended, call.began.ms());
        home.or_else(|| call.source.as_ref().or(call.keys.iter().min()).cloned())
    }

    /// Visits the calls only if the queue would have to grow, which keeps the cost per call constant.
    fn make_room(&mut self, name: &(S, Key), is_given_up: impl Fn(&T) -> bool) {
        let Some(queue) = self.queues.get_mut(name).filter(|queue| queue.len() == queue.capacity()) else {
            return;
        };
        let (dropped, kept): (VecDeque<_>, _) = queue.drain(..).partition(|call| is_given_up(&call.ticket));
        *queue = kept;
        queue.reserve(queue.len());
        for call in dropped {
            self.uncount(&name.0, call.keys);
        }
    }

    fn count(&mut self, scope: &S, keys: &[Key]) {
        for key in keys {
            *self.users.entry((scope.clone(), key.clone())).or_default() += 1;
        }
    }

    fn uncount(&mut self, scope: &S, keys: Vec<Key>) {
        for key in keys {
            let name = (scope.clone(), key);
            match self.users.get_mut(&name) {
                Some(users) if *users > 1 => *users -= 1,
                _ => _ = self.users.remove(&name),
            }
        }
    }
}

impl<S: Clone + Ord, T> Turn<S, T> {
    /// Runs batches until the queue is empty.
    pub async fn serve<H: BatchHost<Ticket = T>>(mut self, host: &H) {
        let mut precedent = Precedent::default();
        while let Some(first) = self.take_or_close() {
            let BatchEnd { members, outcome, copied_bytes } =
                BatchAttempt::new(host, first, &mut self, &mut precedent).run().await;
            let (postponed, included): (Vec<_>, _) = members.into_iter().partition(|it| it.is_postponed);
            self.end_batch(postponed);
            let may_succeed_alone = self.may_succeed_alone(host, &outcome, &included);
            for BatchMember { call, .. } in included {
                if may_succeed_alone {
                    // Each call makes its own copies, so large ones must take turns.
                    host.separate(call, copied_bytes);
                } else {
                    host.finish(call.ticket, outcome.clone());
                }
            }
        }
    }

    /// Removes the oldest call, or else the empty queue. This is one step, since a call that another thread
    /// added in between would never be served.
    fn take_or_close(&mut self) -> Option<BatchCall<T>> {
        let mut state = self.queues.state();
        let Some(call) = state.queues.get_mut(&self.name)?.pop_front() else {
            state.queues.remove(&self.name);
            self.is_closed = true;
            return None;
        };
        self.running.extend_from_slice(&call.keys);
        Some(call)
    }

    /// Whether the calls of a failed batch may succeed on their own.
    fn may_succeed_alone<H: BatchHost>(
        &self,
        host: &H,
        outcome: &CallOutcome<H::Error>,
        members: &[BatchMember<T>],
    ) -> bool {
        let CallOutcome::Failed(failure) = outcome else { return false };
        match failure {
            CallFailure::TooLarge(_) | CallFailure::Rejected(_) | CallFailure::LostPage => true,
            CallFailure::Locked | CallFailure::Expired | CallFailure::NoMemory => false,
            CallFailure::Request(error) => match host.classify(error) {
                ErrorScope::OfOneCall => true,
                ErrorScope::OfOneKey => self.has_unshared_key(members),
                ErrorScope::Timeout | ErrorScope::OfCluster => false,
            },
        }
    }

    /// Whether the batch may have used a key that one of its calls does not need. Scripts that declare the
    /// same keys may still use different ones.
    fn has_unshared_key(&self, members: &[BatchMember<T>]) -> bool {
        match members {
            [only] => !only.call.keys.contains(&self.name.1),
            _ => true,
        }
    }

    /// Returns calls to the front of the queue.
    fn end_batch(&mut self, postponed: Vec<BatchMember<T>>) {
        let mut state = self.queues.state();
        state.uncount(&self.name.0, std::mem::take(&mut self.running));
        for BatchMember { call, .. } in postponed.into_iter().rev() {
            state.count(&self.name.0, &call.keys);
            state.queues.entry(self.name.clone()).or_default().push_front(call);
        }
    }
}

impl<S: Clone + Ord, T> Waiting<T> for Turn<S, T> {
    fn key(&self) -> Option<&Key> {
        Some(&self.name.1)
    }

    fn take(&mut self) -> Option<BatchCall<T>> {
        let call = self.queues.state().queues.get_mut(&self.name)?.pop_front()?;
        self.running.extend_from_slice(&call.keys);
        Some(call)
    }
}

impl<S: Clone + Ord, T> Drop for Turn<S, T> {
    fn drop(&mut self) {
        if self.is_closed {
            return;
        }
        let mut state = self.queues.state();
        state.uncount(&self.name.0, std::mem::take(&mut self.running));
        for call in state.queues.remove(&self.name).unwrap_or_default() {
            state.uncount(&self.name.0, call.keys);
        }
    }
}

/// The queue of a call that runs alone.
struct Nobody;

impl<T> Waiting<T> for Nobody {
    fn key(&self) -> Option<&Key> {
        None
    }

    fn take(&mut self) -> Option<BatchCall<T>> {
        None
    }
}

/// Runs a call as a batch of its own, outside any queue.
pub async fn run_alone<H: BatchHost>(host: &H, call: BatchCall<H::Ticket>) {
    let BatchEnd { members, outcome, .. } =
        BatchAttempt::new(host, call, &mut Nobody, &mut Precedent::default()).run().await;
    for BatchMember { call, .. } in members {
        host.finish(call.ticket, outcome.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::{BatchCall, Key, Queues, Turn, Waiting};
    use anser_model::Hlc;
    use anser_proto::Tick;

    const GIVEN_UP: u8 = 0;

    fn add_on_another_thread(queues: &Queues<(), u8>, ticket: u8) -> Option<Turn<(), u8>> {
        let keys = vec![Key::new("k").unwrap()];
        let call = BatchCall {
            ticket,
            keys,
            source: None,
            written_keys: Vec::new(),
            only_reads: false,
            began: Hlc(1),
            deadline: Tick(1),
        };
        std::thread::scope(|threads| {
            threads.spawn(|| queues.add((), call, |ticket| *ticket == GIVEN_UP).unwrap()).join().unwrap()
        })
    }

    #[test]
    fn calls_that_are_given_up_do_not_pile_up_behind_a_stalled_batch() {
        let queues = Queues::default();
        let mut stalled = add_on_another_thread(&queues, 1).unwrap();
        for ticket in [GIVEN_UP; 100].into_iter().chain([2]).chain([GIVEN_UP; 100]) {
            assert!(add_on_another_thread(&queues, ticket).is_none());
        }
        let waiting: Vec<u8> = std::iter::from_fn(|| stalled.take()).map(|call| call.ticket).collect();
        assert!(waiting.starts_with(&[1, 2]) && waiting.len() <= 8, "{waiting:?}");
        drop(stalled);
        assert!(queues.is_empty());
    }

    #[test]
    fn call_that_arrives_while_a_turn_ends_gets_a_new_turn() {
        let queues = Queues::default();
        let mut ending = add_on_another_thread(&queues, 1).unwrap();
        assert_eq!(ending.take_or_close().unwrap().ticket, 1);
        ending.end_batch(Vec::new());
        assert!(ending.take_or_close().is_none());
        let mut next = add_on_another_thread(&queues, 2).unwrap();
        drop(ending);
        assert!(add_on_another_thread(&queues, 3).is_none());
        assert_eq!(next.take_or_close().unwrap().ticket, 2);
        drop(next);
        assert!(queues.is_empty());
    }
}
