//! The time for which a connection's commands may wait before their requests start.
//!
//! A library that gets no reply in time disconnects and sends the command again. The gateway cannot tell that
//! from a client that has closed only its sending side, so it limits the wait itself. One limit covers every
//! queue: earlier commands, a key's lock, a script's thread and admission.
//!
//! The limit starts again whenever a request of the connection succeeds promptly. Otherwise it would cut off
//! bulk loads, whose commands wait only because there are many.

use crate::store::transfer_time;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::Instant;

/// A request is prompt if it takes at most the limit divided by this number, including its admission.
const PROMPT_PARTS: u32 = 2;

/// Computes the time by which a command must start.
pub(crate) struct Waits {
    wait_max: Duration,
    /// Waiting before this time does not count.
    restarted: Cell<Instant>,
}

impl Waits {
    pub(super) fn new(wait_max: Duration) -> Waits {
        Waits { wait_max, restarted: Cell::new(Instant::now()) }
    }

    /// The latest start of a command that was read at `arrival`.
    pub(crate) fn start_by(&self, arrival: Instant) -> Instant {
        arrival.max(self.restarted.get()) + self.wait_max
    }

    /// Starts the limit again, for the commands that have not begun to run.
    pub(crate) fn restart(&self) {
        self.restarted.set(Instant::now());
    }

    /// Records the success of a request with `bytes` of data.
    pub(crate) fn record_success(&self, started: Instant, bytes: usize) {
        self.record_success_at(Instant::now(), started, bytes);
    }

    /// Like [`Waits::record_success`], at a time that the caller has just read.
    pub(crate) fn record_success_at(&self, now: Instant, started: Instant, bytes: usize) {
        // The other replies of a batch have nothing to add.
        if now > self.restarted.get() {
            self.record(now, started, 1, bytes);
        }
    }

    /// Records the success of several rounds of requests in sequence, with `bytes` of data in all.
    pub(crate) fn record_rounds(&self, started: Instant, rounds: u32, bytes: usize) {
        self.record(Instant::now(), started, rounds, bytes);
    }

    fn record(&self, now: Instant, started: Instant, rounds: u32, bytes: usize) {
        if now <= started + self.wait_max / PROMPT_PARTS * rounds + transfer_time(bytes) {
            self.restarted.set(now);
        }
    }
}
