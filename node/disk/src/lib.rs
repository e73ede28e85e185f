//! The node's disk: executes the machines' [`DiskRequest`](anser_machine::DiskRequest)s in a data directory,
//! on sled 0.34.7 and dedicated threads.
//!
//! - `anser-commit` writes everything queued during its previous sync as one log group, syncs once and
//!   replies.
//! - `anser-witness` syncs the witness and replies instead, while the next group is written.
//! - `anser-tail` records the keys of those groups in the tail files.
//! - `anser-tables` flushes memtables, installs compactions, recovers shards, prepares and drops log
//!   segments, migrates, scrubs and rewrites volumes, and returns unused space to the file system.
//! - `anser-compact-N`, one per two shards, write the output of compactions.
//! - `anser-fetch-N`, one per CPU, read blocks, and `anser-again` retries failed reads. Blocks in the OS page
//!   cache are read on the requesting thread (`volumes.rs`).
//!
//! Each layer of modules uses only the layers below it:
//!
//! - `handle` accepts requests, `threads` execute them, and `inspect` checks a closed directory.
//!   `retired` reads and converts a directory of formats 6 to 10.
//! - `store` is the state shared by the threads.
//! - `log_recovery` opens a protected commit log, and `log_salvage` only reads a log. Both scan its
//!   `log_files`, and leave older segments to `log_replay`.
//! - `port` holds the job queues and the reply sink; `directory` and `witness` manage the files next to the
//!   store; `background` yields the CPU.
//! - `store_trees` keeps the log in `sled_trees` or the opt-in `segment_files`.
//! - `table_store` keeps the tables in `volumes` and the manifest in the `catalogue`. It reads the
//!   `table_database` of older formats until that is migrated, for which `migration_space` requires room.
//! - `sled_trees` makes a sled database durable.
//! - `jobs`, `pins`, `config`, `progress`, `commit_times` and the generic parts: queues, retries, time
//!   slices, syncs, free space, injected delays and the `platform`.
//!
//! Invariants:
//! - Nothing is reported durable before a completed flush and `fdatasync`.
//! - After a failed write or sync, nothing is written until the process restarts. Reads continue only if the
//!   disk is full or read-only.
//! - No value goes to sled's `blobs/` directory, which is never synced.
//!
//! Deliberately absent: admission control and blocking calls. The queues are unbounded, because submitters
//! have already been admitted with credits for their bytes.
//!
//! Operators filter the log by `anser_node::disk`, so each module that logs names its `LOG_TARGET`.

mod affinity_queue;
mod background;
mod catalogue;
mod commit_times;
mod config;
mod cpu_load;
mod directory;
mod durable;
mod handle;
pub mod inspect;
mod jobs;
mod log_files;
mod log_recovery;
mod log_replay;
mod log_salvage;
mod migration_space;
mod pins;
mod platform;
mod port;
mod probes;
mod progress;
mod queue;
mod retired;
mod retry;
mod segment_files;
mod sled_trees;
mod space;
mod store;
mod store_trees;
mod table_database;
mod table_store;
mod threads;
mod time_slice;
mod volumes;
mod witness;

#[cfg(test)]
mod tests;

pub use commit_times::CommitSpan;
pub use config::{CommitLog, DiskConfig, SyncWitness};
pub use cpu_load::CpuCounters;
pub use directory::{FORMAT, OpenError, quarantine, quarantined_directories};
pub use handle::DiskHandle;
pub use port::FeedbackSink;
pub use progress::{OpenProgress, OpenStage};
pub use retired::RetiredDirectory;
pub use space::{Space, try_to_write};

use anser_model::DirectoryId;
use anser_proto::Version;
use port::JobPort;
use sled_trees::errors::guarded;
use std::path::Path;
use std::sync::Arc;
use store::Store;
use threads::Threads;

const LOG_TARGET: &str = "anser_node::disk";

/// The result of opening a data directory.
#[derive(Debug)]
pub struct OpenedDirectory {
    /// The running disk; shut it down with [`Disk::close`].
    pub disk: Disk,
    /// The directory's ID. Together with the node ID it identifies a member.
    pub directory: DirectoryId,
    /// The number of shards, fixed at creation.
    pub shards: u32,
    /// Whether this call created the directory.
    pub created: bool,
    /// The protocol version that a build must support to open the directory.
    pub required_version: Version,
}

/// Owns the store, threads and lock of an open data directory.
#[derive(Debug)]
pub struct Disk {
    port: Arc<JobPort>,
    store: Option<Arc<Store>>,
    threads: Threads,
    // Declared last, so that the lock is released after everything else is dropped.
    _lock: directory::Lock,
}

impl Disk {
    /// Opens or creates a data directory. Reads and verifies the whole commit log and the SSTable metadata.
    pub fn open(
        dir: &Path,
        config: &DiskConfig,
        sink: Arc<dyn FeedbackSink>,
    ) -> Result<OpenedDirectory, OpenError> {
        let mut opened = Disk::open_idle(dir, config, sink)?;
        let failed =
            |error: std::io::Error| OpenError::Failed { dir: dir.to_path_buf(), reason: error.to_string() };
        opened.disk.start_threads().map_err(failed)?;
        Ok(opened)
    }

    /// Opens a data directory without starting its threads.
    fn open_idle(
        dir: &Path,
        config: &DiskConfig,
        sink: Arc<dyn FeedbackSink>,
    ) -> Result<OpenedDirectory, OpenError> {
        let directory = directory::open(dir, config)?;
        migration_space::check_space(dir, config)?;
        let port = Arc::new(JobPort::new(sink));
        let store = guarded(|| Store::open(&directory, config, port.clone()))
            .map_err(|error| OpenError::of(dir, &error))?;
        let disk =
            Disk { port, store: Some(Arc::new(store)), threads: Threads::default(), _lock: directory.lock };
        Ok(OpenedDirectory {
            disk,
            directory: directory.identity.directory,
            shards: directory.identity.shards,
            created: directory.created,
            required_version: directory.identity.required_version,
        })
    }

    fn start_threads(&mut self) -> std::io::Result<()> {
        self.store.as_ref().map_or(Ok(()), |store| self.threads.start(store))
    }

    /// Like [`Disk::open`], but quarantines a corrupt directory and creates an empty one in its place.
    pub fn open_or_quarantine(
        dir: &Path,
        config: &DiskConfig,
        sink: &Arc<dyn FeedbackSink>,
    ) -> Result<OpenedDirectory, OpenError> {
        match Disk::open(dir, config, sink.clone()) {
            Err(error @ OpenError::Corrupt { .. }) => {
                let quarantined = directory::quarantine(dir)?;
                tracing::error!(
                    target: LOG_TARGET,
                    "{error}; quarantined it as {}, from which `anser store salvage` can save the data; \
                     starting with an empty directory",
                    quarantined.display()
                );
                Disk::open(dir, config, sink.clone())
            }
            opened => opened,
        }
    }

    /// Returns a handle for submitting requests.
    pub fn handle(&self) -> DiskHandle {
        DiskHandle { port: self.port.clone() }
    }

    /// Completes the submitted requests, syncs, stops the threads and unlocks the directory. Later requests
    /// are answered with `DiskFailed`.
    pub fn close(mut self) {
        self.end();
    }

    fn end(&mut self) {
        self.port.set_volumes(None);
        self.threads.end(&self.port);
        if let Some(store) = self.store.take() {
            store.end();
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.end();
    }
}
