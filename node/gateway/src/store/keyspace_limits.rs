//! Limits the requests that a keyspace's pipelines have in flight, while several keyspaces are in use.
//!
//! Taking turns at admission is not enough for a neighbour. Its request would still wait at the coordinator
//! and the replicas, behind all admitted requests of a flood. Each keyspace therefore has the
//! [`ConcurrencyLimit`] of an SDK client, which keeps those queues short.
//!
//! Invariant (I-614): a lone keyspace has no such limit, and its requests read no clock for it. Deliberately
//! absent: the SDK's throttle. It spares a node the packets of refusals, and the gateway sends none.

use anser_model::KeyspaceId;
use anser_proto::Tick;
use anser_proto::drivers::overload::{ConcurrencyLimit, ServedAttempt};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// Keyspaces whose IDs differ by a multiple of this number share a limit.
const LOADS: usize = 64;
/// Several keyspaces count as in use for this long after consecutive requests of different ones.
const SHARING_MEMORY_MS: u64 = 10_000;
/// A limit treats each request as if it had this timeout. It then grows quickly up to a latency of 15 ms, and
/// falls above 30 ms, unless the keyspace is almost as slow under a light load.
const NOMINAL_TIMEOUT_US: u64 = 240_000;
const NO_KEYSPACE: u64 = u64::MAX;

pub(super) struct KeyspaceLimits {
    last_keyspace: AtomicU64,
    /// The tick until which several keyspaces count as in use; 0 once they no longer do.
    shared_until: AtomicU64,
    loads: Box<[KeyspaceLoad]>,
}

#[repr(align(128))]
struct KeyspaceLoad {
    in_flight: AtomicUsize,
    /// The pipelines that have a [share](KeyspaceLimits::share) of the limit.
    pipelines: AtomicUsize,
    /// The size of `limit`; read without the lock.
    slots: AtomicU64,
    limit: Mutex<ConcurrencyLimit>,
}

/// The start of a request whose latency adjusts its keyspace's limit.
#[derive(Clone, Copy)]
pub(super) struct LatencySample {
    started: Tick,
    is_light: bool,
}

impl KeyspaceLimits {
    pub(super) fn new() -> KeyspaceLimits {
        let idle = |_| KeyspaceLoad {
            in_flight: AtomicUsize::new(0),
            pipelines: AtomicUsize::new(0),
            slots: AtomicU64::new(ConcurrencyLimit::SLOTS_MIN),
            limit: Mutex::default(),
        };
        KeyspaceLimits {
            last_keyspace: AtomicU64::new(NO_KEYSPACE),
            shared_until: AtomicU64::new(0),
            loads: (0..LOADS).map(idle).collect(),
        }
    }

    /// Counts an admitted request until it [finishes](KeyspaceLimits::finish).
    pub(super) fn start(&self, keyspace: KeyspaceId, clock: impl FnOnce() -> Tick) -> Option<LatencySample> {
        let load = self.load(keyspace);
        let in_flight = load.in_flight.fetch_add(1, Relaxed) + 1;
        let started = self.note_use(keyspace, clock)?;
        // Pipelines that arrive together exceed the limit by far, since the first ones get large shares.
        let is_light = ConcurrencyLimit::is_light(load.slots.load(Relaxed), in_flight as u64)
            && in_flight <= ConcurrencyLimit::SLOTS_MIN as usize + load.pipelines.load(Relaxed);
        Some(LatencySample { started, is_light })
    }

    /// Returns the time if several keyspaces are in use.
    fn note_use(&self, keyspace: KeyspaceId, clock: impl FnOnce() -> Tick) -> Option<Tick> {
        let id = u64::from(keyspace.0);
        if self.last_keyspace.load(Relaxed) != id && self.last_keyspace.swap(id, Relaxed) != NO_KEYSPACE {
            let now = clock();
            self.shared_until.store(now.plus_ms(SHARING_MEMORY_MS).0, Relaxed);
            return Some(now);
        }
        let until = self.shared_until.load(Relaxed);
        let now = (until > 0).then(clock)?;
        // It fails if another thread has just prolonged the time.
        let has_ended =
            now.0 >= until && self.shared_until.compare_exchange(until, 0, Relaxed, Relaxed).is_ok();
        (!has_ended).then_some(now)
    }

    pub(super) fn finish(
        &self,
        keyspace: KeyspaceId,
        sample: Option<LatencySample>,
        clock: impl FnOnce() -> Tick,
    ) {
        let load = self.load(keyspace);
        let in_flight = load.in_flight.fetch_sub(1, Relaxed);
        let Some(LatencySample { started, is_light }) = sample else { return };
        // One sample is not worth a wait.
        let Ok(mut limit) = load.limit.try_lock() else { return };
        let latency_us = clock().since_us(started);
        // Without its start, a slow request is late even if a quick one has overtaken it. The queue of a
        // single shard delays a neighbour too.
        let served = ServedAttempt { started: Tick(0), latency_us, left_us: NOMINAL_TIMEOUT_US, is_light };
        let within_limit = limit.slots().min(in_flight as u64);
        limit.on_served(served, within_limit);
        load.slots.store(limit.slots(), Relaxed);
    }

    /// The requests that a keyspace may add before it reaches its limit.
    pub(super) fn room(&self, keyspace: KeyspaceId) -> usize {
        self.limit(keyspace).saturating_sub(self.load(keyspace).in_flight.load(Relaxed))
    }

    /// One pipeline's part of its keyspace's limit, or of `total` if that is lower. It is at least 1.
    pub(super) fn share(&self, keyspace: KeyspaceId, total: usize) -> usize {
        let pipelines = self.load(keyspace).pipelines.load(Relaxed);
        (self.limit(keyspace).min(total) / pipelines.max(1)).max(1)
    }

    pub(super) fn add_pipeline(&self, keyspace: KeyspaceId) {
        self.load(keyspace).pipelines.fetch_add(1, Relaxed);
    }

    pub(super) fn remove_pipeline(&self, keyspace: KeyspaceId) {
        self.load(keyspace).pipelines.fetch_sub(1, Relaxed);
    }

    fn limit(&self, keyspace: KeyspaceId) -> usize {
        let is_shared = self.shared_until.load(Relaxed) > 0;
        if is_shared { self.load(keyspace).slots.load(Relaxed) as usize } else { usize::MAX }
    }

    fn load(&self, keyspace: KeyspaceId) -> &KeyspaceLoad {
        let Some(load) = self.loads.get(keyspace.0 as usize % LOADS) else {
            unreachable!("the table is full")
        };
        load
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLOOD: KeyspaceId = KeyspaceId(1);
    const SHOP: KeyspaceId = KeyspaceId(2);

    fn run_request(limits: &KeyspaceLimits, keyspace: KeyspaceId, now: Tick) {
        limits.finish(keyspace, limits.start(keyspace, || now), || now);
    }

    #[test]
    fn limit_applies_only_while_several_keyspaces_are_in_use() {
        let limits = KeyspaceLimits::new();
        let no_clock = || panic!("a lone keyspace has read the clock");
        limits.finish(FLOOD, limits.start(FLOOD, no_clock), no_clock);
        assert_eq!(limits.room(FLOOD), usize::MAX);
        run_request(&limits, SHOP, Tick(0));
        run_request(&limits, FLOOD, Tick(0));
        run_request(&limits, FLOOD, Tick(0).plus_ms(SHARING_MEMORY_MS - 1));
        assert_eq!(limits.room(FLOOD), 64);
        run_request(&limits, FLOOD, Tick(0).plus_ms(SHARING_MEMORY_MS));
        limits.finish(FLOOD, limits.start(FLOOD, no_clock), no_clock);
        assert_eq!(limits.room(FLOOD), usize::MAX);
    }

    #[test]
    fn quick_requests_that_overtake_do_not_hide_a_queue() {
        let limits = KeyspaceLimits::new();
        run_request(&limits, SHOP, Tick(0));
        // Quick requests under a heavy load raise the limit.
        (0..200).for_each(|_| _ = limits.start(FLOOD, || Tick(0)));
        (0..200).for_each(|_| run_request(&limits, FLOOD, Tick(1000)));
        let slow = Vec::from_iter((0..200).map(|_| limits.start(FLOOD, || Tick(2000))));
        run_request(&limits, FLOOD, Tick(3000));
        let before = limits.limit(FLOOD);
        slow.into_iter().for_each(|sample| limits.finish(FLOOD, sample, || Tick(100_000)));
        assert_eq!(limits.limit(FLOOD), before - 100);
    }
}
