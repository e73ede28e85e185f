//! The thread that verifies the copy of a store. It is never joined, because corruption can make sled hang.

use super::report::{CorruptPart, InspectEvent, STORE, UNREADABLE};
use super::volumes;
use crate::log_recovery::{PROTECTION_LOST, ProtectedLog};
use crate::probes::DiskProbes;
use crate::sled_trees::errors::guarded;
use crate::sled_trees::{LOG, derived_files};
use crate::store_trees::StoreTrees;
use crate::table_database::TableDatabase;
use crate::table_store::{TableStore, TableStoreConfig};
use crate::witness::SyncedPositions;
use anser_storage::store::check::{Finding, Location, check};
use anser_storage::store::log_recovery::{LogDamage, RestoredLog};
use anser_storage::store::recovery::RecoveredStore;
use anser_storage::store::{StoreError, TreeName, TreeStore, Visit};
use bytes::Bytes;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use tokio::sync::mpsc::Sender;

/// sled's cache can be small, since each block is read once.
pub(super) const CACHE_BYTES: u64 = 16 << 20;
/// Few enough for any limit on open files.
pub(super) const OPEN_VOLUMES_MAX: usize = 64;

/// The store to verify.
pub(super) struct StoreToVerify {
    /// The copy of its databases and log.
    pub copy: PathBuf,
    /// Its original volumes, which are only read.
    pub volumes: PathBuf,
    pub shards: u32,
    pub positions: SyncedPositions,
}

/// Spawns the thread, which sends its findings to `found`.
pub(super) fn start(subject: StoreToVerify, found: Sender<InspectEvent>) -> std::io::Result<()> {
    let body = move || {
        // A closed channel means that the inspection was cancelled.
        let mut report = |event| drop(found.blocking_send(event));
        let read = catch_unwind(AssertUnwindSafe(|| read(subject, &mut report)));
        if read.is_err() {
            report(damage("reading the store panicked".into()));
        }
    };
    std::thread::Builder::new().name("anser-inspect".into()).spawn(body).map(drop)
}

fn damage(description: String) -> InspectEvent {
    InspectEvent::Corruption(CorruptPart { place: STORE, description, meaning: UNREADABLE })
}

/// Whether the table database of a store opens, but does not yield its manifest.
fn is_only_manifest_unreadable(store: &Path) -> bool {
    let database = guarded(|| TableDatabase::open(store, CACHE_BYTES, DiskProbes::default()));
    database.is_ok_and(|database| guarded(move || database.manifest()).is_err())
}

fn log_damage(description: String, is_loss: bool) -> InspectEvent {
    let meaning = if is_loss {
        "at its next start the node fetches the affected keys from other replicas"
    } else {
        "the next start repairs the file"
    };
    InspectEvent::Corruption(CorruptPart { place: "the commit log", description, meaning })
}

/// Opens the copy as a start would, and reports the damage that this repairs.
fn open_trees(
    copy: &Path,
    config: TableStoreConfig,
    positions: &SyncedPositions,
    report: &mut dyn FnMut(InspectEvent),
) -> Result<(StoreTrees, Option<RestoredLog>), StoreError> {
    for name in derived_files::remove_damaged(&copy.join(LOG))? {
        report(log_damage(format!("store/log/{name} is corrupt"), false));
    }
    let Some(log) = ProtectedLog::find(copy)? else {
        if positions.lsns.is_some() {
            report(InspectEvent::Corruption(CorruptPart {
                place: "the commit log",
                description: PROTECTION_LOST.into(),
                meaning: "the next start recreates them if the log is intact",
            }));
        }
        return Ok((StoreTrees::open(copy, config)?, None));
    };
    let tables = TableStore::open(copy, config)?;
    // The identity may be lost, and one shard suffices to report an unknown end.
    let durable = positions.durable().with_shards(1);
    let (trees, restored) = log.open(tables, durable, DiskProbes::default(), &mut |found| {
        report(log_damage(found.to_string(), matches!(found, LogDamage::LostRecords { .. })));
    })?;
    Ok((trees, Some(restored)))
}

fn read(subject: StoreToVerify, report: &mut dyn FnMut(InspectEvent)) {
    let StoreToVerify { copy, volumes, shards, mut positions } = subject;
    let has_volumes = volumes.exists();
    let config = TableStoreConfig {
        volumes,
        cache_bytes: CACHE_BYTES,
        open_volumes_max: OPEN_VOLUMES_MAX,
        changes_min: positions.changes,
        probes: DiskProbes::default(),
    };
    let open = || -> Result<_, StoreError> {
        let (trees, restored) = open_trees(&copy, config, &positions, report)?;
        let manifest = match restored {
            Some(restored) => {
                // Recovery has compared the log with the witness, by LSN.
                positions.pieces = 0;
                restored.store.manifest
            }
            None => trees.tables.manifest()?,
        };
        Ok((Guarded { trees, has_volumes }, manifest))
    };
    let (store, manifest) = match guarded(open) {
        Ok(opened) => opened,
        Err(
            StoreError::Failed(description)
            | StoreError::Unreadable(description)
            | StoreError::Corrupt(description),
        ) => {
            if !has_volumes && is_only_manifest_unreadable(&copy) {
                let finding = Finding::Corruption { place: Location::Manifest, description };
                return report(InspectEvent::Store(finding));
            }
            return report(damage(description));
        }
    };
    let tables = &store.trees.tables;
    volumes::check(tables, &copy, report);
    let mut opened = RecoveredStore { manifest, ..RecoveredStore::default() };
    check(&store, tables, &opened.manifest, shards, &mut |finding| {
        if let Finding::Segment(seen) = &finding {
            opened.pieces.insert(seen.segment, seen.pieces);
        }
        report(InspectEvent::Store(finding));
    });
    for (slot, saves) in positions.slots() {
        // An unreadable slot has already been reported.
        if let Ok(found) = slot.generation(&store)
            && found < saves
        {
            let description =
                format!("slot {} was rolled back from write {saves} to write {found}", slot.name);
            let meaning = "the node would revoke state that it has announced to its peers";
            report(InspectEvent::Corruption(CorruptPart { place: STORE, description, meaning }));
        }
    }
    let SyncedPositions { changes, segment, pieces, .. } = positions;
    if !opened.has_reached(changes, segment, pieces) {
        let description = format!(
            "synced data is missing: expected manifest change {changes}, and piece {pieces} of log segment {segment}"
        );
        let meaning = "acknowledged writes are missing, so no node will open it";
        report(InspectEvent::Corruption(CorruptPart { place: STORE, description, meaning }));
    }
}

/// A [`TreeStore`] that turns panics into errors, since sled panics on some kinds of corruption.
struct Guarded {
    trees: StoreTrees,
    has_volumes: bool,
}

impl TreeStore for Guarded {
    fn get(&self, tree: TreeName, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        guarded(|| self.trees.get(tree, key))
    }

    fn put(&self, tree: TreeName, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        guarded(|| self.trees.put(tree, key, value))
    }

    fn remove(&self, tree: TreeName, key: &[u8]) -> Result<(), StoreError> {
        guarded(|| self.trees.remove(tree, key))
    }

    fn walk(&self, tree: TreeName, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        guarded(|| self.trees.walk(tree, visit))
    }

    /// Before the migration, the trees of the table database count too.
    fn names(&self) -> Result<Vec<TreeName>, StoreError> {
        let mut names = self.trees.names()?;
        if !self.has_volumes
            && let Some(database) = self.trees.tables.database()
        {
            names.extend(database.trees.names()?);
        }
        Ok(names)
    }

    fn drop_tree(&self, tree: TreeName) -> Result<(), StoreError> {
        guarded(|| self.trees.drop_tree(tree))
    }

    fn sync(&self) -> Result<(), StoreError> {
        guarded(|| self.trees.sync())
    }
}
