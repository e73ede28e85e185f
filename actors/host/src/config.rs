//! Settings of one hosted actor: identity, admission limits and restart policy.

use anser_proto::Role;

/// Default number of events after which an actor yields to its arbiter's timers and other actors.
const YIELD_EVERY: u32 = 64;
/// Default limit on admitted requests.
const REQUESTS_MAX: usize = 4096;
/// Default limit on the bytes of admitted requests.
const REQUEST_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Default duration after which a drain counts as stuck.
const WATCHDOG_AFTER_MS: u64 = 5000;

/// One actor's settings.
#[derive(Clone, Debug)]
pub struct HostConfig {
    /// The actor's responsibility.
    pub role: Role,
    /// Its name in logs and metrics. Actors that share a name share their counters, and their gauges add up.
    pub name: String,
    /// The number of a shard or coordinator, otherwise 0.
    pub slot: u32,
    /// The first actor generation. Nodes choose it at random, so that late replies to a previous process are
    /// recognized too.
    pub first_generation: u32,
    /// Most requests that are queued or unanswered. Further requests are refused as `Busy`.
    pub requests_max: usize,
    /// Most bytes of such requests.
    pub request_bytes_max: usize,
    /// Events after which the actor yields to the other tasks of its arbiter. Slow steps yield sooner.
    pub yield_every: u32,
    /// Backoff and health limits for restarts.
    pub restart: RestartPolicy,
    /// A drain of at most `yield_every` events counts as stuck after this time.
    pub watchdog_after_ms: u64,
}

/// How a machine is restarted after a panic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestartPolicy {
    /// Delay before the first restart. It doubles with each panic in the window.
    pub backoff_min_ms: u64,
    /// The longest delay.
    pub backoff_max_ms: u64,
    /// With more panics than this in the window, the actor is reported as down. Restarts continue.
    pub restarts_max: u32,
    /// The period over which panics are counted.
    pub window_ms: u64,
}

impl HostConfig {
    /// Returns the default settings, with the role as the name.
    pub fn new(role: Role, slot: u32) -> HostConfig {
        HostConfig {
            role,
            name: role.name().to_owned(),
            slot,
            first_generation: 0,
            requests_max: REQUESTS_MAX,
            request_bytes_max: REQUEST_BYTES_MAX,
            yield_every: YIELD_EVERY,
            restart: RestartPolicy::default(),
            watchdog_after_ms: WATCHDOG_AFTER_MS,
        }
    }
}

impl Default for RestartPolicy {
    fn default() -> RestartPolicy {
        RestartPolicy { backoff_min_ms: 50, backoff_max_ms: 5000, restarts_max: 8, window_ms: 60_000 }
    }
}
