//! The coordinator's settings, and its bounds on time, retries and hedged reads.

use crate::group::CoordinatorPool;
use anser_model::NodeId;
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::ring::DcName;

/// The additional room, in a coordinator and in a key's queue, for requests that continue a transaction. The
/// requests that wait for its keys could otherwise keep it from ending.
pub const FOLLOW_UP_RESERVE: usize = 256;
/// Longest duration of an operation; later deadlines are shortened to it.
pub(crate) const OPERATION_MS_MAX: u64 = 60_000;
/// Upper bound on how long before the requester's deadline the reply is sent, so that it arrives in time.
pub(crate) const MARGIN_US_MAX: u64 = 5_000;
/// Most mint attempts per put.
pub(crate) const MINT_ATTEMPTS_MAX: usize = 12;
/// Shortest wait for a minter before the next one is tried.
pub(crate) const MINT_PATIENCE_MS_MIN: u64 = 50;
/// A put waits for one minter for its timeout divided by this number.
pub(crate) const MINT_PATIENCE_PARTS: u64 = 4;
/// Most retries of one request to one replica.
pub(crate) const TRIES_MAX: u8 = 5;
/// Most reloads of a put's state after a replica reported a newer GC generation.
pub(crate) const RELOADS_MAX: u8 = 4;
/// Most restarts of a get.
pub(crate) const RESTARTS_MAX: u8 = 8;
/// The local replica lags once it has taken this many times as long as a quorum of the others.
pub(crate) const LAG_ROUNDS: u64 = 4;
/// No shorter delay counts as a lag. It endangers no request, and a new proposer or executor has a cost.
pub(crate) const LAG_US_MIN: u64 = 300_000;
/// The longest wait of a deferred `Release` or `Forget`. It is shorter than the first lease, and spans a few
/// transactions even on slow disks.
pub(crate) const DEFERRAL_MS_MAX: u64 = 200;
/// Delay before the first retry.
pub(crate) const RETRY_US_MIN: u64 = 4_000;
/// Longest delay between retries.
pub(crate) const RETRY_US_MAX: u64 = 200_000;
/// Shortest wait for a replica before a hedged read is sent.
pub(crate) const HEDGE_US_MIN: u64 = 3_000;
/// After its timeout divided by this number, a get hedges regardless of the budget.
pub(crate) const HEDGE_FREE_PARTS: u64 = 4;
/// Capacity of the hedge budget.
pub(crate) const HEDGE_BURST: u32 = 16;
/// One write in this many reports its timeline. A prime, so that the sample does not follow the batches.
pub(crate) const SAMPLED_WRITES_ONE_IN: u64 = 61;

/// The limits of pub/sub.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ChannelLimits {
    /// The size of a batch with several messages.
    pub batch_bytes: usize,
    /// The size of the backlog, and the size from which the inbox accepts nothing.
    pub queue_bytes: usize,
    /// How long the backlog keeps a message.
    pub backlog_ms: u64,
}

impl Default for ChannelLimits {
    fn default() -> ChannelLimits {
        ChannelLimits { batch_bytes: 256 << 10, queue_bytes: 16 << 20, backlog_ms: 30_000 }
    }
}

/// Settings of a coordinator.
#[derive(Clone, Debug)]
pub struct Config {
    /// The local node.
    pub me: NodeId,
    /// The data centre for local consistency levels while the ring has no entry for this node.
    pub dc: DcName,
    /// The actor generation. Replies addressed to an earlier generation are dropped.
    pub generation: u32,
    /// Largest accepted value, in bytes.
    pub value_bytes_max: usize,
    /// Most concurrent operations. The host's admission control bounds their bytes.
    pub inflight_max: usize,
    /// The node's coordinators, which divide its keys, and share its limits on tickets and cached pages.
    pub pool: CoordinatorPool,
    /// The limits of pub/sub.
    pub channels: ChannelLimits,
    /// The limit on cached pages, in bytes, of which this coordinator has a [share](CoordinatorPool::share).
    pub page_cache_bytes: usize,
    /// Most bytes of large states that this coordinator's reads hold while they wait for replicas.
    pub read_bytes_max: usize,
    /// How long a replaced page remains, in milliseconds. A read that needs it later starts again.
    pub sweep_delay_ms: u64,
    /// Load shedding always admits this many small requests of a class. So few do not delay each other.
    pub shedding_limit_min: u32,
    /// Hedged reads allowed per thousand gets.
    pub hedge_per_mille: u32,
    /// At most one get in this many probes the latency of a replica outside its quorum; 0 disables probes.
    pub explore_one_in: u32,
    /// How far a client's clock may be ahead, in milliseconds.
    pub max_drift_ms: u64,
    /// A request that takes this many microseconds reports its timeline as slow. `None` disables that.
    pub slow_request_us: Option<u64>,
    /// Seed of the random generator.
    pub seed: u64,
}

impl Config {
    /// Returns the default settings.
    pub fn new(me: NodeId, dc: DcName, generation: u32, seed: u64) -> Config {
        Config {
            me,
            dc,
            generation,
            value_bytes_max: VALUE_BYTES_MAX,
            inflight_max: 16 * 1024,
            pool: CoordinatorPool::ONE,
            channels: ChannelLimits::default(),
            page_cache_bytes: 64 << 20,
            read_bytes_max: 256 << 20,
            sweep_delay_ms: 1_000,
            shedding_limit_min: 32,
            hedge_per_mille: 20,
            explore_one_in: 64,
            max_drift_ms: 1_000,
            slow_request_us: None,
            seed,
        }
    }
}

/// The delay before a retry, after `tries` earlier retries.
pub(crate) fn retry_delay_us(tries: u8) -> u64 {
    anser_model::backoff(RETRY_US_MIN, RETRY_US_MAX, tries.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_delay_doubles_up_to_its_bound() {
        let pauses: [u64; 7] = core::array::from_fn(|tries| retry_delay_us(tries as u8));
        assert_eq!(pauses, [4_000, 8_000, 16_000, 32_000, 64_000, 128_000, 200_000]);
        assert_eq!(retry_delay_us(u8::MAX), RETRY_US_MAX);
    }
}
