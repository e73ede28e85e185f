//! Decides how long a request waits in the client for a slot of a node's [limit](super::ConcurrencyLimit).
//!
//! In a standing queue every request waits as long as it may. It therefore leaves after half of its time, so
//! that the attempts of the others have time to succeed. The queue of a *burst* drains instead, and its last
//! requests need almost all of their time.
//!
//! Invariant (I-610): a request waits for more than half of its time only if it belongs to a burst, and if
//! the queue has advanced quickly enough for its turn to come in time. Any other can still try another node.

use super::concurrency::ATTEMPT_US_MAX;
use crate::Tick;

/// A reply shows that its node is alive for twice the usual latency, and at least for this long.
const ALIVE_US_MIN: u64 = 100_000;
/// A request belongs to a burst if the queue is younger than this multiple of its remaining time. That
/// includes one that has left another queue of the same burst.
const BURST_TIMEOUTS: u64 = 2;
/// The attempt of a request of a burst keeps this multiple of the node's present latency, and at least its
/// time divided by this number.
const BURST_RESERVED_LATENCIES: u64 = 2;
const BURST_RESERVED_PARTS: u64 = 16;

/// The place at which a request joins a queue. Requests are numbered from 1, in their order of arrival.
#[derive(Clone, Copy, Debug)]
pub struct QueuePlace {
    /// The request's number.
    pub number: u64,
    /// The highest number that has got a slot.
    pub front: u64,
    /// When a request last got a slot without a wait.
    pub last_free: Tick,
}

/// The present state of a queue and its node.
#[derive(Clone, Copy, Debug)]
pub struct QueueProgress {
    /// The highest number that has got a slot.
    pub front: u64,
    /// When the node last replied.
    pub last_reply: Tick,
    /// The node's [present latency](super::ConcurrencyLimit::latency_us).
    pub latency_us: u64,
}

/// The time limits of a request that waits for a slot. It keeps its place as long as the node replies.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct SlotWait {
    since: Tick,
    ends: Tick,
    left_us: u64,
    silence_us_max: u64,
    /// How long a reply shows that the node is alive.
    alive_us: u64,
    /// Set for a request of a burst, until its wait has been extended or has ended.
    burst_place: Option<QueuePlace>,
}

/// The next step of a request that waits for a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotWaitStep {
    /// It waits, and checks again at this time.
    Until(Tick),
    /// It leaves a node that has stopped replying.
    NodeSilent,
    /// It leaves a node that replies, since it would be sent too late.
    NodeOverloaded,
}

impl SlotWait {
    /// The wait of an attempt with the timeout `slice_us`, at a node with this usual latency.
    pub fn new(slice_us: u64, left_us: u64, latency_us: u64, place: QueuePlace, now: Tick) -> SlotWait {
        let reserved_us = (left_us / 2).max(latency_us.saturating_add(latency_us / 2));
        // The timeout of an update is all of its remaining time.
        let silence_us_max = slice_us.min(latency_us.saturating_mul(2).max(ATTEMPT_US_MAX));
        // An overloaded node keeps the client at its site, so a dead one must not pass for overloaded.
        let alive_us = latency_us.saturating_mul(2).max(ALIVE_US_MIN).min(silence_us_max);
        let ends = now.plus_us(left_us.saturating_sub(reserved_us));
        let is_burst = now.since_us(place.last_free) < left_us.saturating_mul(BURST_TIMEOUTS);
        let burst_place = is_burst.then_some(place);
        SlotWait { since: now, ends, left_us, silence_us_max, alive_us, burst_place }
    }

    /// Whether the request must be sent now, if at all.
    pub fn is_due(&self, now: Tick) -> bool {
        now >= self.ends
    }

    /// Decides whether the wait continues.
    pub fn check(&mut self, progress: QueueProgress, now: Tick) -> SlotWaitStep {
        let until = self.since.max(progress.last_reply).plus_us(self.silence_us_max).min(self.ends);
        if now < until {
            return SlotWaitStep::Until(until);
        }
        // The silence counts only until the end of the wait. A runtime that runs this check late has not read
        // the node's replies either.
        if until.since_us(progress.last_reply) >= self.alive_us {
            return SlotWaitStep::NodeSilent;
        }
        let Some(ends) = self.burst_place.take().and_then(|place| self.extended_end(place, progress, now))
        else {
            return SlotWaitStep::NodeOverloaded;
        };
        self.ends = ends;
        SlotWaitStep::Until(now.plus_us(self.alive_us).min(ends))
    }

    /// The latest time to send the request, if its turn comes by then at the queue's rate so far.
    fn extended_end(&self, place: QueuePlace, progress: QueueProgress, now: Tick) -> Option<Tick> {
        let attempt_us = progress.latency_us.saturating_mul(BURST_RESERVED_LATENCIES);
        let reserved_us = attempt_us.max(self.left_us / BURST_RESERVED_PARTS);
        let ends = self.since.plus_us(self.left_us.saturating_sub(reserved_us));
        let ahead = place.number.saturating_sub(progress.front);
        let passed = progress.front.saturating_sub(place.front);
        let wait_us = now.since_us(self.since).saturating_mul(ahead).checked_div(passed)?;
        (now.plus_us(wait_us) < ends).then_some(ends)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: QueuePlace = QueuePlace { number: 1000, front: 0, last_free: Tick(0) };

    fn at(ms: u64) -> Tick {
        Tick(0).plus_ms(ms)
    }

    fn progress(front: u64, replied_ms: u64) -> QueueProgress {
        QueueProgress { front, last_reply: at(replied_ms), latency_us: 0 }
    }

    #[test]
    fn request_waits_while_the_node_replies_and_its_attempt_has_time() {
        for (latency_us, replied_ms, now_ms, expected) in [
            (0, 0, 0, SlotWaitStep::Until(at(150))),
            (0, 0, 150, SlotWaitStep::NodeSilent),
            (0, 140, 150, SlotWaitStep::Until(at(290))),
            (0, 990, 1000, SlotWaitStep::NodeOverloaded),
            (0, 990, 1500, SlotWaitStep::NodeOverloaded),
            (1_000_000, 490, 500, SlotWaitStep::NodeOverloaded),
        ] {
            let mut wait = SlotWait::new(150_000, 2_000_000, latency_us, PLACE, at(0));
            assert_eq!(wait.check(progress(0, replied_ms), at(now_ms)), expected);
        }
    }

    #[test]
    fn node_that_has_died_during_the_wait_is_not_overloaded() {
        let mut wait = SlotWait::new(800_000, 2_000_000, 1000, PLACE, at(0));
        assert_eq!(wait.check(progress(900, 500), at(1000)), SlotWaitStep::NodeSilent);
        let mut wait = SlotWait::new(800_000, 2_000_000, 1000, PLACE, at(0));
        assert_eq!(wait.check(progress(900, 1000), at(1000)), SlotWaitStep::Until(at(1100)));
        assert_eq!(wait.check(progress(900, 1000), at(1800)), SlotWaitStep::NodeSilent);
    }

    #[test]
    fn only_a_burst_whose_turn_comes_in_time_waits_beyond_half_of_its_time() {
        for (queue_age_ms, front, latency_us, expected_ms) in [
            (0, 600, 10_000, 1875),
            (0, 600, 100_000, 1800),
            (0, 600, 200_000, 1000),
            (0, 500, 10_000, 1000),
            (3000, 600, 10_000, 1875),
            (4000, 600, 10_000, 1000),
        ] {
            let mut wait = SlotWait::new(800_000, 2_000_000, 0, PLACE, at(queue_age_ms));
            let has_left = |waited_ms: &u64| {
                let now_ms = queue_age_ms + waited_ms;
                let progress = QueueProgress { latency_us, ..progress(front, now_ms) };
                wait.check(progress, at(now_ms)) == SlotWaitStep::NodeOverloaded
            };
            assert_eq!((0..2000).find(has_left), Some(expected_ms), "{queue_age_ms} {front} {latency_us}");
        }
    }
}
