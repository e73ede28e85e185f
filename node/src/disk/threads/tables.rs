//! The `anser-tables` thread: flushes memtables, recovers shards and manages log segments. Between jobs it
//! runs compaction and cleaning in small steps.

use super::compaction::Merging;
use super::flushed_memtables::FlushedMemtables;
use super::reclaim::Reclaim;
use crate::disk::jobs::{CommitJob, DroppedTrees, Origin, TableJob, shard_of};
use crate::disk::sled_trees::database::Cleaning;
use crate::disk::store::{Store, listed};
use anser_machine::{Feedback, Frozen, Group, LogRecord, Lsn};
use anser_storage::store::{Part, StoreError, TreeStore as _, install, recovery};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Recovered log records are delivered in batches of about this size.
const RECOVER_BYTES: usize = 1 << 20;
/// Cleaning waits for this long after other work, which is more than the compactor pauses between two compactions. Cleaning in those pauses
/// would delay each compaction, only to move data that the next ones drop.
const CLEANING_DELAY: Duration = Duration::from_millis(250);

/// Runs until the queue is closed and empty, or writes stop.
pub(super) fn run(store: &Store) {
    let mut under_way = UnderWay::default();
    while let Some(jobs) = next(store, &under_way) {
        if !store.port.takes_writes() {
            return;
        }
        under_way.flushed.let_go();
        if jobs.iter().any(|job| !matches!(job, TableJob::Reclaim)) {
            under_way.cleaning = Some(store.trees.sled.database(Part::Tables).cleaning());
        }
        let began = Instant::now();
        let is_busy = !jobs.is_empty() || under_way.merging.is_some();
        let done = match jobs.into_iter().next() {
            Some(job) => carry_out(store, job, &mut under_way)
                .and_then(|()| Merging::take_share(&mut under_way.merging, store, began.elapsed())),
            None if under_way.merging.is_some() => Merging::go_on_if_due(&mut under_way.merging, store),
            None if !under_way.cleans_in().is_zero() => Ok(()),
            None if under_way.reclaim.is_active() => under_way.reclaim.step(store),
            None => clean(store, &mut under_way.cleaning),
        };
        if let Err(error) = done {
            store.write_failed(&error);
            return;
        }
        if is_busy {
            under_way.idle_since = Some(Instant::now());
        }
    }
}

/// Work that spans several jobs.
#[derive(Default)]
struct UnderWay {
    /// The segment whose live records are being appended again.
    carrying: Option<u64>,
    merging: Option<Merging>,
    /// Restarted by every job, since it may have dropped data.
    cleaning: Option<Cleaning>,
    reclaim: Reclaim,
    /// When the last job or compaction step ended.
    idle_since: Option<Instant>,
    flushed: FlushedMemtables,
}

impl UnderWay {
    /// Time until cleaning and reclaiming may continue.
    fn cleans_in(&self) -> Duration {
        self.idle_since.map_or(Duration::ZERO, |since| CLEANING_DELAY.saturating_sub(since.elapsed()))
    }
}

/// Waits for the next job. Returns an empty batch when background work is due.
fn next(store: &Store, under_way: &UnderWay) -> Option<Vec<TableJob>> {
    let cleans =
        (under_way.cleaning.is_some() || under_way.reclaim.is_active()).then(|| under_way.cleans_in());
    let rests = under_way.merging.as_ref().map(Merging::rests_for).or(cleans);
    match rests.into_iter().chain(under_way.flushed.looks_within()).min() {
        Some(within) => store.port.tables.take_within(1, within),
        None => store.port.tables.take(1),
    }
}

/// Runs one cleaning step on the SSTable database, if a pass is active and useful.
fn clean(store: &Store, cleaning: &mut Option<Cleaning>) -> Result<(), StoreError> {
    if let Some(mut begun) = cleaning.take()
        && store.clean(&mut begun)?
    {
        *cleaning = Some(begun);
    }
    Ok(())
}

fn carry_out(store: &Store, job: TableJob, under_way: &mut UnderWay) -> Result<(), StoreError> {
    let carrying = &mut under_way.carrying;
    match job {
        TableJob::Merge { origin, shard, inputs, plain, duty } => {
            return Merging::begin(&mut under_way.merging, store, origin, shard, &inputs, &plain, duty);
        }
        TableJob::Flush { origin, frozen, through } => {
            under_way.flushed.wait();
            flush(store, origin, &frozen, through)?;
            under_way.flushed.hold(frozen);
        }
        TableJob::Recover { origin } => return recover(store, origin),
        TableJob::Wipe { origin, group } => wipe(store, origin, group, &mut under_way.merging)?,
        TableJob::DropTrees { origin, trees } => drop_trees(store, origin, trees)?,
        TableJob::Prepare => store.prepare_segment()?,
        TableJob::Reclaim => under_way.reclaim.begin(store)?,
        TableJob::Carried { segment } => {
            store.segments().carried(segment);
            store.drop_needless(|_| ())?;
            *carrying = None;
        }
    }
    store.trees.sled.check_blobs()?;
    store.measure();
    if carrying.is_none() {
        *carrying = carry_oldest(store)?;
    }
    Ok(())
}

/// Writes a frozen memtable as SSTables, installs them, and drops the log segments that are no longer needed.
fn flush(store: &Store, origin: Origin, frozen: &Arc<Frozen>, through: Lsn) -> Result<(), StoreError> {
    let shard = shard_of(origin)?;
    let written = install::write_frozen(&store.background(), &mut || store.next_table(), shard, frozen)?;
    store.trees.sync_part(Part::Tables)?;
    let (entries, tables) = listed(written);
    store.drop_needless(|manifest| manifest.install(shard, entries, through))?;
    store.tables_added(&tables);
    store.port.feed(origin, vec![Feedback::Flushed { tables, through }]);
    Ok(())
}

/// Drops all SSTables of a partition group, and aborts their compaction.
fn wipe(
    store: &Store,
    origin: Origin,
    group: Group,
    merging: &mut Option<Merging>,
) -> Result<(), StoreError> {
    let shard = shard_of(origin)?;
    if let Some(merging) = merging.take_if(|merging| merging.is_of(shard, group)) {
        merging.give_up(store)?;
    }
    let mut wiped = Vec::new();
    store.change_manifest(|manifest| wiped = manifest.wipe(shard, group))?;
    store.drop_tables(&wiped)?;
    store.port.feed(origin, vec![Feedback::Wiped { group }]);
    Ok(())
}

/// Writes a drop marker for Merkle trees. A running compaction continues, since the marker also covers its
/// output.
fn drop_trees(store: &Store, origin: Origin, dropped: DroppedTrees) -> Result<(), StoreError> {
    let shard = shard_of(origin)?;
    let DroppedTrees { trees, through, is_log_done } = dropped;
    let number = store.next_table();
    store.drop_needless(|manifest| manifest.drop_trees(shard, number, &trees, through, is_log_done))?;
    store.port.feed(origin, vec![Feedback::TreesDropped { trees }]);
    Ok(())
}

/// Sends a shard its SSTables and unflushed log records. Its earlier appends are synced and its flushes are
/// complete.
fn recover(store: &Store, origin: Origin) -> Result<(), StoreError> {
    let shard = shard_of(origin)?;
    let manifest = store.manifest().clone();
    let recovery::ShardTables { tables, damaged } =
        recovery::tables_of(&store.background(), &manifest, shard)?;
    store.port.feed(origin, vec![Feedback::RecoveredTables { tables, damaged }]);
    let (records, next) = store.log_of(shard)?;
    let mut chunk: Vec<LogRecord> = Vec::new();
    let mut bytes = 0;
    for record in records {
        bytes += record.bytes.len();
        chunk.push(record);
        if bytes >= RECOVER_BYTES {
            bytes = 0;
            let records = std::mem::take(&mut chunk);
            store.port.feed(origin, vec![Feedback::RecoveredLog { records, next: None }]);
        }
    }
    store.port.feed(origin, vec![Feedback::RecoveredLog { records: chunk, next: Some(next) }]);
    Ok(())
}

/// If the log is too large, has the live records of its oldest segment appended again.
fn carry_oldest(store: &Store) -> Result<Option<u64>, StoreError> {
    let Some(segment) = store.segments().overdue(store.config.log_bytes_max) else { return Ok(None) };
    let manifest = store.manifest().clone();
    let rest = recovery::rest_of(&store.background(), &manifest, segment)?;
    store.port.commit.push([CommitJob::Carry { segment, rest }]);
    Ok(Some(segment))
}
