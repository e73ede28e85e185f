//! The `anser-tail` thread: records the keys of durable log records in the tail files. No write waits for it,
//! and it sleeps while the node is idle.
//!
//! Its queue holds the keys of one interval and one sync. The disk timeout bounds that sync.

use crate::jobs::TailJob;
use crate::store::Store;
use anser_storage::store::StoreError;
use anser_storage::store::log_files::{LogFile, LogFiles as _};
use std::collections::BTreeMap;
use std::time::Duration;

/// The pause between two syncs. A record is then in the tail within a second, unless the disk is slow.
const INTERVAL: Duration = Duration::from_millis(500);
/// This many jobs end the pause.
const PAUSE_JOBS_MAX: usize = 16_384;

/// Runs until the queue is closed and empty, or writes stop.
pub(super) fn run(store: &Store) {
    while let Some(jobs) = store.port.tail.take_batch(usize::MAX, PAUSE_JOBS_MAX, INTERVAL) {
        if !store.port.accepts_writes() {
            return;
        }
        if let Err(error) = write(store, jobs) {
            store.write_failed(&error);
            return;
        }
    }
}

fn write(store: &Store, jobs: Vec<TailJob>) -> Result<(), StoreError> {
    let _call = store.port.probes.begin_delayed();
    let mut appended: BTreeMap<u64, Vec<u8>> = BTreeMap::new();
    let mut dropped = Vec::new();
    for job in jobs {
        match job {
            TailJob::Append { segment, frames } => appended.entry(segment).or_default().extend(frames),
            TailJob::Drop { segment } => {
                appended.remove(&segment);
                dropped.push(segment);
            }
        }
    }
    let mut files = store.log_files();
    for (segment, frames) in appended {
        files.append(LogFile::Tail(segment), &frames)?;
    }
    // The keys of relocated records are in their new file by now.
    dropped.into_iter().try_for_each(|segment| files.delete(LogFile::Tail(segment)))
}
