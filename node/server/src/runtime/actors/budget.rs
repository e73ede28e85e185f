//! Divides the memory target among memtables, caches and request queues.
//!
//! About a quarter is left for untracked memory: code, stacks, allocator slack, and the buffers of QUIC and
//! sled. The replication backlog, which is empty unless a link between data centres is overloaded, comes out
//! of that quarter. The live commit log also counts, because sled keeps most recent writes in memory.

use crate::config::ByteSize;
use anser_machine::compactions_max;
use anser_proto::frame::FRAME_BYTES_MAX;
use anser_storage::LOG_PER_MEMTABLE;
use anser_storage::store::log::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};

/// Memtables per shard: the active one, and two awaiting a flush.
const MEMTABLES: u64 = 3;
/// The minimum of the commit log's size limit.
const LOG_BYTES_MIN: u64 = 512 << 20;

/// In a smaller volume, the parity row and the syncs would cost too much.
const VOLUME_BYTES_MIN: u64 = 4 << 20;
/// A larger volume would make restoring from parity, and each rewrite, take too long.
const VOLUME_BYTES_MAX: u64 = 64 << 20;

/// Enough for the largest value and some smaller requests.
const REQUESTS_BYTES_MIN: u64 = 20 << 20;

/// A stream of large writes needs this many times the size of a value. Each stage holds at least one: the
/// network, the mailboxes, every memtable with its log segment, the flush and compaction.
const MEMORY_PER_VALUE_BYTE: u64 = 32;
/// The memory that such a stream cannot use.
const FIXED_BYTES: u64 = 96 << 20;

/// More queued large messages would not make any link faster.
const BULK_BYTES_MAX: usize = 256 << 20;
/// Enough for a sorted set with a million members.
const PAGE_CACHE_BYTES_MAX: usize = 128 << 20;

/// The limit of each component, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryBudget {
    /// A shard's active memtable; two more may await a flush.
    pub(crate) memtable: usize,
    /// A shard's block cache.
    pub(crate) cache: usize,
    /// The requests in an actor's mailbox.
    pub(crate) requests: usize,
    /// The requests in a shard's mailbox, and as much again in its machine.
    pub(crate) shard_requests: usize,
    /// sled's cache for the table database of formats 6 to 10.
    pub(crate) sled: u64,
    /// A volume, which sled keeps in memory while it is written. One flush and each running compaction
    /// write one at a time.
    pub(crate) volume: u64,
    /// The commit log on disk: twice what all memtables can pin, so that only the records of mostly idle
    /// shards are ever appended again.
    pub(crate) log: u64,
    /// A log segment: one memtable of each shard. Flushed records stay in sled's memory until their whole
    /// segment is dropped.
    pub(crate) log_segment: u64,
}

/// The number of volumes that can be written at a time.
fn volumes_written(shards: u64) -> u64 {
    1 + compactions_max(shards as usize) as u64
}

/// The bound on asynchronous replication that waits for links to other data centres.
pub(crate) fn backlog_bytes_max(memory: u64) -> usize {
    usize::try_from((memory / 16).min(1 << 30)).unwrap_or(usize::MAX)
}

/// The bound on the large messages that wait for one peer, and on those being received. The largest frame
/// must fit.
pub(crate) fn bulk_bytes_max(memory: u64) -> usize {
    usize::try_from(memory / 8).unwrap_or(usize::MAX).clamp(FRAME_BYTES_MAX, BULK_BYTES_MAX)
}

/// The limit on the cached pages of large collections. The shares of several coordinators add up to twice as
/// much. It adds to the target, since most nodes have no such pages.
pub(crate) fn page_cache_bytes(memory: u64) -> usize {
    usize::try_from(memory / 8).unwrap_or(usize::MAX).min(PAGE_CACHE_BYTES_MAX)
}

/// The bound on the large values that the waiting reads of one coordinator hold.
pub(crate) fn read_bytes_max(memory: u64, coordinators: usize) -> usize {
    let total = usize::try_from(memory / 8).unwrap_or(usize::MAX);
    (total / coordinators.max(1)).max(FRAME_BYTES_MAX)
}

/// A warning if writes of the largest permitted values would exceed the memory target.
pub(crate) fn value_size_warning(memory: u64, value_bytes_max: usize) -> Option<String> {
    const MIB: u64 = 1 << 20;
    let value_bytes = value_bytes_max as u64;
    let needed = FIXED_BYTES + value_bytes * MEMORY_PER_VALUE_BYTE;
    let fitting = memory.saturating_sub(FIXED_BYTES) / MEMORY_PER_VALUE_BYTE;
    (memory < needed).then(|| {
        format!(
            "values of {} can take this node far beyond its memory target of {}; raise [limits] memory to {}, \
             or lower [limits] max_value to {}",
            ByteSize(value_bytes),
            ByteSize(memory),
            ByteSize(needed.next_multiple_of(MIB)),
            ByteSize(fitting / MIB * MIB)
        )
    })
}

impl MemoryBudget {
    /// Divides `memory` bytes for a node with `shards` shards.
    pub(crate) fn of(memory: u64, shards: u32) -> MemoryBudget {
        let shards = u64::from(shards.max(1));
        let part = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let memtable = (memory / 20 / shards).clamp(4 << 20, 256 << 20);
        let kept = memtable * MEMTABLES * LOG_PER_MEMTABLE as u64 * shards;
        MemoryBudget {
            memtable: part(memtable),
            cache: part(memory / 8 / shards),
            requests: part((memory / 16).clamp(REQUESTS_BYTES_MIN, 1 << 30)),
            shard_requests: part((memory / 16 / shards).clamp(REQUESTS_BYTES_MIN, 1 << 30)),
            sled: (memory / 32).max(8 << 20),
            volume: (memory / 32 / volumes_written(shards)).clamp(VOLUME_BYTES_MIN, VOLUME_BYTES_MAX),
            log: kept.saturating_mul(2).max(LOG_BYTES_MIN),
            log_segment: (memtable * shards).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX),
        }
    }

    /// The disk space needed to flush all memtables when full: their size as SSTables, and as much again
    /// while writing.
    pub(crate) fn flush_bytes(&self, shards: u32) -> u64 {
        self.memtable as u64 * MEMTABLES * u64::from(shards) * 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::threads::shards_max;

    #[test]
    fn either_setting_in_the_value_size_warning_silences_it() {
        let warning = value_size_warning(128 << 20, 16 << 20).unwrap();
        assert!(warning.contains("memory to 608MiB") && warning.contains("max_value to 1MiB"), "{warning}");
        assert_eq!(value_size_warning(608 << 20, 16 << 20), None);
        assert_eq!(value_size_warning(128 << 20, 1 << 20), None);
    }

    #[test]
    fn bulk_limit_follows_the_target_and_fits_a_frame() {
        let limits = [128 << 20, 1 << 30, 64 << 30].map(bulk_bytes_max);
        assert_eq!(limits, [FRAME_BYTES_MAX, 128 << 20, BULK_BYTES_MAX]);
    }

    #[test]
    fn budget_leaves_a_quarter_for_untracked_memory() {
        for memory in [256 << 20, 512 << 20, 4 << 30, 64_u64 << 30] {
            for shards in [1, 2, 8, 16].into_iter().filter(|shards| *shards <= shards_max(memory)) {
                let budget = MemoryBudget::of(memory, shards);
                // While the disk keeps up with writers, at most one memtable briefly awaits a flush.
                let kept = (2 + LOG_PER_MEMTABLE as u64) * budget.memtable as u64;
                let shard = kept + budget.cache as u64 + 2 * budget.shard_requests as u64;
                let tables = budget.sled.max(volumes_written(shards.into()) * budget.volume);
                let all = shard * u64::from(shards) + budget.requests as u64 + tables;
                assert!(all <= memory * 3 / 4, "{memory} over {shards}: {budget:?}");
            }
        }
    }
}
