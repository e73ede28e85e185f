//! Measures the CPU time of a run, so that a busy or paused machine stops no script.
//!
//! Reading a thread's CPU clock is a system call, and a run is checked every few instructions. CPU time never
//! passes faster than real time, so the clock is read only once enough real time has passed.

use rustix::time::{ClockId, clock_gettime};
use std::cell::Cell;
use std::time::{Duration, Instant};

/// Counts the CPU time of the thread that has started it.
pub(crate) struct CpuTimer {
    /// The thread's CPU time at the start.
    origin: Duration,
    /// The time used until the last reading.
    used: Cell<Duration>,
    read_at: Cell<Instant>,
}

impl CpuTimer {
    pub(crate) fn start() -> CpuTimer {
        CpuTimer { read_at: Cell::new(Instant::now()), origin: thread_time(), used: Cell::default() }
    }

    /// The time used until the last reading.
    pub(crate) fn used(&self) -> Duration {
        self.used.get()
    }

    /// Takes a new reading if the used time may exceed `limit` by now.
    pub(crate) fn refresh(&self, limit: Duration) {
        let now = Instant::now();
        if self.used() + now.duration_since(self.read_at.get()) > limit {
            self.read_at.set(now);
            self.used.set(thread_time().saturating_sub(self.origin));
        }
    }
}

fn thread_time() -> Duration {
    // Only a negative time fails to convert.
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{CpuTimer, Duration};

    #[test]
    fn time_without_the_cpu_does_not_count() {
        let limit = Duration::from_secs(5);
        let timer = CpuTimer::start();
        let paused_at = timer.read_at.get().checked_sub(2 * limit).unwrap();
        timer.read_at.set(paused_at);
        timer.refresh(Duration::MAX);
        assert_eq!(timer.read_at.get(), paused_at, "a distant limit needs no reading");
        timer.refresh(limit);
        assert!(timer.read_at.get() > paused_at && timer.used() < limit);
    }
}
