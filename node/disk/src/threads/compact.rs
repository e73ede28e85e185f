//! The `anser-compact-N` threads, which write the output of compactions in small steps, with
//! [pauses](pacing) between them.
//!
//! Deliberately absent: any change to the manifest, and any reply. Those come from the SSTable thread, whose
//! order the shards rely on.

mod pacing;

use crate::jobs::{ActiveCompaction, CompactionEnd, TableJob};
use crate::store::Store;
use anser_storage::store::CompactionError;
use pacing::PacedStep;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

const LOG_TARGET: &str = "anser_node::disk::threads::compaction";

/// Bytes of entries compacted per step.
const STEP_BYTES: usize = 256 << 10;
/// Steps between two checks of free disk space.
const SPACE_CHECK_STEPS: usize = 16;

/// Runs until the queue is closed and empty.
pub(super) fn run(store: &Store) {
    while let Some(compactions) = store.port.compactions.take(1) {
        for mut compaction in compactions {
            let end = write_output(store, &mut compaction).unwrap_or_else(CompactionEnd::Failed);
            store.port.tables.push([TableJob::CompactionEnded(compaction, end)]);
        }
    }
}

fn write_output(store: &Store, compaction: &mut ActiveCompaction) -> Result<CompactionEnd, CompactionError> {
    let ActiveCompaction { merge, output, duty, cancellation, .. } = compaction;
    let logged_before = store.logged_bytes.load(Relaxed);
    let mut steps = 0;
    while let Some(step) = cancellation.begin_step()
        && store.port.accepts_writes()
    {
        let began = Instant::now();
        let requests_before = store.port.foreground_requests.load(Relaxed);
        let job = store.background().writing_to(output);
        if merge.step(&job, STEP_BYTES, &mut || store.next_table())? {
            output.seal()?;
            return Ok(CompactionEnd::Sealed);
        }
        drop(step);
        steps += 1;
        if steps % SPACE_CHECK_STEPS == 0 && !store.has_space_to_compact() {
            tracing::warn!(target: LOG_TARGET, "compaction aborted: the disk is nearly full");
            break;
        }
        let step = PacedStep {
            took: began.elapsed(),
            requests: store.port.foreground_requests.load(Relaxed) - requests_before,
            merged_bytes: (steps * STEP_BYTES) as u64,
            logged_bytes: store.logged_bytes.load(Relaxed).saturating_sub(logged_before),
        };
        std::thread::park_timeout(step.pause(*duty));
    }
    Ok(CompactionEnd::Abandoned)
}
