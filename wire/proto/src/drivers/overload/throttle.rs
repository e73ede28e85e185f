//! A client's throttle for a node that has refused requests as overloaded.
//!
//! A node spends CPU time on receiving a request even if it then refuses it. If every refusal led to a prompt
//! retry, the retries would use up its capacity. So each refusal takes one from a window of concurrent
//! requests, and only a series of other replies widens it again.
//!
//! An overload can also consist of thousands of clients that each send little. So if the window is down to
//! one request, a refusal lowers the rate: a pause follows each reply, and shrinks as requests are served.
//!
//! Deliberately absent: throttling after mere timeouts, which would prolong every short outage by a pause. A
//! timeout only tightens a throttle that is already in force.

use crate::Tick;

/// The bounds of a pause, before jitter shortens it by up to half.
const PAUSE_US_MIN: u64 = 4_000;
const PAUSE_US_MAX: u64 = 2_000_000;
/// The upper bound after a slow early refusal. Thousands of connections can saturate a small cluster although
/// each pauses for [`PAUSE_US_MAX`].
const SLOW_PAUSE_US_MAX: u64 = 6_000_000;
/// The upper bound of the first pause at a node that has not refused anything itself.
const SHARED_PAUSE_US_MAX: u64 = 700_000;
/// The first pause is this multiple of the interval between requests. A refusal costs a node most of a small
/// request's CPU time, so it must hold back several requests.
const PAUSE_INTERVALS: u64 = 3;
/// An attempt waits for at most its operation's remaining time divided by this number.
const WAIT_PARTS: u64 = 3;
/// A pause is at most this multiple of the last reply's latency. A prompt reply shows that the node has no
/// queue.
const PAUSE_LATENCIES_MAX: u64 = 32;
/// The nth request served since the last refusal shortens the pause by n of this many parts. That halves it
/// after eight requests, and ends any pause after about twenty.
const PAUSE_PARTS: u64 = 48;
/// The window grows from this many served requests since the last refusal.
const GROWTH_SERVED_MIN: u64 = 6;
/// Throttling ends this long after the last refusal, or after requests last waited for a node that replies.
/// Otherwise its end would release all waiting requests at once. A pause beyond [`PAUSE_US_MAX`] adds to it.
const LASTS_MS: u64 = 4_000;
/// A refusal that takes this long has crossed a queue of packets.
const QUEUED_US_MIN: u64 = 10_000;

/// The limits on a client's reads or writes at one node. Its caller counts the requests in flight, and passes
/// a random `jitter` from 0 to 1.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdaptiveThrottle(Option<Window>);

#[derive(Clone, Copy, Debug)]
struct Window {
    /// The most concurrent requests; at least 1.
    size: u64,
    /// The requests served since the last refusal.
    served: u64,
    /// The time between a reply and the next request.
    pause_us: u64,
    paused_until: Tick,
    ends: Tick,
}

/// The timing of an attempt that a node has refused, or has not answered.
#[derive(Clone, Copy, Debug)]
pub struct RefusedAttempt {
    /// The time from the request to its end.
    pub latency_us: u64,
    /// The time from the previous request to this one.
    pub interval_us: u64,
    /// The remaining time of its operation, before it waited for the throttle.
    pub left_us: u64,
    /// Whether the node refused the request before it began. Only then does a long latency show a queue of
    /// packets, and not a wait for a busy key or an outage.
    pub is_early: bool,
}

impl AdaptiveThrottle {
    /// How long an attempt with the timeout `slice_us` waits for a throttle, before the next node is tried.
    pub fn wait_us_max(slice_us: u64, left_us: u64) -> u64 {
        slice_us.min(left_us / WAIT_PARTS)
    }

    /// Whether the throttle limits requests.
    pub fn is_in_force(&self, now: Tick) -> bool {
        self.0.is_some_and(|window| now < window.ends)
    }

    /// Whether no request is sent at present.
    pub fn is_paused(&self, now: Tick) -> bool {
        self.0.is_some_and(|window| now < window.paused_until)
    }

    /// `None` if a request may be sent. Otherwise the time of the next check, unless a request ends sooner.
    pub fn closed_until(&mut self, in_flight: u64, now: Tick) -> Option<Tick> {
        self.0 = self.0.filter(|window| now < window.ends);
        let Window { size, paused_until, ends, .. } = self.0?;
        if in_flight >= size { Some(ends) } else { (now < paused_until).then_some(paused_until) }
    }

    /// Relaxes the limits after any reply other than a refusal as overloaded.
    pub fn on_served(&mut self, latency_us: u64, has_waiting: bool, now: Tick, jitter: f64) {
        let Some(window) = &mut self.0 else { return };
        if has_waiting {
            window.prolong(now);
        }
        window.served = (window.served + 1).min(PAUSE_PARTS);
        let shortened_us = window.pause_us * (PAUSE_PARTS - window.served) / PAUSE_PARTS;
        window.pause_us = shortened_us.min(latency_us.saturating_mul(PAUSE_LATENCIES_MAX));
        if window.pause_us >= PAUSE_US_MIN {
            window.pause(u64::MAX, now, jitter);
        } else {
            window.paused_until = now;
            window.size += u64::from(window.served >= GROWTH_SERVED_MIN);
        }
    }

    /// Tightens the limits after a refusal. `in_flight` counts the other requests at this node.
    pub fn on_refused(&mut self, refused: RefusedAttempt, in_flight: u64, now: Tick, jitter: f64) {
        self.tighten(refused, in_flight, now).pause(u64::MAX, now, jitter);
    }

    /// Counts a timeout as a refusal if the node is known to be overloaded. Its queue may be longer than an
    /// attempt, so that no refusal arrives in time.
    pub fn on_timed_out(&mut self, refused: RefusedAttempt, in_flight: u64, now: Tick, jitter: f64) {
        if self.is_in_force(now) {
            self.on_refused(refused, in_flight, now, jitter);
        }
    }

    /// Tightens the limits after another node of a request has refused it, if that refusal is slow. Call it
    /// only if none of the request's nodes was throttled before.
    ///
    /// Replicas share their load, so they probably all have a long queue if one has. Learning that from each
    /// of them would triple the refusals at the start of an overload. This node may be idle after all, so
    /// its first pause is short and only follows an early refusal, and a prompt reply ends the pauses.
    pub fn on_refused_elsewhere(&mut self, refused: RefusedAttempt, in_flight: u64, now: Tick, jitter: f64) {
        if refused.latency_us >= QUEUED_US_MIN {
            let us_max =
                if refused.is_early { SHARED_PAUSE_US_MAX.min(refused.left_us / WAIT_PARTS) } else { 0 };
            self.tighten(refused, in_flight, now).pause(us_max, now, jitter);
        }
    }

    /// Narrows the window, or else lengthens the pause.
    fn tighten(&mut self, refused: RefusedAttempt, in_flight: u64, now: Tick) -> &mut Window {
        let unlimited = Window { size: u64::MAX, served: 0, pause_us: 0, paused_until: now, ends: now };
        let window = self.0.get_or_insert(unlimited);
        window.served = 0;
        window.size = in_flight.min(window.size - 1);
        if window.size == 0 {
            window.size = 1;
            // A prompt refusal of an idle client must not use up its operation's time.
            let by_latency_us = refused.latency_us.saturating_mul(PAUSE_LATENCIES_MAX);
            let justified_us = by_latency_us.max(refused.left_us / WAIT_PARTS);
            let first_us = refused.interval_us.saturating_mul(PAUSE_INTERVALS).min(justified_us);
            let slow_us_max = if refused.is_early { SLOW_PAUSE_US_MAX } else { PAUSE_US_MAX };
            let pause_us_max = by_latency_us.clamp(PAUSE_US_MAX, slow_us_max);
            window.pause_us = (window.pause_us * 2).max(first_us).clamp(PAUSE_US_MIN, pause_us_max);
        }
        window.prolong(now);
        window
    }
}

impl Window {
    fn pause(&mut self, us_max: u64, now: Tick, jitter: f64) {
        self.paused_until = now.plus_us((self.pause_us.min(us_max) as f64 * (0.5 + 0.5 * jitter)) as u64);
    }

    fn prolong(&mut self, now: Tick) {
        self.ends = now.plus_ms(LASTS_MS).plus_us(self.pause_us.saturating_sub(PAUSE_US_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Tick = Tick(1_000_000);
    /// A client that sends every 300 ms is refused after 50 ms.
    const SLOW: RefusedAttempt =
        RefusedAttempt { latency_us: 50_000, interval_us: 300_000, left_us: 2_000_000, is_early: true };

    fn closed_ms(throttle: &mut AdaptiveThrottle, in_flight: u64) -> Option<u64> {
        throttle.closed_until(in_flight, NOW).map(|until| until.since_us(NOW) / 1000)
    }

    #[test]
    fn pause_doubles_up_to_its_bound_and_a_prompt_reply_ends_it() {
        let mut throttle = AdaptiveThrottle::default();
        for pause_ms in [900, 1_800, 2_000, 2_000] {
            throttle.on_refused(SLOW, 0, NOW, 1.0);
            assert_eq!(closed_ms(&mut throttle, 0), Some(pause_ms));
        }
        throttle.on_served(100, false, NOW, 1.0);
        assert_eq!([closed_ms(&mut throttle, 0), closed_ms(&mut throttle, 1)], [None, Some(LASTS_MS)]);
    }

    #[test]
    fn timeout_tightens_only_a_throttle_that_is_in_force() {
        let mut throttle = AdaptiveThrottle::default();
        throttle.on_timed_out(SLOW, 0, NOW, 1.0);
        assert!(!throttle.is_in_force(NOW));
        throttle.on_refused(SLOW, 0, NOW, 1.0);
        throttle.on_timed_out(SLOW, 0, NOW, 1.0);
        assert_eq!(closed_ms(&mut throttle, 0), Some(1_800));
        let later = NOW.plus_ms(LASTS_MS);
        throttle.on_timed_out(SLOW, 0, later, 1.0);
        assert!(!throttle.is_in_force(later));
    }

    #[test]
    fn only_very_slow_early_refusals_justify_the_longest_pause() {
        let mut throttle = AdaptiveThrottle::default();
        let very_slow = RefusedAttempt { latency_us: 500_000, interval_us: 3_000_000, ..SLOW };
        throttle.on_refused(very_slow, 0, NOW, 1.0);
        assert_eq!(closed_ms(&mut throttle, 0), Some(6_000));
        assert!(throttle.is_in_force(NOW.plus_ms(7_999)) && !throttle.is_in_force(NOW.plus_ms(8_000)));
        for other in [
            RefusedAttempt { latency_us: 1_000, ..very_slow },
            RefusedAttempt { is_early: false, ..very_slow },
        ] {
            let mut throttle = throttle;
            throttle.on_refused(other, 0, NOW, 1.0);
            assert_eq!(closed_ms(&mut throttle, 0), Some(2_000));
        }
    }

    #[test]
    fn slow_early_refusal_elsewhere_pauses_briefly() {
        let mut throttle = AdaptiveThrottle::default();
        throttle.on_refused_elsewhere(RefusedAttempt { latency_us: 1_000, ..SLOW }, 0, NOW, 1.0);
        assert!(!throttle.is_in_force(NOW), "a prompt refusal concerns only its node");
        for (refused, pause_ms) in [
            (RefusedAttempt { is_early: false, ..SLOW }, None),
            (RefusedAttempt { left_us: 30_000_000, ..SLOW }, Some(700)),
        ] {
            let mut throttle = throttle;
            throttle.on_refused_elsewhere(refused, 0, NOW, 1.0);
            assert_eq!((throttle.is_in_force(NOW), closed_ms(&mut throttle, 0)), (true, pause_ms));
        }
        throttle.on_refused_elsewhere(SLOW, 0, NOW, 1.0);
        assert_eq!(closed_ms(&mut throttle, 0), Some(666));
        for (latency_us, pause_ms) in [(100, None), (50_000, Some(881))] {
            let mut throttle = throttle;
            throttle.on_served(latency_us, false, NOW, 1.0);
            assert_eq!(closed_ms(&mut throttle, 0), pause_ms);
        }
    }
}
