//! Settings for opening a data directory.

use super::cpu_load::CpuCounters;
use super::progress::OpenProgress;
use anser_model::NodeId;
use anser_storage::store::log;
use std::sync::Arc;
use std::time::Duration;

/// Where new segments of the commit log are written. Existing segments are read from either place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CommitLog {
    /// A tree per segment, in the sled database `store/log`.
    #[default]
    Sled,
    /// A file per segment, in `store/segments`.
    Files,
}

/// The writes that count as durable only once the witness is synced too. Their loss is then noticed even if
/// a power failure and damage to the log's end coincide.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SyncWitness {
    /// None.
    Off,
    /// Those that other replicas cannot repair if their loss goes unnoticed: registers, states with cells,
    /// and slots.
    #[default]
    Critical,
    /// All.
    All,
}

/// Parameters of [`Disk::open`](super::Disk::open).
#[derive(Clone, Debug)]
pub struct DiskConfig {
    /// The owner. An existing directory must belong to this node.
    pub node: NodeId,
    /// Shard count of a new directory. An existing one keeps its own.
    pub shards: u32,
    /// sled's cache for the table database of formats 6 to 10. sled takes at most 64 MiB, and exceeds it
    /// somewhat. The shards cache hot blocks themselves.
    pub cache_bytes: u64,
    /// The size limit of a volume. sled keeps a volume in memory while it is written, and one flush and
    /// each running compaction write one at a time.
    pub volume_bytes_max: u64,
    /// Maximum number of volume files that stay open.
    pub open_volumes_max: usize,
    /// Where the commit log is written.
    pub commit_log: CommitLog,
    /// The writes that wait for a sync of the witness.
    pub sync_witness: SyncWitness,
    /// Size at which a log segment is sealed.
    pub log_segment_bytes: u64,
    /// Log size above which the live records of the oldest segment are appended again, so that it can be
    /// dropped.
    pub log_bytes_max: u64,
    /// With less free disk space than this, a running compaction is aborted and its output dropped.
    pub compaction_free_bytes_min: u64,
    /// The free space below which the node refuses writes.
    pub reserve_bytes: u64,
    /// Interval between checks for files that are much larger than their live data.
    pub surplus_check_interval: Duration,
    /// Receives the progress of the opening.
    pub progress: Arc<OpenProgress>,
    /// Shows whether the CPUs are saturated. Without counters, concurrent commits always wait for a group.
    pub read_cpu_counters: fn() -> Option<CpuCounters>,
}

impl DiskConfig {
    /// Returns a configuration with the default sizes.
    pub fn new(node: NodeId, shards: u32) -> DiskConfig {
        DiskConfig {
            node,
            shards,
            cache_bytes: 16 << 20,
            volume_bytes_max: 16 << 20,
            open_volumes_max: 256,
            commit_log: CommitLog::default(),
            sync_witness: SyncWitness::default(),
            log_segment_bytes: log::SEGMENT_BYTES_MAX,
            log_bytes_max: 512 << 20,
            compaction_free_bytes_min: 64 << 20,
            reserve_bytes: 0,
            surplus_check_interval: Duration::from_secs(10),
            progress: Arc::default(),
            read_cpu_counters: || None,
        }
    }
}
