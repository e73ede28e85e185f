//! The virtual-time kernel: the clock, the event queue and timers. Jobs run in order of due time, and ties in
//! order of scheduling. Deliberately absent: any knowledge of nodes or messages.
//!
//! Half of all jobs are mailbox deliveries due in the next microsecond. They are scheduled in order, so they
//! bypass the heap through a FIFO queue.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

/// Microseconds of virtual time in a millisecond.
pub(crate) const MS: u64 = 1000;
/// Microseconds of virtual time in a second.
pub(crate) const SECOND: u64 = 1_000_000;

/// Only jobs due within this time may join the FIFO queue. A later one would keep all subsequent jobs out.
const SOON_US: u64 = 1;

/// The wall clock at the start of a run.
const WALL_START_MS: u64 = 1_700_000_000_000;

/// The true wall clock at virtual time `at`.
pub(crate) fn true_wall_ms(at: u64) -> u64 {
    WALL_START_MS + at / 1000
}

/// A machine's timer. Jobs cannot be cancelled, so it recognizes the one that is still wanted.
#[derive(Debug, Default)]
pub(crate) struct Timer(Option<u64>);

impl Timer {
    /// Sets the timer, unless it fires by `at` anyway. Returns whether a job must be scheduled.
    pub fn arm(&mut self, at: u64) -> bool {
        let is_earlier = self.0.is_none_or(|armed| armed > at);
        if is_earlier {
            self.0 = Some(at);
        }
        is_earlier
    }

    /// Returns whether the job that was scheduled for `at` is still wanted, and if so clears the timer.
    pub fn fire(&mut self, at: u64) -> bool {
        self.0.take_if(|armed| *armed == at).is_some()
    }
}

/// The scheduled jobs, and the virtual clock.
#[derive(Debug)]
pub(crate) struct Schedule<J> {
    /// Due time, sequence number, and index into `jobs`.
    heap: BinaryHeap<Reverse<(u64, u64, u32)>>,
    /// Jobs that were scheduled in order, with their due times and sequence numbers.
    queue: VecDeque<(u64, u64, J)>,
    jobs: Vec<Option<J>>,
    free: Vec<u32>,
    planned: u64,
    now: u64,
}

impl<J> Schedule<J> {
    /// An empty schedule whose clock reads `now`.
    pub fn starting_at(now: u64) -> Schedule<J> {
        Schedule {
            heap: BinaryHeap::new(),
            queue: VecDeque::new(),
            jobs: Vec::new(),
            free: Vec::new(),
            planned: 0,
            now,
        }
    }

    /// The virtual time, in microseconds.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// Schedules a job `us` microseconds from now.
    pub fn after(&mut self, us: u64, job: J) {
        self.at(self.now.saturating_add(us), job);
    }

    /// Schedules a job at a time, or now if that time has passed.
    pub fn at(&mut self, at: u64, job: J) {
        let at = at.max(self.now);
        self.planned += 1;
        let soon = at <= self.now.saturating_add(SOON_US);
        if soon && self.queue.back().is_none_or(|(last, ..)| *last <= at) {
            return self.queue.push_back((at, self.planned, job));
        }
        let index = match self.free.pop() {
            Some(index) => {
                self.jobs[index as usize] = Some(job);
                index
            }
            None => {
                self.jobs.push(Some(job));
                u32::try_from(self.jobs.len() - 1).expect("this many pending jobs indicate a leak")
            }
        };
        self.heap.push(Reverse((at, self.planned, index)));
    }

    /// Removes the next job due by `until`, and advances the clock to its due time, or to `until` if there is
    /// none.
    pub fn next(&mut self, until: u64) -> Option<J> {
        let queued = self.queue.front().map(|(at, order, _)| (*at, *order));
        let heaped = self.heap.peek().map(|Reverse((at, order, _))| (*at, *order));
        let from_queue = queued.is_some_and(|queued| heaped.is_none_or(|heaped| queued < heaped));
        match if from_queue { queued } else { heaped } {
            Some((at, _)) if at <= until => {
                self.now = at;
                if from_queue {
                    return self.queue.pop_front().map(|(.., job)| job);
                }
                let Reverse((.., index)) = self.heap.pop()?;
                self.free.push(index);
                self.jobs[index as usize].take()
            }
            Some(_) | None => {
                self.now = self.now.max(until);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_run_by_due_time_then_scheduling_order() {
        let mut schedule = Schedule::starting_at(1);
        for (us, job) in [(5, 'a'), (3, 'b'), (5, 'c'), (0, 'd'), (9, 'e')] {
            schedule.after(us, job);
        }
        let jobs: Vec<_> = std::iter::from_fn(|| schedule.next(8)).collect();
        assert_eq!(jobs, ['d', 'b', 'a', 'c']);
        assert_eq!((schedule.now(), schedule.next(20), schedule.now()), (8, Some('e'), 10));
    }

    #[test]
    fn fifo_queue_and_heap_keep_one_order() {
        let mut schedule = Schedule::starting_at(1);
        for (us, job) in [(2, 'c'), (1, 'a'), (1, 'b'), (0, '0'), (9, 'z')] {
            schedule.after(us, job);
        }
        let mut seen = Vec::new();
        while let Some(job) = schedule.next(20) {
            if job == 'b' {
                // Due at the same time as `c`, which was scheduled earlier.
                schedule.after(1, 'd');
                schedule.after(1, 'e');
            }
            seen.push((schedule.now(), job));
        }
        assert_eq!(seen, [(1, '0'), (2, 'a'), (2, 'b'), (3, 'c'), (3, 'd'), (3, 'e'), (10, 'z')]);
    }
}
