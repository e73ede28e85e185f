//! A work queue for short, latency-sensitive jobs, with one reader thread pinned to each CPU. An item goes to
//! the reader on the submitter's CPU.
//!
//! The submitter sleeps until it has a reply, which frees its CPU for that reader. A reader on another CPU
//! starts later: that CPU must first wake up, or is running a thread that the scheduler may leave there for
//! milliseconds.
//!
//! Rejected alternatives:
//! - Pinning shards as well: a shard could not leave a crowded CPU.
//! - Spinning for a few microseconds before sleeping: doubles get latency under CPU contention.
//! - Waking readers through a pipe, which hints to the scheduler that the waker is about to sleep: slows most
//!   gets.

use crate::platform;
use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// At least two, since one may be blocked.
const READERS_MIN: usize = 2;
/// With more CPUs than this, a reader serves several.
const READERS_MAX: usize = 16;

/// A multi-producer queue with a fixed set of readers.
pub(super) struct AffinityQueue<T> {
    state: Mutex<State<T>>,
    /// One per reader.
    wakers: Vec<Condvar>,
    processors: Processors,
}

struct State<T> {
    items: VecDeque<T>,
    closed: bool,
    readers: Vec<Reader>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reader {
    /// Processing the items it took.
    Busy,
    /// Asleep until items arrive.
    Waiting,
    /// Notified, but not yet running.
    Woken,
}

impl<T> State<T> {
    /// Marks the first waiting reader, starting at `nearest`, as woken and returns its index.
    fn wakes(&mut self, nearest: usize) -> Option<usize> {
        let mut places = (nearest..self.readers.len()).chain(0..nearest);
        let woken = places.find(|place| self.readers.get(*place) == Some(&Reader::Waiting))?;
        self.set(woken, Reader::Woken);
        Some(woken)
    }

    fn set(&mut self, place: usize, now: Reader) {
        if let Some(reader) = self.readers.get_mut(place) {
            *reader = now;
        }
    }
}

impl<T> AffinityQueue<T> {
    pub fn new() -> AffinityQueue<T> {
        let processors = Processors::allowed();
        let readers = processors.readers;
        let state = State { items: VecDeque::new(), closed: false, readers: vec![Reader::Busy; readers] };
        let wakers = (0..readers).map(|_| Condvar::new()).collect();
        AffinityQueue { state: Mutex::new(state), wakers, processors }
    }

    /// The number of reader threads that the queue expects.
    pub fn readers(&self) -> usize {
        self.wakers.len()
    }

    /// Pins the calling thread to the CPUs of `reader`.
    pub fn pin_to_processor(&self, reader: usize) {
        self.processors.pin(reader);
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes the first waiting reader, starting at `nearest`.
    fn wake(&self, mut state: MutexGuard<'_, State<T>>, nearest: usize) {
        let woken = state.wakes(nearest);
        drop(state);
        if let Some(waker) = woken.and_then(|reader| self.wakers.get(reader)) {
            waker.notify_one();
        }
    }

    /// Appends items in order. If the queue is closed, drops them and returns `false`.
    pub fn push(&self, items: impl IntoIterator<Item = T>) -> bool {
        let nearest = self.processors.nearest();
        let mut state = self.lock();
        if state.closed {
            return false;
        }
        state.items.extend(items);
        self.wake(state, nearest);
        true
    }

    /// Waits for items and takes up to `count`, leaving a fair share for the other idle readers. Returns
    /// `None` once the queue is closed and empty.
    pub fn take(&self, reader: usize, count: usize) -> Option<Vec<T>> {
        let waker = self.wakers.get(reader)?;
        let mut state = self.lock();
        while state.items.is_empty() && !state.closed {
            state.set(reader, Reader::Waiting);
            state = waker.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        state.set(reader, Reader::Busy);
        let others = state.readers.iter().filter(|reader| **reader != Reader::Busy).count();
        let count = count.min(state.items.len().div_ceil(1 + others));
        let taken: Vec<T> = state.items.drain(..count).collect();
        if !state.items.is_empty() {
            self.wake(state, reader);
        }
        (!taken.is_empty()).then_some(taken)
    }

    /// Rejects further items. Queued items can still be taken.
    pub fn close(&self) {
        self.lock().closed = true;
        self.wakers.iter().for_each(Condvar::notify_all);
    }
}

/// The assignment of reader threads to the CPUs in the process's affinity mask.
struct Processors {
    /// CPU numbers; empty if unknown.
    allowed: Vec<usize>,
    /// The number of reader threads.
    readers: usize,
}

impl Processors {
    /// Reads the affinity mask of the calling thread.
    fn allowed() -> Processors {
        let allowed = platform::allowed_processors();
        let readers = allowed.len().clamp(READERS_MIN, READERS_MAX);
        Processors { allowed, readers }
    }

    /// Pins the calling thread to the CPUs of `reader`.
    fn pin(&self, reader: usize) {
        // Threads that sled spawns from this one inherit the mask, but sled rarely spawns more.
        platform::pin_thread(self.allowed.iter().copied().skip(reader).step_by(self.readers));
    }

    /// The reader assigned to the calling thread's current CPU.
    fn nearest(&self) -> usize {
        let here = platform::current_processor();
        self.allowed.iter().position(|processor| *processor == here).unwrap_or(0) % self.readers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    /// Has every reader take once, and returns the items that each received.
    fn taken_by_each(queue: &AffinityQueue<u32>, put_in: impl FnOnce()) -> Vec<Option<Vec<u32>>> {
        std::thread::scope(|scope| {
            let take = |reader| scope.spawn(move || queue.take(reader, 16));
            let readers: Vec<_> = (0..queue.readers()).map(take).collect();
            let since = Instant::now();
            while queue.lock().readers.iter().any(|reader| *reader != Reader::Waiting) {
                assert!(since.elapsed() < Duration::from_secs(10), "the readers did not start waiting");
                std::thread::yield_now();
            }
            put_in();
            readers.into_iter().map(|reader| reader.join().unwrap()).collect()
        })
    }

    #[test]
    fn waiting_readers_share_new_items() {
        let queue = AffinityQueue::new();
        let readers = u32::try_from(queue.readers()).unwrap();
        let shares = taken_by_each(&queue, || assert!(queue.push(0..readers * 5)));
        assert!(
            shares.iter().all(|share| share.as_ref().is_some_and(|share| share.len() == 5)),
            "{shares:?}"
        );
        assert!(queue.push(0..10));
        assert_eq!(queue.take(0, 16).map(|taken| taken.len()), Some(10), "no other reader is waiting");
    }

    #[test]
    fn woken_readers_get_a_share() {
        let queue = AffinityQueue::new();
        let shares = taken_by_each(&queue, || {
            let mut state = queue.lock();
            state.items.extend(0..10);
            // The state after two consecutive pushes.
            let woken = [state.wakes(0), state.wakes(0)];
            drop(state);
            woken.into_iter().flatten().for_each(|reader| queue.wakers[reader].notify_one());
            let since = Instant::now();
            while !queue.lock().items.is_empty() {
                assert!(since.elapsed() < Duration::from_secs(10), "no reader took the items");
                std::thread::yield_now();
            }
            queue.close();
        });
        assert!(shares[..2].iter().all(Option::is_some), "{shares:?}");
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs CPU affinity")]
    fn item_goes_to_the_reader_on_the_submitters_cpu() {
        for place in 0..AffinityQueue::<u32>::new().readers() {
            let queue = AffinityQueue::new();
            let got = taken_by_each(&queue, || {
                // Push from that reader's CPU.
                std::thread::scope(|scope| {
                    scope.spawn(|| {
                        queue.pin_to_processor(place);
                        assert!(queue.push([7]));
                    });
                });
                let since = Instant::now();
                while !queue.lock().items.is_empty() {
                    assert!(since.elapsed() < Duration::from_secs(10), "no reader took the item");
                    std::thread::yield_now();
                }
                queue.close();
            });
            let expected = place.min(queue.processors.allowed.len().saturating_sub(1));
            for (reader, got) in got.into_iter().enumerate() {
                assert_eq!(got, (reader == expected).then(|| vec![7]), "reader {reader}, pushed on {place}");
            }
        }
    }

    #[test]
    fn another_reader_takes_the_item_if_the_nearest_is_busy() {
        let queue = AffinityQueue::new();
        let far = queue.readers() - 1;
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| queue.take(far, 16));
            let since = Instant::now();
            while !queue.lock().readers.contains(&Reader::Waiting) {
                assert!(since.elapsed() < Duration::from_secs(10), "the reader did not start waiting");
                std::thread::yield_now();
            }
            queue.pin_to_processor(0);
            assert!(queue.push([7]));
            assert_eq!(reader.join().unwrap(), Some(vec![7]));
        });
        assert_eq!(queue.lock().readers, vec![Reader::Busy; queue.readers()]);
        queue.close();
        assert!(!queue.push([8]));
        assert_eq!(queue.take(0, 16), None);
    }
}
