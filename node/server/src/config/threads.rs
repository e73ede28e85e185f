//! The numbers of request threads and shards, which follow the CPUs and memory available to the process.

use anser_coordinator::CoordinatorPool;
use std::num::NonZeroUsize;

/// With fewer CPUs, the network thread is the sole request thread by default.
const PROCESSORS_FOR_THREADS_MIN: usize = 4;
/// The most request threads that run beside the shards' own threads by default. With more, the thread that
/// receives all packets is the bottleneck.
const SEPARATE_THREADS_MAX: u32 = 8;
/// Maximum number of shards in a new data directory.
const SHARDS_MAX: u32 = CoordinatorPool::SIZE_MAX;
/// The minimum memory per shard.
const SHARD_BYTES_MIN: u64 = 128 << 20;

/// The number of CPUs that the process may use.
pub(crate) fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, NonZeroUsize::get)
}

/// The number of shards that use all CPUs except the network thread's.
pub(crate) fn shards_for(processors: usize) -> u32 {
    u32::try_from(processors.saturating_sub(1)).unwrap_or(SHARDS_MAX).clamp(1, SHARDS_MAX)
}

/// The most shards that `memory` bytes can support.
pub(crate) fn shards_max(memory: u64) -> u32 {
    u32::try_from(memory / SHARD_BYTES_MIN).unwrap_or(u32::MAX).max(1)
}

/// Validates `[limits] request_threads`, or applies its default.
pub(super) fn request_threads(configured: Option<u32>, memory: u64) -> Result<CoordinatorPool, String> {
    let threads = configured.unwrap_or_else(|| default_for(processors(), memory));
    CoordinatorPool::new(threads).ok_or_else(|| {
        let max = CoordinatorPool::SIZE_MAX;
        format!("[limits] request_threads: must be between 1 and {max}; remove it to follow the CPU count")
    })
}

/// One thread for each shard of a new data directory, so that they can run in pairs.
fn default_for(processors: usize, memory: u64) -> u32 {
    if processors < PROCESSORS_FOR_THREADS_MIN {
        return 1;
    }
    let shards = shards_for(processors);
    if shards <= shards_max(memory) {
        return shards;
    }
    // Too few shards fit to use all CPUs in pairs. They get threads of their own, which need the other half.
    u32::try_from(processors / 2).unwrap_or(u32::MAX).min(SEPARATE_THREADS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_follows_the_shards_unless_cpus_or_memory_are_scarce() {
        let defaults = |memory| [1, 2, 3, 4, 8, 16, 192].map(|processors| default_for(processors, memory));
        assert_eq!(defaults(2 << 30), [1, 1, 1, 3, 7, 15, 16]);
        assert_eq!(defaults(256 << 20), [1, 1, 1, 2, 4, 8, 8]);
    }

    /// I-279: with the default number of request threads, a key's share of the page cache and of the limits
    /// on watches is at least that of release 0.5.0. All shares together are at most twice the limit. Also
    /// checked by `tickets_are_bounded_in_number_and_size`.
    #[test]
    fn default_shares_are_bounded_and_at_least_those_of_release_0_5() {
        const LIMIT: usize = 65_536;
        for memory in [128 << 20, 1 << 30, 64 << 30] {
            for processors in 1..=64 {
                let pool = CoordinatorPool::new(default_for(processors, memory)).unwrap();
                let released_threads = (processors / 2).clamp(1, 8);
                assert!(pool.share(LIMIT) >= LIMIT / released_threads, "{processors} CPUs");
                assert!(pool.share(LIMIT) * pool.size() as usize <= 2 * LIMIT, "{processors} CPUs");
            }
        }
    }
}
