//! What the disk's threads share: the trees, the manifest, and what the log's segments hold.

mod opening;
mod room;
mod segments;
mod tables;

pub(super) use tables::listed;

use super::background::BackgroundTrees;
use super::config::CommitLog;
use super::directory::Identity;
use super::port::Port;
use super::space::try_to_write;
use super::store_trees::StoreTrees;
use super::witness::{Reached, Witness};
use anser_machine::TableId;
use anser_proto::Version;
use anser_storage::store::recovery::Unflushed;
use anser_storage::store::{Manifest, Part, Segments, StoreError, TreeStore as _};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

/// What the threads share. Locks are taken in the order of the fields.
#[derive(Debug)]
pub(super) struct Store {
    pub port: Arc<Port>,
    pub trees: StoreTrees,
    pub log_bytes_max: u64,
    configured_log: CommitLog,
    dir: PathBuf,
    merge_free_bytes_min: u64,
    /// What the log held at the start, until each shard is read back.
    unflushed: Mutex<Unflushed>,
    /// The segment that the log goes on in, laid out and listed.
    prepared: Mutex<Option<u64>>,
    /// Held over writing and syncing it.
    manifest: Mutex<Manifest>,
    /// Tables that there are. Held while a block is read, so that none is dropped meanwhile.
    live: RwLock<BTreeSet<TableId>>,
    /// The next table's number: some are being written that the manifest doesn't list yet.
    next_table: AtomicU64,
    /// Held briefly.
    segments: Mutex<Segments>,
    witness: Mutex<Witness>,
    identity: Mutex<Identity>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Store {
    /// The trees, for work that nobody waits for.
    pub fn background(&self) -> BackgroundTrees<'_> {
        BackgroundTrees::of(&self.trees)
    }

    pub fn manifest(&self) -> MutexGuard<'_, Manifest> {
        lock(&self.manifest)
    }

    /// Changes the manifest, durably.
    pub fn change_manifest(&self, change: impl FnOnce(&mut Manifest)) -> Result<(), StoreError> {
        let mut manifest = self.manifest();
        let mut changed = manifest.clone();
        change(&mut changed);
        changed.changes += 1;
        let stale = Manifest::CELL.write(&self.trees, &changed.encode())?;
        self.trees.sync_part(Part::Tables)?;
        self.note(|reached| reached.changes = changed.changes)?;
        *manifest = changed;
        stale.sweep(&self.trees)
    }

    /// Leaves the folder to builds that speak this version, durably. Tells to which it is left then: if that can't be written, the
    /// store goes on as before.
    pub fn leave_to(&self, version: Version) -> Version {
        let mut identity = lock(&self.identity);
        if let Some(next) = identity.leave_to(version) {
            match next.replace_in(&self.dir) {
                Ok(()) => *identity = next,
                Err(error) => tracing::warn!(
                    "the data folder's format can't be raised to {} now, and is so later: {error}",
                    next.format()
                ),
            }
        }
        identity.left_to
    }

    /// Notes how far the store has come, after the sync.
    pub fn note(&self, change: impl FnOnce(&mut Reached)) -> Result<(), StoreError> {
        let mut witness = lock(&self.witness);
        self.port.injected_delay.wait();
        witness.note(change)
    }

    /// Something could not be written. On a disk that is read-only or full, reads go on: what was durable is there. After any other
    /// error nobody knows that.
    ///
    /// sled can be read then: it writes nothing after its first failure, and refuses to read what is neither in its memory nor
    /// written. The blocks of tables were synced before the tables counted; only what it moved since is refused until a new start.
    pub fn write_failed(&self, error: &StoreError) {
        use ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
        match try_to_write(&self.dir).map_err(|error| error.kind()) {
            Err(ReadOnlyFilesystem | StorageFull | QuotaExceeded) => self.port.end_writes(error),
            Ok(()) | Err(_) => self.port.fail(error),
        }
    }

    /// The last sync, unless the store has stopped.
    pub fn end(&self) {
        let sync = || {
            self.trees.sync()?;
            lock(&self.witness).sync()?;
            self.trees.sled.check_blobs()
        };
        if self.port.takes_writes()
            && let Err(error) = sync()
        {
            self.port.fail(&error);
        }
        if !self.port.takes_writes() {
            self.trees.give_up();
        }
    }
}
