//! Opens the data directory with settings derived from the configuration, and computes the disk reserve.

use super::{open_files, sinks};
use crate::config::threads::{processors, shards_for, shards_max};
use crate::config::{ByteSize, NodeConfig};
use crate::disk::{self, Disk, DiskConfig, FeedbackSink, OpenProgress, OpenedDirectory, Space};
use crate::runtime::actors::budget::MemoryBudget;
use crate::runtime::monitors::{disk_space, quarantine};
use crate::runtime::switchboard::Switchboard;
use anser_model::NodeId;
use anyhow::{Context, Result, bail};
use std::sync::Arc;

/// Startup writes some data, and is refused with less free space than this.
const START_BYTES_MIN: u64 = 16 << 20;

/// Opens the data directory. A new one gets a shard for each CPU except the network thread's, as far as
/// memory allows.
pub(super) fn open(
    config: &NodeConfig,
    node: NodeId,
    switchboard: &Arc<Switchboard>,
    progress: Arc<OpenProgress>,
) -> Result<OpenedDirectory> {
    let shards = shards_for(processors()).min(shards_max(config.memory_bytes));
    let budget = MemoryBudget::of(config.memory_bytes, shards);
    let wanted = DiskConfig {
        cache_bytes: budget.sled,
        volume_bytes_max: budget.volume,
        open_volumes_max: open_files::reserve_volumes(config),
        commit_log: config.commit_log,
        sync_witness: config.sync_witness,
        log_segment_bytes: budget.log_segment,
        log_bytes_max: budget.log,
        compaction_free_bytes_min: disk_space::compaction_free_bytes_min(reserve(config, shards)),
        reserve_bytes: reserve(config, shards),
        progress,
        read_cpu_counters: crate::platform::cpu_counters,
        ..DiskConfig::new(node, shards)
    };
    if config.data_dir.is_symlink() && matches!(config.data_dir.try_exists(), Ok(false)) {
        bail!(
            "data directory {} is a symbolic link whose target is missing; mount its volume, or create the \
             target to start with an empty directory",
            config.data_dir.display()
        );
    }
    std::fs::create_dir_all(&config.data_dir)
        .with_context(|| format!("cannot create data directory {}", config.data_dir.display()))?;
    let space = Space::of(&config.data_dir).context("cannot determine the free disk space")?;
    if space.free_bytes < START_BYTES_MIN {
        bail!(
            "{}: only {} free, but startup needs {}; free some disk space{}",
            config.data_dir.display(),
            ByteSize(space.free_bytes),
            ByteSize(START_BYTES_MIN),
            quarantine::space_advice(&disk::quarantined_directories(&config.data_dir))
        );
    }
    let sink: Arc<dyn FeedbackSink> = sinks::of(config, switchboard);
    Ok(Disk::open_or_quarantine(&config.data_dir, &wanted, &sink)?)
}

/// The disk reserve: as configured, but at least enough to flush all memtables and run a compaction after
/// writes stop.
pub(super) fn reserve(config: &NodeConfig, shards: u32) -> u64 {
    let budget = MemoryBudget::of(config.memory_bytes, shards);
    config.disk_reserve_bytes.max(budget.flush_bytes(shards) + disk_space::COMPACTION_BYTES)
}
