//! The slots of one connection, under the production [`ConcurrencyLimit`].

use crate::kernel::Timer;
use anser_proto::Tick;
use anser_proto::drivers::overload::{ConcurrencyLimit, QueuePlace, QueueProgress, ServedAttempt};
use anser_proto::drivers::retry::Attempt;
use std::collections::VecDeque;

#[derive(Default)]
pub(super) struct ConnectionSlots {
    limit: ConcurrencyLimit,
    in_flight: u64,
    last_taken: u64,
    pub last_reply: u64,
    /// When a request last got a slot without a wait.
    last_free: u64,
    /// The number of requests that have been queued, and the highest number among them that has got a slot.
    joined: u64,
    front: u64,
    /// The requests that wait for a slot, with the numbers of their waits.
    pub waiting: VecDeque<(u64, u64)>,
    pub stall: Timer,
}

/// A slot that a request holds.
#[derive(Clone, Copy)]
pub(super) struct HeldSlot {
    pub node: usize,
    taken: u64,
    left_us: u64,
    is_light: bool,
    is_burst: bool,
}

impl ConnectionSlots {
    pub fn join(&mut self) -> QueuePlace {
        self.joined += 1;
        QueuePlace { number: self.joined, front: self.front, last_free: Tick(self.last_free) }
    }

    pub fn progress(&self) -> QueueProgress {
        QueueProgress {
            front: self.front,
            last_reply: Tick(self.last_reply),
            latency_us: self.limit.latency_us(),
        }
    }

    /// Records that the turn of the request with this number, which was queued at `since`, has come.
    pub fn advance(&mut self, number: u64, since: u64, now: u64) {
        self.front = self.front.max(number);
        if since == now {
            self.last_free = now;
        }
    }

    /// `None` if a slot may be taken. Otherwise the time at which the queue counts as stalled.
    pub fn full_until(&self, now: u64) -> Option<u64> {
        let stalled = self.last_taken + ConcurrencyLimit::STALL_US;
        (self.in_flight >= self.limit.slots() && now < stalled).then_some(stalled)
    }

    pub fn take(&mut self, node: usize, left_us: u64, now: u64) -> HeldSlot {
        self.in_flight += 1;
        self.last_taken = now;
        let is_light = ConcurrencyLimit::is_light(self.limit.slots(), self.in_flight);
        HeldSlot { node, taken: now, left_us, is_light, is_burst: false }
    }

    pub fn admits_burst(&self, now: Tick) -> bool {
        self.limit.admits_burst(Tick(self.last_free), now)
    }

    pub fn take_for_burst(&mut self, node: usize, left_us: u64, now: u64) -> HeldSlot {
        self.in_flight += 1;
        HeldSlot { node, taken: now, left_us, is_light: false, is_burst: true }
    }

    pub fn finish(&mut self, slot: HeldSlot, attempt: &Attempt, now: u64) {
        let HeldSlot { taken, left_us, is_light, .. } = slot;
        if attempt.is_decided() {
            let served = ServedAttempt { started: Tick(taken), latency_us: now - taken, left_us, is_light };
            self.limit.on_served(served, self.in_flight);
        } else if *attempt == Attempt::TIMED_OUT {
            self.limit.on_late();
            if slot.is_burst {
                self.limit.on_burst_timed_out(Tick(now));
            }
        }
        self.in_flight -= 1;
    }
}
