//! Load shedding: limits the client requests in flight once they no longer finish in time.
//!
//! Fixed limits bound memory, but admit more than an overloaded cluster completes before the deadlines, so
//! that all its work is wasted. The signal here is the **usage**: the share of its time limit that a request
//! took, averaged over a window. It reveals any queue after the request's admission, on any node.
//!
//! A request reports its usage only when it finishes. At twice the capacity, the queue has doubled by then.
//! So while the usage rises, the start of shedding goes by the *expected usage* of the requests in flight.
//!
//! Invariant: nothing is refused before either usage has exceeded [`USAGE_START`], or while a class has less
//! than the minimum limit in flight. A refused request has no effect.
//!
//! Invariant (I-612): a keyspace is not shed while it has less than an equal share of its class's limit.

use alloc::vec::Vec;
use anser_machine::Op;
use anser_model::{KeyspaceId, Level};
use anser_proto::Tick;
use core::mem;

/// The usage of a request that timed out. Usage is in thousandths of the time limit.
const USAGE_FULL: u64 = 1000;
/// Shedding starts above this usage. A busy cluster that meets its deadlines needs no limit, but a request
/// also waits before the coordinator sees it, and a refusal must reach the client in time.
const USAGE_START: u64 = 600;
/// Above this usage an existing limit is lowered.
const USAGE_HIGH: u64 = 300;
/// The usage at which a lowered limit aims. By Little's law, latency is proportional to the limit.
const USAGE_TARGET: u64 = 200;
/// Below this usage the limit grows quickly.
const USAGE_LOW: u64 = 120;
/// With a higher usage under light load, requests are timing out.
const USAGE_INHERENT_MAX: u64 = 900;
/// The expected usage counts once the usage is this far above its usual value. Before that, it may only
/// reflect a burst of requests on a distant path.
const USAGE_RISE: u64 = 150;
/// The usual usage follows a higher one by this much in each window.
const USAGE_USUAL_STEP: u64 = 2;
/// In each window the limit grows by one in this many parts. Requests report their usage only when they
/// finish, so quick growth near the deadlines would overshoot them.
const QUICK_GROWTH_PARTS: u64 = 6;
const SLOW_GROWTH_PARTS: u64 = 32;
/// Shedding ends when the limit is this multiple of the load.
const LIFTED_LOADS: u64 = 2;
/// The retry of a write that may have been applied is admitted up to this multiple of the limit. Its refusal
/// would leave the outcome unknown, whereas a new request fails cleanly.
const IN_DOUBT_FACTOR: u64 = 2;
/// A window closes when it has lasted this long, and has this many finished requests.
const WINDOW_MS_MIN: u64 = 100;
const WINDOW_REQUESTS_MIN: u64 = 8;
/// A request counts as one more for each multiple of this size.
const BYTES_PER_WEIGHT: usize = 32 << 10;
/// The minimum limit admits this many requests of any size.
const LARGE_REQUESTS_MIN: u64 = 4;

/// Requests with a common limit. Reads and writes are separate, as are local and global consistency levels,
/// so that a slow disk does not limit reads, nor a slow link local requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SheddingClass {
    is_read: bool,
    is_local: bool,
}

impl SheddingClass {
    pub fn of(kind: Op, level: Level) -> SheddingClass {
        SheddingClass {
            is_read: matches!(kind, Op::Get | Op::Range),
            is_local: matches!(level, Level::LocalOne | Level::LocalQuorum),
        }
    }
}

/// The capacity that an admitted request holds until it is answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Permit {
    class: SheddingClass,
    keyspace: KeyspaceId,
    weight: u64,
}

/// The limits of all classes.
#[derive(Debug)]
pub(crate) struct Shedder {
    limit_min: u64,
    limiters: [[Limiter; 2]; 2],
}

#[derive(Debug, Default)]
struct Limiter {
    /// The weight of the requests in flight.
    load: u64,
    /// The same for each keyspace that has any, in the order of their IDs.
    keyspace_loads: Vec<(KeyspaceId, u64)>,
    limit: Option<u64>,
    /// The usage under light load, which is high on a distant path. No limit can lower it, so the thresholds
    /// apply to the rest of the time limit.
    inherent_usage: u64,
    /// The lowest usage of the recent windows; `None` before the first one.
    usual_usage: Option<u64>,
    /// Requests admitted before this time say nothing about the current limit.
    lowered_at: Tick,
    window: Window,
}

#[derive(Debug, Default)]
struct Window {
    /// When its first request finished.
    opened: Tick,
    requests: u64,
    usage_sum: u64,
    weight_sum: u64,
    time_limit_us_sum: u64,
    /// The least load that a finished request left.
    load_min: u64,
    load_max: u64,
}

impl Window {
    /// The usage of a request behind `load`, if requests keep finishing at this window's rate (Little's law).
    fn expected_usage(&self, load: u64, now: Tick) -> u64 {
        let latency_us = now.since_us(self.opened).saturating_mul(load) / self.weight_sum.max(1);
        usage(latency_us, self.time_limit_us_sum / self.requests.max(1))
    }
}

fn usage(latency_us: u64, time_limit_us: u64) -> u64 {
    (latency_us.saturating_mul(USAGE_FULL) / time_limit_us.max(1)).min(USAGE_FULL)
}

impl Shedder {
    pub fn new(limit_min: u32) -> Shedder {
        Shedder { limit_min: limit_min.max(1).into(), limiters: Default::default() }
    }

    /// Admits a request with `bytes` of payload, unless its class is at the limit and its keyspace has its
    /// share of that.
    pub fn admit(
        &mut self,
        class: SheddingClass,
        keyspace: KeyspaceId,
        bytes: usize,
        is_in_doubt: bool,
    ) -> Option<Permit> {
        let weight = (1 + (bytes / BYTES_PER_WEIGHT) as u64).min(self.limit_min.div_ceil(LARGE_REQUESTS_MIN));
        let limiter = self.limiter(class);
        let factor = if is_in_doubt { IN_DOUBT_FACTOR } else { 1 };
        if limiter
            .limit
            .is_some_and(|limit| limiter.load >= limit * factor && limiter.has_share(keyspace, limit))
        {
            return None;
        }
        limiter.add_load(keyspace, weight);
        limiter.window.load_max = limiter.window.load_max.max(limiter.load);
        Some(Permit { class, keyspace, weight })
    }

    /// Releases the permit of a request that was admitted at `since`, and had until `answer_by`.
    pub fn finish(&mut self, permit: Permit, since: Tick, answer_by: Tick, now: Tick) {
        let limit_min = self.limit_min;
        let limiter = self.limiter(permit.class);
        limiter.remove_load(permit.keyspace, permit.weight);
        if since >= limiter.lowered_at {
            limiter.record(permit.weight, now.since_us(since), answer_by.since_us(since), now);
            limiter.close_window_if_due(limit_min, now);
        }
    }

    /// Whether every permit was released.
    pub fn is_idle(&self) -> bool {
        self.limiters.iter().flatten().all(|limiter| limiter.load == 0)
    }

    fn limiter(&mut self, class: SheddingClass) -> &mut Limiter {
        let [writes, reads] = &mut self.limiters;
        let [global, local] = if class.is_read { reads } else { writes };
        if class.is_local { local } else { global }
    }
}

impl Limiter {
    /// Whether a keyspace has an equal share of `limit` in flight, among the keyspaces that have requests.
    fn has_share(&self, keyspace: KeyspaceId, limit: u64) -> bool {
        let own = self.position(keyspace).ok().and_then(|index| self.keyspace_loads.get(index));
        own.is_some_and(|(_, load)| load * self.keyspace_loads.len() as u64 >= limit)
    }

    fn position(&self, keyspace: KeyspaceId) -> Result<usize, usize> {
        self.keyspace_loads.binary_search_by_key(&keyspace, |(id, _)| *id)
    }

    fn add_load(&mut self, keyspace: KeyspaceId, weight: u64) {
        self.load += weight;
        let index = self.position(keyspace).unwrap_or_else(|index| {
            self.keyspace_loads.insert(index, (keyspace, 0));
            index
        });
        if let Some((_, load)) = self.keyspace_loads.get_mut(index) {
            *load += weight;
        }
    }

    fn remove_load(&mut self, keyspace: KeyspaceId, weight: u64) {
        self.load = self.load.saturating_sub(weight);
        let Ok(index) = self.position(keyspace) else { return };
        match self.keyspace_loads.get_mut(index) {
            Some((_, load)) if *load > weight => *load -= weight,
            _ => _ = self.keyspace_loads.remove(index),
        }
    }

    fn record(&mut self, weight: u64, latency_us: u64, time_limit_us: u64, now: Tick) {
        let window = &mut self.window;
        if window.requests == 0 {
            window.opened = now;
            window.load_min = self.load;
        }
        window.load_min = window.load_min.min(self.load);
        window.requests += 1;
        window.usage_sum += usage(latency_us, time_limit_us);
        window.weight_sum += weight;
        window.time_limit_us_sum = window.time_limit_us_sum.saturating_add(time_limit_us);
    }

    fn close_window_if_due(&mut self, limit_min: u64, now: Tick) {
        if self.window.requests < WINDOW_REQUESTS_MIN || now < self.window.opened.plus_ms(WINDOW_MS_MIN) {
            return;
        }
        let window = mem::replace(&mut self.window, Window { load_max: self.load, ..Window::default() });
        let mut usage = window.usage_sum / window.requests;
        let usual = self.usual_usage.map_or(usage, |usual| usage.min(usual + USAGE_USUAL_STEP));
        self.usual_usage = Some(usual);
        // Under a limit the queue cannot grow. Under a light load, the rate shows the demand and not the
        // capacity.
        if self.limit.is_none() && window.load_min > limit_min && usage >= usual + USAGE_RISE {
            usage = usage.max(window.expected_usage(self.load, now));
        }
        self.adjust(usage, window.load_max, limit_min, now);
    }

    /// Sets the limit, given the usage and the highest load of a window.
    fn adjust(&mut self, usage: u64, load: u64, limit_min: u64, now: Tick) {
        let is_light = load <= limit_min || self.limit == Some(limit_min);
        let is_inherent = is_light && usage <= USAGE_INHERENT_MAX;
        self.inherent_usage = if is_inherent { usage } else { self.inherent_usage.min(usage) };
        let inherent = self.inherent_usage;
        let threshold = |share| inherent + share * (USAGE_FULL - inherent) / USAGE_FULL;
        if usage > threshold(if self.limit.is_some() { USAGE_HIGH } else { USAGE_START }) {
            let load = self.limit.map_or(load, |limit| limit.min(load));
            self.limit = Some((load * threshold(USAGE_TARGET) / usage).max(limit_min));
            self.lowered_at = now;
        } else if let Some(limit) = self.limit {
            let parts = if usage < threshold(USAGE_LOW) { QUICK_GROWTH_PARTS } else { SLOW_GROWTH_PARTS };
            self.limit = (limit < load * LIFTED_LOADS).then_some(limit + limit.div_ceil(parts));
        }
    }
}

#[cfg(test)]
mod tests;
