//! The client's loop of a watch: obtain a ticket, then read, then wait with that ticket. The SDK, the gateway
//! and the simulator all run it.
//!
//! Invariant (I-81): a watcher waits only with a ticket that it obtained before a successful read. A change
//! that the read has missed therefore fires the ticket.

use super::ARMING_TIMEOUT;
use crate::queries::watch::{
    Following, POLL_INTERVAL_MS, TICKET_LIFE_MS, Ticket, WaitReply, WaitRequest, WatchSelection,
};
use anser_model::{KeyspaceName, Level, backoff};
use core::time::Duration;

/// The shortest interval between two reads, which coalesces the changes of a hot key.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// The first pause after a failed read. It doubles up to [`POLL_INTERVAL_MS`].
const RETRY_MS_FIRST: u64 = 50;

/// The caller's next action.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "a step is carried out at once, and never stored")]
pub enum WatchStep {
    /// Do nothing for this long.
    Pause(Duration),
    /// Send the request, and report to [`WatchSteps::on_wait`]. If it has a ticket, make one attempt, at the
    /// ticket's node.
    Wait {
        /// The request.
        request: WaitRequest,
        /// For a range, the progress in its journals, which makes it a
        /// [`FollowRequest`](crate::queries::watch::FollowRequest).
        following: Option<Following>,
        /// Its time limit.
        timeout: Duration,
    },
    /// Read, and report the result.
    Read,
}

/// The steps that the watches of keys and of ranges share. Its methods take the time since any fixed moment.
pub trait WatchSteps {
    /// The next action. It is repeated until its result is reported.
    fn next(&self, now: Duration) -> WatchStep;

    /// Handles the end of a wait, which has no reply if it failed.
    fn on_wait(&mut self, reply: Option<WaitReply>, now: Duration);

    /// Handles a read that failed for a temporary reason.
    fn on_read_failed(&mut self, now: Duration);
}

/// The state of one watch. Its methods take the time since any fixed moment.
#[derive(Clone, Debug)]
pub struct Watcher {
    request: WaitRequest,
    is_reading: bool,
    /// When the last wait ended.
    woke_at: Duration,
    paused_until: Duration,
    poll_interval: Duration,
    failed_reads: u32,
}

impl Watcher {
    /// Starts a watch.
    pub fn new(keyspace: KeyspaceName, selection: WatchSelection, level: Option<Level>) -> Watcher {
        Watcher {
            request: WaitRequest { keyspace, selection, level, ticket: None, expires_at_ms: None },
            is_reading: false,
            woke_at: Duration::ZERO,
            paused_until: Duration::ZERO,
            poll_interval: Duration::from_millis(POLL_INTERVAL_MS),
            failed_reads: 0,
        }
    }

    /// Sets the interval between reads while there is no ticket.
    #[must_use]
    pub fn polling_every(self, poll_interval: Duration) -> Watcher {
        Watcher { poll_interval, ..self }
    }

    /// Handles the reply to a wait. Without a ticket, the watcher polls.
    pub(super) fn on_ticket(&mut self, ticket: Option<Ticket>, now: Duration) {
        self.request.ticket = ticket;
        self.is_reading = true;
        self.woke_at = now;
        self.paused_until = now + if ticket.is_some() { READ_INTERVAL_MIN } else { self.poll_interval };
    }

    /// Handles a failed wait. If only the ticket's node was asked, any node is asked next. Otherwise the
    /// watcher reads, which also reports a permanent cause.
    fn on_wait_failed(&mut self, now: Duration) {
        if self.request.ticket.take().is_none() {
            self.on_ticket(None, now);
        }
    }

    /// Handles a complete read, given the earliest expiry time in its result.
    pub fn on_read(&mut self, expires_at_ms: Option<u64>) {
        self.request.expires_at_ms = expires_at_ms;
        self.is_reading = false;
        self.failed_reads = 0;
    }
}

impl WatchSteps for Watcher {
    fn next(&self, now: Duration) -> WatchStep {
        if self.is_reading {
            return WatchStep::Read;
        }
        if now < self.paused_until {
            return WatchStep::Pause(self.paused_until - now);
        }
        let fires_by = self.woke_at + Duration::from_millis(TICKET_LIFE_MS);
        let parked = self.request.ticket.map_or(Duration::ZERO, |_| fires_by.saturating_sub(now));
        WatchStep::Wait { request: self.request.clone(), following: None, timeout: parked + ARMING_TIMEOUT }
    }

    fn on_wait(&mut self, reply: Option<WaitReply>, now: Duration) {
        match reply {
            Some(WaitReply::Ticket(ticket)) => self.on_ticket(ticket, now),
            _ => self.on_wait_failed(now),
        }
    }

    fn on_read_failed(&mut self, now: Duration) {
        self.request.ticket = None;
        self.is_reading = false;
        self.paused_until =
            now + Duration::from_millis(backoff(RETRY_MS_FIRST, POLL_INTERVAL_MS, self.failed_reads));
        self.failed_reads = self.failed_reads.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::{Key, NodeId};

    const TICKET: Ticket = Ticket { node: NodeId([1; 16]), generation: 2, number: 3 };

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// The ticket and the timeout of the wait that is due.
    fn wait(watcher: &Watcher, now_ms: u64) -> (Option<Ticket>, Duration) {
        match watcher.next(ms(now_ms)) {
            WatchStep::Wait { request, timeout, .. } => (request.ticket, timeout),
            other => panic!("expected a wait, not {other:?}"),
        }
    }

    fn reading() -> Watcher {
        let mut watcher =
            Watcher::new(KeyspaceName::default(), WatchSelection::Key(Key::new("k").unwrap()), None);
        assert_eq!(wait(&watcher, 0), (None, ms(1000)));
        watcher.on_ticket(Some(TICKET), ms(100));
        assert_eq!(watcher.next(ms(100)), WatchStep::Read);
        watcher
    }

    #[test]
    fn reads_are_ten_milliseconds_apart() {
        let mut watcher = reading();
        watcher.on_read(None);
        assert_eq!(watcher.next(ms(103)), WatchStep::Pause(ms(7)));
        assert_eq!(wait(&watcher, 110), (Some(TICKET), ms(5990)));
    }

    #[test]
    fn failed_read_is_repeated_without_waiting_for_a_change() {
        let mut watcher = reading();
        watcher.on_read_failed(ms(200));
        assert_eq!(wait(&watcher, 250).0, None);
    }

    #[test]
    fn watcher_fails_over_and_then_polls() {
        let mut watcher = reading();
        watcher.on_read(None);
        watcher.on_wait_failed(ms(200));
        assert_eq!(wait(&watcher, 200).0, None);
        watcher.on_wait_failed(ms(300));
        assert_eq!(watcher.next(ms(300)), WatchStep::Read);
        watcher.on_read(None);
        assert_eq!(watcher.next(ms(300)), WatchStep::Pause(ms(1000)));
    }
}
