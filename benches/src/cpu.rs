//! Reads the CPU time of processes from `/proc`.

use std::fs;
use std::time::{Duration, Instant};

/// The unit of times in `/proc` (`USER_HZ`), which is the same on all supported Linux systems.
const TICKS_PER_SECOND: f64 = 100.0;
/// Indices of user time in `/proc/PID/stat`, counted from the field after the command name. System time
/// follows each.
const OWN: usize = 11;
const EXITED_CHILDREN: usize = 13;
/// Servers count as idle when they use at most this much CPU time per [`POLL_INTERVAL`].
const QUIET_US: f64 = 10_000.0;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum wait for the servers to become idle.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// CPU time, either cumulative or over an interval.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cpu {
    pub user_us: f64,
    pub system_us: f64,
}

impl Cpu {
    /// The CPU time of a process, including threads that have exited.
    pub fn of(pid: u32) -> Cpu {
        parse(&fs::read_to_string(format!("/proc/{pid}/stat")).unwrap(), OWN)
    }

    /// The total CPU time of several servers, and of their exited children: Redis forks to rewrite its log.
    /// Panics if a server has exited.
    pub fn of_all(pids: &[u32]) -> Cpu {
        let stats = pids.iter().map(|pid| fs::read_to_string(format!("/proc/{pid}/stat")).unwrap());
        stats.fold(Cpu::default(), |sum, stat| {
            sum.plus(&parse(&stat, OWN)).plus(&parse(&stat, EXITED_CHILDREN))
        })
    }

    pub fn of_this_process() -> Cpu {
        Cpu::of(std::process::id())
    }

    /// The CPU time of the child processes that this process has waited for.
    pub fn of_exited_children() -> Cpu {
        parse(&fs::read_to_string("/proc/self/stat").unwrap(), EXITED_CHILDREN)
    }

    /// The CPU time used since the reading `before`.
    pub fn since(&self, before: &Cpu) -> Cpu {
        Cpu { user_us: self.user_us - before.user_us, system_us: self.system_us - before.system_us }
    }

    pub fn plus(&self, other: &Cpu) -> Cpu {
        Cpu { user_us: self.user_us + other.user_us, system_us: self.system_us + other.system_us }
    }

    /// User plus system time.
    pub fn total_us(&self) -> f64 {
        self.user_us + self.system_us
    }
}

/// The CPU time of the calling thread.
pub fn of_this_thread() -> Duration {
    Duration::try_from(rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime)).unwrap()
}

/// Waits until the CPU time that `spent` reports has almost stopped growing. Returns the time waited.
pub async fn settle(spent: impl Fn() -> Cpu) -> Duration {
    settle_polling(POLL_INTERVAL, spent).await
}

/// The same with another interval. A shorter one tolerates more background work.
pub async fn settle_polling(interval: Duration, spent: impl Fn() -> Cpu) -> Duration {
    let started = Instant::now();
    let mut before = spent();
    while started.elapsed() < SETTLE_TIMEOUT {
        tokio::time::sleep(interval).await;
        let now = spent();
        if now.since(&before).total_us() <= QUIET_US {
            break;
        }
        before = now;
    }
    started.elapsed()
}

fn parse(stat: &str, user: usize) -> Cpu {
    let (_, fields) = stat.rsplit_once(')').unwrap();
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let us = |at: usize| fields[at].parse::<f64>().unwrap() / TICKS_PER_SECOND * 1e6;
    Cpu { user_us: us(user), system_us: us(user + 1) }
}
