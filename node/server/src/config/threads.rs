//! The number of request threads: as configured, or derived from the CPUs available to the process.

use anser_coordinator::CoordinatorPool;
use std::num::NonZeroUsize;

/// The default's upper bound. With more threads, the one that receives all packets is the bottleneck.
const DEFAULT_MAX: u32 = 8;

/// Validates `[limits] request_threads`, or applies its default.
pub(super) fn request_threads(configured: Option<u32>) -> Result<CoordinatorPool, String> {
    let processors = || std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let threads = configured.unwrap_or_else(|| default_for(processors()));
    CoordinatorPool::new(threads).ok_or_else(|| {
        let max = CoordinatorPool::SIZE_MAX;
        format!("[limits] request_threads: must be between 1 and {max}; remove it to follow the CPU count")
    })
}

/// Half of the CPUs, since the shards, the disk and the receiving thread need the rest.
fn default_for(processors: usize) -> u32 {
    u32::try_from(processors / 2).unwrap_or(u32::MAX).clamp(1, DEFAULT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_is_one_thread_on_small_machines_and_bounded_on_large_ones() {
        assert_eq!([1, 2, 3, 4, 8, 16, 192].map(default_for), [1, 1, 1, 2, 4, 8, 8]);
    }
}
