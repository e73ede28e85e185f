//! Opens a store: replays the commit log, and checks against the witness that no synced data is missing.

use super::Store;
use crate::config::DiskConfig;
use crate::directory::Directory;
use crate::port::Port;
use crate::progress::OpenStage;
use crate::sled_trees::DATABASES;
use crate::store_trees::{SEGMENTS, StoreTrees};
use crate::witness::Witness;
use anser_storage::store::{StoreError, TreeStore as _, recovery};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, RwLock};
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "anser_node::disk::store::opening";

/// The interval between progress messages during log replay.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

impl Store {
    /// Opens or initializes the store, drops obsolete trees and prepares the next log segment.
    pub fn open(directory: &Directory, config: &DiskConfig, port: Arc<Port>) -> Result<Store, StoreError> {
        if !directory.created {
            let parts = DATABASES.into_iter().chain([SEGMENTS]);
            let files = parts.filter_map(|part| std::fs::read_dir(directory.store.join(part)).ok()).flatten();
            let bytes = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
            let store_bytes: u64 = bytes.sum();
            config.progress.enter(OpenStage::Databases { store_bytes });
            tracing::info!(
                target: LOG_TARGET,
                "opening the store ({} MiB on disk); reading the data written since the previous start",
                store_bytes >> 20
            );
        }
        let mut trees = StoreTrees::open(&directory.store, config.cache_bytes)?;
        trees.sled.probes = port.probes.clone();
        if directory.created {
            recovery::create(&trees)?;
            trees.sync()?;
            directory.finish_creation()?;
        }
        let mut last_logged = Instant::now();
        let opened = recovery::open_with_progress(&trees, &mut |read, of| {
            config.progress.enter(OpenStage::CommitLog { read, segments: of });
            if last_logged.elapsed() >= PROGRESS_EVERY {
                last_logged = Instant::now();
                tracing::info!(target: LOG_TARGET, "replaying the commit log: {read} of {of} segments");
            }
        })?;
        let witness = Witness::open(&directory.dir, directory.created)?;
        let positions = witness.positions();
        if !opened.has_reached(positions.changes, positions.segment, positions.pieces) {
            return Err(StoreError::Corrupt("the newest synced writes are missing".into()));
        }
        for (slot, saves) in positions.slots() {
            if slot.generation(&trees)? < saves {
                return Err(StoreError::Corrupt(format!("slot {} was rolled back", slot.name)));
            }
        }
        for segment in &opened.torn {
            tracing::info!(
                target: LOG_TARGET,
                "log segment {segment} ends in an incomplete group, which was never acknowledged and is discarded"
            );
        }
        let live = opened.manifest.tables.iter().flat_map(|entry| entry.ids()).collect();
        let store = Store {
            port,
            live: RwLock::new(live),
            next_table: AtomicU64::new(opened.manifest.next_table),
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
        store.port.set_block_reader(Some(store.trees.sled.block_reader()));
        store.trees.segments.seal_all()?;
        store.prepare_segment()?;
        store.update_and_drop_segments(|_| ())?;
        store.trees.sled.check_blobs()?;
        store.publish_size();
        Ok(store)
    }
}
