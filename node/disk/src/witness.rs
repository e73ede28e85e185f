//! The `witness` file, which detects rollbacks by recording, outside sled, the last synced positions of the
//! log and manifest.
//!
//! sled silently opens a corrupt file at an earlier state, which could undo acknowledged writes. The witness
//! is written after each sync, so it is never ahead of the store. It is synced only for the writes that
//! [`SyncWitness`](crate::SyncWitness) selects, so it may lag. A store that is behind its witness has lost
//! acknowledged data. Single trees can roll back too, and a rolled-back slot looks intact, so the witness
//! also counts the writes of each slot.
//!
//! The file fits into one sector and is overwritten in place, so its sync needs no change of metadata.

pub(super) use anser_storage::store::witness::{SyncedPositions, decode};

use super::durable::sync_dir;
use super::retry::retry_transient;
use anser_storage::store::StoreError;
use anser_storage::store::witness::encode;
use rustix::io::Errno;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const LOG_TARGET: &str = "anser_node::disk::witness";

/// The file name within the data directory.
pub(super) const NAME: &str = "witness";

/// The open witness file and its current content.
#[derive(Debug)]
pub(super) struct Witness {
    file: File,
    positions: SyncedPositions,
}

fn failed(error: io::Error) -> StoreError {
    StoreError::Failed(format!("witness file: {error}"))
}

/// Reads the positions. Returns `None` if the file is missing or corrupt, or stays unreadable.
fn read(dir: &Path) -> Result<Option<SyncedPositions>, StoreError> {
    let positions = retry_transient(|| match fs::read(dir.join(NAME)) {
        Ok(stored) => Ok(decode(&stored)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.raw_os_error() == Some(Errno::IO.raw_os_error()) => {
            Err(StoreError::Unreadable(format!("cannot read the witness file: {error}")))
        }
        Err(error) => Err(failed(error)),
    });
    match positions {
        Err(StoreError::Unreadable(_)) => Ok(None),
        positions => positions,
    }
}

impl Witness {
    /// The positions that [`Witness::open`] will find. Writes nothing.
    pub fn peek(dir: &Path) -> Result<SyncedPositions, StoreError> {
        Ok(read(dir)?.unwrap_or_default())
    }

    /// Opens the witness. A missing or torn one is reset to zero positions, as in a new directory.
    pub fn open(dir: &Path, created: bool) -> Result<Witness, StoreError> {
        let path = dir.join(NAME);
        let positions = read(dir)?;
        if positions.is_none() && !created {
            tracing::warn!(
                target: LOG_TARGET,
                "the witness file is missing or corrupt; it is recreated at no cost, but could not show \
                 whether other files were rolled back"
            );
            metrics::counter!("anser_damaged_files_total", "kind" => "witness").increment(1);
        }
        // A new file has neither the old one's size nor its bad sectors.
        if positions.is_none() && path.exists() {
            fs::remove_file(&path).map_err(failed)?;
        }
        let file = File::options().create(true).truncate(false).write(true).open(path).map_err(failed)?;
        let mut witness = Witness { file, positions: positions.unwrap_or_default() };
        if positions.is_none() {
            // Sync once, so that a power failure leaves an old witness rather than an empty file. OS
            // writeback takes half a minute.
            witness.record(|_| ())?;
            witness.sync()?;
            sync_dir(dir).map_err(failed)?;
        }
        Ok(witness)
    }

    /// A lower bound on the store's synced positions.
    pub fn positions(&self) -> SyncedPositions {
        self.positions
    }

    /// Updates the positions. Call it after the sync that it records.
    pub fn record(&mut self, change: impl FnOnce(&mut SyncedPositions)) -> Result<(), StoreError> {
        change(&mut self.positions);
        self.file.write_all_at(&encode(&self.positions), 0).map_err(failed)
    }

    pub fn sync(&self) -> Result<(), StoreError> {
        self.file.sync_data().map_err(failed)
    }
}
