//! A client's limit on its requests in flight at one node. Each request holds a *slot*.
//!
//! A node cannot see how long a request has waited in its connection. Behind thousands of others, even a
//! refusal arrives after the attempt's timeout, so no throttle starts, and the retries keep the queue full.
//! The excess must therefore wait in the client, where it costs the node nothing and can fail without effect.
//!
//! The limit follows the latency. A fixed one would be too high for a slow node, or too low for a long link.
//!
//! Invariant (I-246): the limit grows only while it is used and the replies show no long queue. Further
//! requests wait in the client, and exceed it only after a stall, or in a burst on a long link. Also checked
//! by `wire/client/src/transport/slots.rs`.

use crate::Tick;

/// The highest limit. A connection takes no more calls.
const SLOTS_MAX: u64 = 8192;
/// The limit changes in steps of a slot divided by this number.
const STEPS_PER_SLOT: u64 = 8;
/// The usual timeout of a first attempt, however long its operation may take.
pub(super) const ATTEMPT_US_MAX: u64 = 800_000;
/// A new sample has the inverse of these weights in the two moving averages.
const BASE_WEIGHT: u64 = 8;
const AVERAGE_WEIGHT: u64 = 64;
/// An attempt that has waited for a slot gets this multiple of the node's present latency.
const WAITED_ATTEMPT_LATENCIES: u64 = 4;
/// The round trips in which the limit can grow from its minimum to its maximum.
const RAMP_ROUND_TRIPS: u64 = 8;
/// A lower base latency does not indicate a long link.
const LONG_LINK_US_MIN: u64 = 20_000;
/// After a request of a burst has timed out, no burst exceeds the limit for this long.
const BURST_PAUSE_US: u64 = 60_000_000;

/// The number of slots. Its caller counts the requests in flight.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ConcurrencyLimit {
    /// The steps above [`ConcurrencyLimit::SLOTS_MIN`].
    steps: u64,
    /// The average latency under a light load, which no limit can lower.
    base_us: u64,
    /// The average latency since the load was last light.
    average_us: u64,
    /// The latest start of a request whose latency was far below its timeout.
    last_quick_start: Tick,
    bursts_paused_until: Tick,
}

/// An attempt that has succeeded.
#[derive(Clone, Copy, Debug)]
pub struct ServedAttempt {
    /// When it got its slot.
    pub started: Tick,
    /// The time for which it held its slot.
    pub latency_us: u64,
    /// The remaining time of its operation when it got the slot.
    pub left_us: u64,
    /// Whether the load was [light](ConcurrencyLimit::is_light) then.
    pub is_light: bool,
}

impl ConcurrencyLimit {
    /// The first and lowest limit. The refusals of so few requests arrive in time for the throttle.
    pub const SLOTS_MIN: u64 = 64;
    /// If no request has got a slot for this long, one may exceed the limit. The others may all wait for a
    /// locked key or a distant site, which does not concern this one.
    pub const STALL_US: u64 = 20_000;

    /// The most requests in flight.
    pub fn slots(&self) -> u64 {
        Self::SLOTS_MIN + self.steps / STEPS_PER_SLOT
    }

    /// The average latency of the recent requests; 0 before the first reply.
    pub fn latency_us(&self) -> u64 {
        self.average_us
    }

    /// Whether a request that starts now measures the base latency. `in_flight` includes it.
    pub fn is_light(slots: u64, in_flight: u64) -> bool {
        slots.min(in_flight) <= Self::SLOTS_MIN
    }

    /// The timeout of an attempt that has waited for its slot. `slice_us` dates from before the wait, when
    /// the node may have been idle.
    pub fn slice_after_wait_us(slice_us: u64, latency_us: u64) -> u64 {
        slice_us.max(latency_us.saturating_mul(WAITED_ATTEMPT_LATENCIES).min(ATTEMPT_US_MAX))
    }

    /// Adjusts the limit after a success. `in_flight` includes that request.
    pub fn on_served(&mut self, served: ServedAttempt, in_flight: u64) {
        let ServedAttempt { started, latency_us, left_us, is_light } = served;
        // If the path becomes slower, the limit falls to its minimum, where the base is measured again.
        if is_light {
            self.base_us = average(self.base_us, latency_us, BASE_WEIGHT);
            self.average_us = self.base_us;
        } else {
            // A heavier load can only reveal that the base was too high.
            self.average_us = average(self.average_us, latency_us, AVERAGE_WEIGHT);
            self.base_us = self.base_us.min(self.average_us);
        }
        // A latency is harmless if it is far below an attempt's timeout, or close to the base.
        let attempt_us = (left_us / 2).min(ATTEMPT_US_MAX);
        let is_quick = latency_us <= attempt_us / 8;
        if is_quick {
            self.last_quick_start = self.last_quick_start.max(started);
        }
        // A queue in the connection would have delayed the later request too. So this one was slow for a
        // reason of its own, such as its level, its size or a lock.
        let is_overtaken = started < self.last_quick_start;
        let is_prompt = is_quick || is_overtaken || latency_us <= self.base_us + self.base_us / 8;
        let is_late = !is_prompt && latency_us > (attempt_us / 4).max(self.base_us + self.base_us / 2);
        if is_late {
            self.on_late();
        } else if 2 * in_flight > self.slots() {
            self.grow(is_prompt, in_flight);
        }
    }

    /// Lowers the limit after a late reply or a timeout. A whole round of them halves it.
    pub fn on_late(&mut self) {
        self.steps = self.steps.saturating_sub(STEPS_PER_SLOT / 2);
    }

    /// Whether a request that can wait no longer is sent in excess of the limit. It is, if a long link has
    /// left the limit too few round trips to grow since `last_free`, when a request last found a free slot.
    pub fn admits_burst(&self, last_free: Tick, now: Tick) -> bool {
        if self.base_us < LONG_LINK_US_MIN || now < self.bursts_paused_until {
            return false;
        }
        // A slow node looks like a long link until the second round, whose late replies stop the growth.
        let has_grown = self.slots() >= 2 * Self::SLOTS_MIN;
        let round_trips_max = if has_grown { RAMP_ROUND_TRIPS } else { 2 };
        now.since_us(last_free) / self.base_us < round_trips_max
    }

    /// Records the timeout of a request that was [admitted with a burst](Self::admits_burst).
    pub fn on_burst_timed_out(&mut self, now: Tick) {
        self.bursts_paused_until = now.plus_us(BURST_PAUSE_US);
    }

    fn grow(&mut self, is_prompt: bool, in_flight: u64) {
        let steps_of = |slots: u64| slots.saturating_sub(Self::SLOTS_MIN) * STEPS_PER_SLOT;
        // A round of prompt replies doubles the limit. They also justify the requests that have exceeded it.
        let steps =
            if is_prompt { self.steps.max(steps_of(in_flight)) + STEPS_PER_SLOT } else { self.steps + 1 };
        self.steps = steps.min(steps_of(SLOTS_MAX));
    }
}

/// A moving average, which is 0 before its first sample.
fn average(old_us: u64, sample_us: u64, weight: u64) -> u64 {
    if old_us == 0 { sample_us } else { old_us - old_us / weight + sample_us / weight }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills all slots, and serves them with this latency. Returns the new limit.
    fn round(limit: &mut ConcurrencyLimit, latency_ms: u64) -> u64 {
        let slots = limit.slots();
        let is_light = ConcurrencyLimit::is_light(slots, slots);
        let served =
            ServedAttempt { started: Tick(0), latency_us: latency_ms * 1000, left_us: 2_000_000, is_light };
        for _ in 0..slots {
            limit.on_served(served, limit.slots());
        }
        limit.slots()
    }

    #[test]
    fn limit_doubles_with_each_round_trip_of_a_long_link() {
        let mut limit = ConcurrencyLimit::default();
        let limits = [600; 8].map(|latency_ms| round(&mut limit, latency_ms));
        assert_eq!(limits, [128, 256, 512, 1024, 2048, 4096, 8192, 8192]);
    }

    #[test]
    fn limit_keeps_the_queue_of_a_slow_node_short() {
        let mut limit = ConcurrencyLimit::default();
        for _ in 0..50 {
            // The node serves one request per millisecond.
            let latency_ms = limit.slots();
            assert!(round(&mut limit, latency_ms) < 250);
        }
    }

    #[test]
    fn limit_recovers_after_the_path_has_become_slower() {
        let mut limit = ConcurrencyLimit::default();
        let limits = [1, 1, 600, 600].map(|latency_ms| round(&mut limit, latency_ms));
        assert_eq!(limits, [128, 256, 128, 64]);
        let limits = [600; 20].map(|latency_ms| round(&mut limit, latency_ms));
        assert_eq!(limits.last(), Some(&SLOTS_MAX));
    }

    #[test]
    fn unused_limit_does_not_grow() {
        let mut limit = ConcurrencyLimit::default();
        limit.on_served(
            ServedAttempt { started: Tick(0), latency_us: 100, left_us: 2_000_000, is_light: true },
            1,
        );
        assert_eq!(limit.slots(), ConcurrencyLimit::SLOTS_MIN);
    }

    #[test]
    fn slow_requests_lower_the_limit_only_if_no_quick_one_overtakes_them() {
        for (quick_start, has_grown) in [(Tick(1), false), (Tick(3), true)] {
            let mut limit = ConcurrencyLimit::default();
            let before = round(&mut limit, 1);
            let quick =
                ServedAttempt { started: quick_start, latency_us: 1000, left_us: 2_000_000, is_light: false };
            limit.on_served(quick, before);
            for _ in 0..20 {
                limit.on_served(ServedAttempt { started: Tick(2), latency_us: 300_000, ..quick }, before);
            }
            assert_eq!(limit.slots() > before, has_grown);
        }
    }

    #[test]
    fn only_a_new_queue_on_a_long_link_is_admitted_as_a_burst() {
        for (latencies_ms, queued_ms, expected) in [
            ([200, 200], 1000, true),
            ([200, 200], 2000, false),
            ([200, 400], 1000, false),
            ([5, 5], 20, false),
        ] {
            let mut limit = ConcurrencyLimit::default();
            for latency_ms in latencies_ms {
                round(&mut limit, latency_ms);
            }
            let now = Tick(0).plus_ms(queued_ms);
            assert_eq!(limit.admits_burst(Tick(0), now), expected, "{latencies_ms:?} {queued_ms}");
            limit.on_burst_timed_out(now);
            assert!(!limit.admits_burst(Tick(0), now));
        }
    }
}
