//! Opens a store: replays the commit log, and checks against the witness that no synced data is missing.

use super::Store;
use crate::config::DiskConfig;
use crate::directory::Directory;
use crate::port::JobPort;
use crate::progress::OpenStage;
use crate::sled_trees::LOG;
use crate::store_trees::{SEGMENTS, StoreTrees};
use crate::table_store::{TABLE_DATABASES, TableStoreConfig, VOLUMES};
use crate::witness::Witness;
use anser_storage::store::{StoreError, TreeStore as _, recovery};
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

impl Store {
    /// Opens or initializes the store, starts its migration if it has no volumes, drops obsolete data and
    /// prepares the next log segment.
    pub fn open(directory: &Directory, config: &DiskConfig, port: Arc<JobPort>) -> Result<Store, StoreError> {
        if !directory.created {
            report_size(directory, config);
        }
        let changes_min = Witness::peek(&directory.dir)?.changes;
        let tables = TableStoreConfig {
            volumes: directory.store.join(VOLUMES),
            cache_bytes: config.cache_bytes,
            open_volumes_max: config.open_volumes_max,
            changes_min,
            probes: port.probes.clone(),
        };
        let trees = StoreTrees::open(&directory.store, tables)?;
        let manifest = trees.tables.manifest()?;
        // If the volumes go missing during the migration, this is the table database's obsolete manifest. It
        // must neither replace the catalogues, nor make the newer log segments obsolete.
        if manifest.changes < changes_min {
            return Err(writes_missing());
        }
        trees.tables.repair_catalogues()?;
        if directory.created {
            trees.tables.activate()?;
            trees.sync()?;
            directory.finish_creation()?;
        }
        let mut last_logged = Instant::now();
        let opened = recovery::open_with_progress(&trees, manifest, &mut |read, of| {
            config.progress.enter(OpenStage::CommitLog { read, segments: of });
            if last_logged.elapsed() >= PROGRESS_EVERY {
                last_logged = Instant::now();
                tracing::info!(target: LOG_TARGET, "replaying the commit log: {read} of {of} segments");
            }
        })?;
        let witness = Witness::open(&directory.dir, directory.created)?;
        let positions = witness.positions();
        if !opened.has_reached(positions.changes, positions.segment, positions.pieces) {
            return Err(writes_missing());
        }
        positions.check_slots(&trees)?;
        for segment in &opened.torn {
            tracing::info!(
                target: LOG_TARGET,
                "log segment {segment} ends in an incomplete group, which was never acknowledged and is discarded"
            );
        }
        trees.tables.activate()?;
        let next_table = opened.manifest.next_table.max(trees.tables.volumes.index().next_table_min());
        let tables = opened.manifest.tables.clone();
        let store = Store {
            port,
            live: RwLock::default(),
            next_table: AtomicU64::new(next_table),
            trees,
            config: config.clone(),
            logged_bytes: AtomicU64::new(0),
            dir: directory.dir.clone(),

            committing: Mutex::new(()),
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
        store.trees.check_blobs()?;
        store.publish_size();
        Ok(store)
    }
}
