//! Sends a recovering shard its SSTables and its unflushed log records, in batches, and then its damage.

use super::surveys::Surveyor;
use crate::jobs::{Origin, shard_of};
use crate::store::Store;
use anser_machine::{Feedback, LogRecord, TableId};
use anser_storage::store::StoreError;
use anser_storage::store::recovery::{ShardTables, tables_by_group};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Log records are delivered in batches of about this size.
const RECORDS_BYTES: usize = 1 << 20;
/// The next group waits until the shard has loaded the previous one, if that has this much metadata.
const AWAITED_BYTES_MIN: usize = 1 << 20;
/// The longest such wait, since a stopped shard loads nothing.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(1);
const LOAD_WAIT_POLL: Duration = Duration::from_millis(1);

/// Recovers a shard. Its earlier appends are synced, and its flushes are complete.
pub(super) fn recover(store: &Store, origin: Origin, surveyor: &mut Surveyor) -> Result<(), StoreError> {
    let shard = shard_of(origin)?;
    let unreadable = send_tables(store, origin, shard)?;
    let damage = surveyor.recover(store, shard, unreadable)?;
    let (records, next) = store.log_of(shard)?;
    let mut batch: Vec<LogRecord> = Vec::new();
    let mut bytes = 0;
    for record in records {
        bytes += record.bytes.len();
        batch.push(record);
        if bytes >= RECORDS_BYTES {
            bytes = 0;
            let records = std::mem::take(&mut batch);
            store.port.feed(origin, vec![Feedback::RecoveredLog { records, next: None }]);
        }
    }
    let mut last = vec![Feedback::RecoveredLog { records: batch, next: Some(next) }];
    last.extend(damage);
    store.port.feed(origin, last);
    Ok(())
}

/// Sends the SSTables by partition group, so that the encoded metadata of at most two is in memory.
/// Returns the tables whose metadata failed with an I/O error.
fn send_tables(store: &Store, origin: Origin, shard: u32) -> Result<BTreeSet<TableId>, StoreError> {
    let manifest = store.manifest().clone();
    let trees = store.background();
    let mut unloaded: Option<Bytes> = None;
    for group in tables_by_group(&trees, &manifest, shard) {
        let ShardTables { tables, corrupt } = group?;
        let began = Instant::now();
        while unloaded.as_ref().is_some_and(|meta| !meta.is_unique()) && began.elapsed() < LOAD_WAIT_MAX {
            std::thread::park_timeout(LOAD_WAIT_POLL);
        }
        let metas = || tables.iter().map(|table| &table.meta);
        let is_awaited = metas().map(Bytes::len).sum::<usize>() >= AWAITED_BYTES_MIN;
        unloaded = if is_awaited { metas().max_by_key(|meta| meta.len()).cloned() } else { None };
        store.port.feed(origin, vec![Feedback::RecoveredTables { tables, corrupt }]);
    }
    Ok(trees.take_unreadable())
}
