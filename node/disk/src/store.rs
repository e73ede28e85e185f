//! The state shared by the disk threads: the trees, the manifest and the bookkeeping of log segments.

mod commit_meter;
mod opening;
mod protection;
mod replacement;
mod segments;
mod space;
mod tables;

pub(super) use replacement::ReplaceError;
pub(super) use tables::listed;

use super::background::BackgroundTrees;
use super::config::DiskConfig;
use super::directory::Identity;
use super::port::JobPort;
use super::sled_trees::errors::is_damage;
use super::space::try_to_write;
use super::store_trees::StoreTrees;
use super::witness::{SyncedPositions, Witness};
use anser_machine::TableId;
use anser_proto::Version;
use anser_storage::store::protection::LogProtection;
use anser_storage::store::recovery::Unflushed;
use anser_storage::store::{Manifest, Segments, StoreError, TreeStore as _};
use anser_storage::volume::VolumeChange;
use commit_meter::CommitMeter;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

const LOG_TARGET: &str = "anser_node::disk::store";

/// An open store. Locks are acquired in field order.
#[derive(Debug)]
pub(super) struct Store {
    pub port: Arc<JobPort>,
    pub trees: StoreTrees,
    pub config: DiskConfig,
    /// The bytes appended to the log since the store was opened.
    pub logged_bytes: AtomicU64,
    pub commit_meter: CommitMeter,
    dir: PathBuf,
    store_dir: PathBuf,

    /// Locked during each commit, and while the log database is replaced. `None` until the log is protected.
    committing: Mutex<Option<LogProtection>>,
    /// The log records found at startup, kept until each shard has recovered.
    unflushed: Mutex<Unflushed>,
    /// The next log segment, already created and listed in the manifest.
    prepared: Mutex<Option<u64>>,
    /// Locked while it is written and synced.
    manifest: Mutex<Manifest>,
    /// The existing tables. Read-locked during a block read, so that the table is not dropped meanwhile.
    live: RwLock<BTreeSet<TableId>>,
    /// The next SSTable ID. It runs ahead of the manifest while tables are being written.
    next_table: AtomicU64,
    /// Locked only briefly.
    segments: Mutex<Segments>,
    witness: Mutex<Witness>,
    identity: Mutex<Identity>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Store {
    /// A view of the trees for background work, which yields the CPU regularly.
    pub fn background(&self) -> BackgroundTrees<'_> {
        BackgroundTrees::of(&self.trees)
    }

    /// Keeps the log database in place while the commit thread holds the guard.
    pub fn begin_commit(&self) -> MutexGuard<'_, Option<LogProtection>> {
        lock(&self.committing)
    }

    pub fn manifest(&self) -> MutexGuard<'_, Manifest> {
        lock(&self.manifest)
    }

    /// Durably applies `change` to the manifest.
    pub fn change_manifest(&self, change: impl FnOnce(&mut Manifest)) -> Result<(), StoreError> {
        self.commit_tables(VolumeChange::default(), change)
    }

    /// Durably applies `change` to the manifest, together with the volumes that it needs.
    pub fn commit_tables(
        &self,
        volumes: VolumeChange,
        change: impl FnOnce(&mut Manifest),
    ) -> Result<(), StoreError> {
        let mut manifest = self.manifest();
        let mut changed = manifest.clone();
        change(&mut changed);
        changed.changes += 1;
        let on_durable = || self.update_witness(|positions| positions.changes = changed.changes);
        self.trees.tables.commit(&changed, volumes, on_durable)?;
        *manifest = changed;
        Ok(())
    }

    /// The number of compactions and rewrites that may run at a time.
    pub fn compactions_max(&self) -> usize {
        anser_machine::compactions_max(lock(&self.identity).shards as usize)
    }

    /// Durably raises the directory's format to that of `version`, and returns the version now required. If
    /// the write fails, the store continues in its old format.
    pub fn raise_format(&self, version: Version) -> Version {
        let mut identity = lock(&self.identity);
        if let Some(next) = identity.raised_to(version) {
            match next.replace_in(&self.dir) {
                Ok(()) => *identity = next,
                Err(error) => tracing::warn!(
                    target: LOG_TARGET,
                    "cannot raise the data directory's format to {}, will retry later: {error}",
                    next.format()
                ),
            }
        }
        identity.required_version
    }

    /// Durably gives an empty directory the oldest format of a member. Returns whether it was empty.
    pub fn enter_cluster(&self) -> Result<bool, StoreError> {
        let mut identity = lock(&self.identity);
        let Some(next) = identity.raised_to(Version::OLDEST).filter(|_| identity.is_empty) else {
            return Ok(false);
        };
        next.replace_in(&self.dir)
            .map_err(|error| StoreError::Failed(format!("cannot replace the identity file: {error}")))?;
        *identity = next;
        Ok(true)
    }

    /// Updates the witness. Call it after the sync that it records.
    pub fn update_witness(&self, change: impl FnOnce(&mut SyncedPositions)) -> Result<(), StoreError> {
        let mut witness = lock(&self.witness);
        self.port.probes.delay();
        witness.record(change)
    }

    /// Makes the witness durable. Its lock excludes updates, which could tear the sector on its way to the
    /// disk.
    pub fn sync_witness(&self) -> Result<(), StoreError> {
        lock(&self.witness).sync()
    }

    /// Blocks updates and syncs of the witness while the guard is held.
    #[cfg(test)]
    pub fn freeze_witness(&self) -> impl Sized {
        lock(&self.witness)
    }

    /// Handles a failed write. If the disk is read-only or full, durable data is intact and reads continue.
    /// Any other error stops the store.
    pub fn write_failed(&self, error: &StoreError) {
        use ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
        if is_damage(error) && self.may_protect_log() {
            self.port.awaits_repair.store(true, Ordering::Release);
        }
        match try_to_write(&self.dir).map_err(|error| error.kind()) {
            Err(ReadOnlyFilesystem | StorageFull | QuotaExceeded) => self.port.stop_writes(error),
            Ok(()) | Err(_) => self.port.fail(error),
        }
    }

    /// Performs the final sync, unless writes have stopped.
    pub fn end(&self) {
        let sync = || {
            self.trees.sync()?;
            self.sync_witness()?;
            self.trees.check_blobs()
        };
        if self.port.accepts_writes()
            && let Err(error) = sync()
        {
            self.port.fail(&error);
        }
        if !self.port.accepts_writes() {
            self.trees.disable_writes();
        }
    }
}
