//! A node's data folder: the disk behind every machine's [`DiskRequest`](anser_machine::DiskRequest)s, on sled 0.34.7 and threads of its own.
//!
//! - `anser-commit` takes all that arrived while its last sync ran, writes it as one group of the log, syncs once, answers.
//! - `anser-tables` writes frozen memtables as tables and merges tables, reads shards back, prepares and drops log segments.
//! - `anser-fetch-N`, one at each processor, read blocks; `anser-again` those that the disk refused at first.
//!   Whoever asks for a block that the system has in memory reads it itself, see `sled_trees/block_reader.rs`.
//!
//! Modules use only what stands further down:
//!
//! - `handle`, which takes requests, and `threads`, which carry them out; beside them `inspect`, which looks at a closed folder
//! - `store`: what the threads share
//! - `port`, with their queues and where answers go; `folder`, with `witness`: what lies beside the store; `background`
//! - `store_trees`: where what is stored; below it `sled_trees`, all that deals with sled and its files, and `segment_files`, the opt-in file log
//! - `jobs`, `config`, and what knows nothing of stores: queues, retries, time slices, syncs, the disk's room and how slow it is
//!
//! Keeps: nothing is answered durable before a completed flush and `fdatasync`; after a failed write or sync nothing is written
//! until the process starts anew, and reads are answered only where the disk is full or read-only; no stored value leaves
//! sled's log for its `blobs/`, which is never synced.
//! Deliberately absent: admission. Requests are queued without a bound of their own, since whoever submits them was
//! admitted with credits for their bytes; and no caller ever waits.

mod affinity_queue;
mod background;
mod config;
mod directory;
mod durable;
mod handle;
mod injected_delay;
pub mod inspect;
mod jobs;
mod pending_calls;
mod port;
mod queue;
mod retry;
mod segment_files;
mod sled_trees;
mod space;
mod store;
mod store_trees;
mod threads;
mod time_slice;
mod witness;

#[cfg(test)]
mod tests;

pub use config::{CommitLog, DiskConfig};
pub use directory::{FORMAT, OpenError, set_aside, set_aside_before};
pub use handle::DiskHandle;
pub use port::FeedbackSink;
pub use space::{Space, try_to_write};

use anser_model::DirectoryId;
use anser_proto::Version;
use port::Port;
use sled_trees::errors::guarded;
use std::path::Path;
use std::sync::Arc;
use store::Store;
use threads::Threads;

/// An open data folder.
#[derive(Debug)]
pub struct OpenedDirectory {
    /// Ends with [`Disk::close`].
    pub disk: Disk,
    /// The folder's identity: node and folder make a member.
    pub directory: DirectoryId,
    /// How many shards it has, fixed when it was made.
    pub shards: u32,
    /// Whether it was made now.
    pub created: bool,
    /// It is left to builds that speak this version.
    pub left_to: Version,
}

/// The disk behind an open folder.
#[derive(Debug)]
pub struct Disk {
    port: Arc<Port>,
    store: Option<Arc<Store>>,
    threads: Threads,
    // The last field: the folder is given free when all else is gone.
    _lock: directory::Lock,
}

impl Disk {
    /// Opens a node's data folder, or makes it; reads and verifies all of its log, and the metadata of its tables.
    pub fn open(
        dir: &Path,
        config: &DiskConfig,
        sink: Arc<dyn FeedbackSink>,
    ) -> Result<OpenedDirectory, OpenError> {
        let directory = directory::open(dir, config)?;
        let port = Arc::new(Port::new(sink));
        let store = guarded(|| Store::open(&directory, config, port.clone()))
            .map_err(|error| OpenError::of(dir, &error))?;
        let store = Arc::new(store);
        let mut disk = Disk { port, store: None, threads: Threads::default(), _lock: directory.lock };
        disk.threads
            .start(&store)
            .map_err(|error| OpenError::Failed { dir: dir.to_path_buf(), what: error.to_string() })?;
        disk.store = Some(store);
        Ok(OpenedDirectory {
            disk,
            directory: directory.identity.directory,
            shards: directory.identity.shards,
            created: directory.created,
            left_to: directory.identity.left_to,
        })
    }

    /// The same; a folder that can't be trusted is set aside, never deleted, and a new one is made in its place.
    pub fn open_or_set_aside(
        dir: &Path,
        config: &DiskConfig,
        sink: &Arc<dyn FeedbackSink>,
    ) -> Result<OpenedDirectory, OpenError> {
        match Disk::open(dir, config, sink.clone()) {
            Err(error @ OpenError::Damaged { .. }) => {
                let aside = directory::set_aside(dir)?;
                tracing::error!("{error}; it is {} now, and an empty one takes its place", aside.display());
                Disk::open(dir, config, sink.clone())
            }
            opened => opened,
        }
    }

    /// What others hold to reach it.
    pub fn handle(&self) -> DiskHandle {
        DiskHandle::new(self.port.clone())
    }

    /// Carries out what was submitted, syncs, ends the threads and gives the folder free. What is submitted afterwards
    /// is answered `DiskFailed`.
    pub fn close(mut self) {
        self.end();
    }

    fn end(&mut self) {
        self.port.set_block_reader(None);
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
