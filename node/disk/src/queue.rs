//! An unbounded multi-producer, single-consumer queue whose consumer takes items in batches.

use std::collections::VecDeque;

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Producers never block.
pub struct JobQueue<T> {
    state: Mutex<State<T>>,
    filled: Condvar,
}

struct State<T> {
    items: VecDeque<T>,
    closed: bool,
    /// Whether the reader is asleep and not yet notified. Saves the system call of a needless notification.
    waits: bool,
    /// The number of items at which the reader is woken.
    wake_threshold: usize,
}

impl<T> State<T> {
    /// Returns whether to wake the reader, and if so marks it as notified.
    fn wakes(&mut self) -> bool {
        let wakes = self.waits && self.items.len() >= self.wake_threshold;
        self.waits &= !wakes;
        wakes
    }
}

impl<T> JobQueue<T> {
    pub fn new() -> JobQueue<T> {
        let state = State { items: VecDeque::new(), closed: false, waits: false, wake_threshold: 1 };
        JobQueue { state: Mutex::new(state), filled: Condvar::new() }
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends items in order. If the queue is closed, drops them and returns `false`.
    pub fn push(&self, items: impl IntoIterator<Item = T>) -> bool {
        let mut state = self.lock();
        if state.closed {
            return false;
        }
        state.items.extend(items);
        let wakes = state.wakes();
        drop(state);
        if wakes {
            self.filled.notify_one();
        }
        true
    }

    /// Waits until `count` items are queued, the queue is closed, or `until` has passed.
    fn wait_for<'a>(
        &'a self,
        mut state: MutexGuard<'a, State<T>>,
        count: usize,
        until: Option<Instant>,
    ) -> MutexGuard<'a, State<T>> {
        while state.items.len() < count && !state.closed {
            let left = until.map(|until| until.saturating_duration_since(Instant::now()));
            if left.is_some_and(|left| left.is_zero()) {
                break;
            }
            state.waits = true;
            state = match left {
                None => self.filled.wait(state).unwrap_or_else(PoisonError::into_inner),
                Some(left) => self.filled.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0,
            };
            state.waits = false;
        }
        state
    }

    /// Waits for items and takes up to `count`. Returns `None` once the queue is closed and empty.
    pub fn take(&self, count: usize) -> Option<Vec<T>> {
        self.take_batch(count, 1, Duration::ZERO)
    }

    /// Like [`JobQueue::take`], but returns an empty batch after `within`.
    pub fn take_within(&self, count: usize, within: Duration) -> Option<Vec<T>> {
        let mut state = self.wait_for(self.lock(), 1, Some(Instant::now() + within));
        let count = count.min(state.items.len());
        let ended = state.closed && count == 0;
        (!ended).then(|| state.items.drain(..count).collect())
    }

    /// Like [`JobQueue::take`], but first waits up to `within` for `enough` items to accumulate.
    pub fn take_batch(&self, count: usize, enough: usize, within: Duration) -> Option<Vec<T>> {
        let mut state = self.lock();
        if !within.is_zero() {
            state.wake_threshold = enough.max(1);
            state = self.wait_for(state, enough, Some(Instant::now() + within));
            state.wake_threshold = 1;
        }
        let mut state = self.wait_for(state, 1, None);
        let count = count.min(state.items.len());
        let taken: Vec<T> = state.items.drain(..count).collect();
        (!taken.is_empty()).then_some(taken)
    }

    pub fn len(&self) -> usize {
        self.lock().items.len()
    }

    /// Rejects further items. Queued items can still be taken.
    pub fn close(&self) {
        self.lock().closed = true;
        self.filled.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    fn until<T>(queue: &JobQueue<T>, comes: impl Fn(&State<T>) -> bool) {
        let since = Instant::now();
        while !comes(&queue.lock()) {
            assert!(since.elapsed() < Duration::from_secs(10), "the reader did not start waiting");
            std::thread::yield_now();
        }
    }

    #[test]
    fn batch_waits_only_until_enough_items_are_queued() {
        let long = Duration::from_secs(60);
        let large = 4;
        let queue = JobQueue::new();
        let begun = Instant::now();
        std::thread::scope(|scope| {
            let grown = scope.spawn(|| queue.take_batch(16, large, long));
            until(&queue, |state| state.waits);
            (1..large).for_each(|item| assert!(queue.push([item])));
            assert!(!grown.is_finished() && queue.lock().waits, "too few items must not wake the reader");
            assert!(queue.push([0]));
            assert_eq!(grown.join().unwrap().map(|items| items.len()), Some(large));
        });
        assert!(queue.push(0..large));
        assert_eq!(queue.take_batch(16, large, long), Some((0..large).collect()), "enough are queued");
        assert!(queue.push([7]));
        assert_eq!(queue.take_batch(16, large, Duration::from_millis(1)), Some(vec![7]));
        queue.close();
        assert_eq!(queue.take_batch(16, large, long), None);
        assert!(begun.elapsed() < long / 2, "waited although items were queued");
    }

    #[test]
    fn one_item_wakes_the_reader_after_the_batch_wait_times_out() {
        let queue = JobQueue::new();
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| queue.take_batch(16, 64, Duration::from_millis(1)));
            until(&queue, |state| state.waits && state.wake_threshold == 1);
            assert!(queue.push([7]));
            assert_eq!(reader.join().unwrap(), Some(vec![7]));
        });
    }

    #[test]
    fn notified_reader_is_not_woken_again() {
        let queue = JobQueue::new();
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| queue.take(16));
            until(&queue, |state| state.waits);
            let mut state = queue.lock();
            state.items.push_back(1);
            assert!(state.wakes() && !state.wakes());
            drop(state);
            queue.filled.notify_one();
            assert_eq!(reader.join().unwrap(), Some(vec![1]));
        });
        assert!(!queue.lock().waits);
    }
}
