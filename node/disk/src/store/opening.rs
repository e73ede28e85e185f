//! Opens a store. A protected log is recovered. Any other is replayed and checked against the witness.

use super::Store;
use super::commit_meter::CommitMeter;
use crate::config::DiskConfig;
use crate::directory::Directory;
use crate::log_recovery::{PROTECTION_LOST, ProtectedLog};
use crate::port::JobPort;
use crate::progress::OpenStage;
use crate::sled_trees::{LOG, derived_files};
use crate::store_trees::{SEGMENTS, StoreTrees};
use crate::table_store::{TABLE_DATABASES, TableStore, TableStoreConfig, VOLUMES};
use crate::witness::{SyncedPositions, Witness};
use anser_storage::store::log_recovery::RestoredLog;
use anser_storage::store::recovery::RecoveredStore;
use anser_storage::store::{Manifest, StoreError, TreeStore as _, recovery};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, RwLock};
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "anser_node::disk::store::opening";

/// The interval between progress messages during log replay.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Reports the size of the files that sled may have to read.
fn report_size(directory: &Directory, config: &DiskConfig) {
    let parts = TABLE_DATABASES.into_iter().chain([LOG, SEGMENTS]);
    let files = parts.filter_map(|part| std::fs::read_dir(directory.store.join(part)).ok()).flatten();
    let store_bytes: u64 = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum();
    config.progress.enter(OpenStage::Databases { store_bytes });
    tracing::info!(
        target: LOG_TARGET,
        "opening the store ({} MiB outside volumes); reading the data written since the previous start",
        store_bytes >> 20
    );
}

fn writes_missing() -> StoreError {
    StoreError::Corrupt("the newest synced writes are missing".into())
}

fn report_damage(kind: &'static str, description: &str) {
    tracing::warn!(target: LOG_TARGET, "{description}; check the disk if this recurs");
    metrics::counter!("anser_damaged_files_total", "kind" => kind).increment(1);
}

/// Makes the manifest durable in both catalogues, unless it is behind the witness.
fn adopt_manifest(tables: &TableStore, positions: &SyncedPositions) -> Result<Manifest, StoreError> {
    let manifest = tables.manifest()?;
    // If the volumes go missing during the migration, this is the table database's obsolete manifest. It
    // must neither replace the catalogues, nor make the newer log segments obsolete.
    if manifest.changes < positions.changes {
        return Err(writes_missing());
    }
    tables.repair_catalogues()?;
    Ok(manifest)
}

/// Opens the tables and the log, and recovers the log if it is protected.
fn open_trees(
    directory: &Directory,
    config: &DiskConfig,
    tables: TableStoreConfig,
    positions: &SyncedPositions,
) -> Result<(StoreTrees, Option<RestoredLog>), StoreError> {
    for name in derived_files::remove_damaged(&directory.store.join(LOG))? {
        report_damage("log", &format!("store/log/{name} is corrupt; it is recreated at no cost"));
    }
    let Some(log) = ProtectedLog::find(&directory.store)? else {
        if positions.lsns.is_some() {
            report_damage("slot", &format!("{PROTECTION_LOST}; they are recreated if the log is intact"));
        }
        let trees = StoreTrees::open(&directory.store, tables)?;
        adopt_manifest(&trees.tables, positions)?;
        return Ok((trees, None));
    };
    let probes = tables.probes.clone();
    let tables = TableStore::open(&directory.store, tables)?;
    // Recovery discards the records that this manifest calls flushed.
    let manifest = adopt_manifest(&tables, positions)?;
    config.progress.enter(OpenStage::CommitLog { read: 0, segments: manifest.segments.len() });
    let durable = positions.durable().with_shards(directory.identity.shards);
    let (trees, restored) =
        log.open(tables, durable, probes, &mut |damage| report_damage(damage.kind(), &damage.to_string()))?;
    Ok((trees, Some(restored)))
}

/// Replays a log that is not protected, and fails if any synced data is missing.
fn replay_unprotected(
    trees: &StoreTrees,
    manifest: Manifest,
    config: &DiskConfig,
    positions: &SyncedPositions,
) -> Result<RecoveredStore, StoreError> {
    let mut last_logged = Instant::now();
    let opened = recovery::open_with_progress(trees, manifest, &mut |read, of| {
        config.progress.enter(OpenStage::CommitLog { read, segments: of });
        if last_logged.elapsed() >= PROGRESS_EVERY {
            last_logged = Instant::now();
            tracing::info!(target: LOG_TARGET, "replaying the commit log: {read} of {of} segments");
        }
    })?;
    if !opened.has_reached(positions.changes, positions.segment, positions.pieces) {
        return Err(writes_missing());
    }
    positions.check_slots(trees)?;
    for segment in &opened.torn {
        tracing::info!(
            target: LOG_TARGET,
            "log segment {segment} ends in an incomplete group, which was never acknowledged and is discarded"
        );
    }
    Ok(opened)
}

impl Store {
    /// Opens or initializes the store, starts its migration if it has no volumes, drops obsolete data and
    /// prepares the next log segment.
    pub fn open(directory: &Directory, config: &DiskConfig, port: Arc<JobPort>) -> Result<Store, StoreError> {
        if !directory.created {
            report_size(directory, config);
        }
        let positions = Witness::peek(&directory.dir)?;
        let changes_min = positions.changes;
        let tables = TableStoreConfig {
            volumes: directory.store.join(VOLUMES),
            cache_bytes: config.cache_bytes,
            open_volumes_max: config.open_volumes_max,
            changes_min,
            probes: port.probes.clone(),
        };
        let (trees, restored) = open_trees(directory, config, tables, &positions)?;
        let manifest = trees.tables.manifest()?;
        if directory.created {
            trees.tables.activate()?;
            trees.sync()?;
            directory.finish_creation()?;
        }
        let (opened, protection) = match restored {
            Some(restored) => (restored.store, Some(restored.protection)),
            None => (replay_unprotected(&trees, manifest, config, &positions)?, None),
        };
        let witness = Witness::open(&directory.dir, directory.created)?;
        trees.tables.activate()?;
        let next_table = opened.manifest.next_table.max(trees.tables.volumes.index().next_table_min());
        let tables = opened.manifest.tables.clone();
        let store = Store {
            commit_meter: CommitMeter::register(),
            port,
            live: RwLock::default(),
            next_table: AtomicU64::new(next_table),
            trees,
            config: config.clone(),
            logged_bytes: AtomicU64::new(0),
            dir: directory.dir.clone(),
            store_dir: directory.store.clone(),

            committing: Mutex::new(None),
            unflushed: Mutex::new(opened.unflushed),
            prepared: Mutex::new(None),
            manifest: Mutex::new(opened.manifest),
            segments: Mutex::new(opened.segments),
            witness: Mutex::new(witness),
            identity: Mutex::new(directory.identity),
        };
        store.tables_added(&tables);
        store.port.set_volumes(Some(store.trees.tables.volumes.clone()));
        store.trees.segments.seal_all()?;
        store.prepare_segment()?;
        store.update_and_drop_segments(|_| ())?;
        let protection = match protection {
            Some(protection) => {
                store.extend_witness(&protection)?;
                Some(protection)
            }
            // A crash has interrupted the raise of the format.
            None if store.may_protect_log() => Some(store.protect_log()?),
            None => None,
        };
        *store.begin_commit() = protection;
        store.trees.check_blobs()?;
        store.publish_size();
        Ok(store)
    }
}
