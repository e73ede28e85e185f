//! Cooperative time slices, with which background work yields the CPU at short intervals.
//!
//! The scheduler lets a busy thread run for milliseconds before a woken thread gets the CPU, whatever their
//! priorities. Without yielding, one get in a thousand waited that long. Encoding a very large state,
//! finishing an SSTable and dropping a tree have no yield points.
//!
//! Rejected alternatives: pinning background work to one CPU gains nothing; sleeping leaves the CPU idle; the
//! lowest scheduling class, or the lowest priority for sled's threads too, starves writes next to other
//! programs; and no safe API requests longer slices.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// The minimum slice, including time spent waiting for the disk.
const SLICE: Duration = Duration::from_micros(25);

/// Under constant contention, background work gets at least 1/`SHARE` of the time.
const SHARE: u32 = 5;

/// A thread's current slice. The longer the thread waited for the CPU, the longer the slice.
#[derive(Debug)]
pub(super) struct ThreadSlice {
    since: Cell<Instant>,
    lasts: Cell<Duration>,
}

impl ThreadSlice {
    pub fn begin() -> ThreadSlice {
        ThreadSlice { since: Cell::new(Instant::now()), lasts: Cell::new(SLICE) }
    }

    /// Yields the CPU if the slice is over, and returns whether it did.
    pub fn yield_if_over(&self) -> bool {
        if self.since.get().elapsed() < self.lasts.get() {
            return false;
        }
        let offered = Instant::now();
        std::thread::yield_now();
        let begins = Instant::now();
        self.since.set(begins);
        self.lasts.set(SLICE.max((begins - offered) / (SHARE - 1)));
        true
    }
}
