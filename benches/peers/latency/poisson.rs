//! An open loop with Poisson arrivals, as from many independent clients.
//!
//! It waits on a `timerfd`. Tokio's timer rounds up to a millisecond, and spinning would take a core from the
//! servers.

use crate::ledger::mix;
use anser_benches::load::LoadResult;
use hdrhistogram::Histogram;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::task::JoinSet;

/// The significant digits of the histograms.
const DIGITS: u8 = 3;

/// The due times of a turn's requests, counted from its start. The first is zero.
pub fn schedule(per_second: f64, time: Duration, seed: u64) -> Vec<Duration> {
    let mut offsets = Vec::new();
    let mut offset = Duration::ZERO;
    while offset <= time {
        offsets.push(offset);
        // The gaps are exponentially distributed. The logarithm needs a number above zero.
        let random = mix(mix(seed) ^ offsets.len() as u64).max(1);
        let uniform = random as f64 / u64::MAX as f64;
        offset += Duration::from_secs_f64(uniform.ln().abs() / per_second);
    }
    offsets
}

/// Calls `operation` with 0, 1, 2, ... at the due times, however many calls are in flight. Latency counts
/// from the due time. Also returns the lag with which the calls started, in microseconds.
pub async fn run(
    schedule: Vec<Duration>,
    operation: impl AsyncFn(u64) -> Result<(), String> + Clone + 'static,
) -> (LoadResult, Histogram<u64>) {
    let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
    let timer = timerfd_create(TimerfdClockId::Monotonic, flags).unwrap();
    // A timer is read like a pipe. Registering an `AsyncFd` would need unsafe code.
    let mut timer = Receiver::from_owned_fd_unchecked(timer).unwrap();
    let mut calls = JoinSet::new();
    let started = Instant::now();
    for (n, offset) in (0_u64..).zip(schedule) {
        let due = started + offset;
        sleep_until(&mut timer, due).await;
        let operation = operation.clone();
        calls.spawn_local(async move {
            let lag = due.elapsed();
            let result = operation(n).await;
            (lag, due.elapsed(), result)
        });
    }
    let outcomes = calls.join_all().await;
    let elapsed = started.elapsed();
    let mut lag_us = Histogram::<u64>::new(DIGITS).unwrap();
    let mut latency_us = Histogram::<u64>::new(DIGITS).unwrap();
    let mut failures: Vec<String> = Vec::new();
    for (lag, latency, result) in outcomes {
        lag_us.record(lag.as_micros() as u64).unwrap();
        latency_us.record(latency.as_micros() as u64).unwrap();
        failures.extend(result.err());
    }
    let failed = failures.len() as u64;
    (LoadResult { elapsed, latency_us, failed, failure: failures.into_iter().next() }, lag_us)
}

async fn sleep_until(timer: &mut Receiver, due: Instant) {
    let remaining = due.saturating_duration_since(Instant::now());
    // Zero would disarm the timer.
    if remaining.is_zero() {
        return;
    }
    let once = Itimerspec {
        it_interval: Timespec { tv_sec: 0, tv_nsec: 0 },
        it_value: Timespec::try_from(remaining).unwrap(),
    };
    timerfd_settime(&*timer, TimerfdTimerFlags::empty(), &once).unwrap();
    timer.read_u64().await.unwrap();
}
