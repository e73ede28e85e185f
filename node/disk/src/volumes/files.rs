//! Reads the files of sealed volumes by offset, and reports their damage.

use super::database::FILE;
use super::descriptors::Descriptors;
use super::directory::VolumeDirectory;
use crate::platform::{self, CORRUPTION_ERRORS};
use crate::sled_trees::errors::failed;
use anser_machine::TableId;
use anser_storage::store::StoreError;
use anser_storage::volume::{ChunkExtent, RowMap, VolumeFiles};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::sync::{Mutex, PoisonError};

const LOG_TARGET: &str = "anser_node::disk::volumes";

/// Whether a read may block on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// Blocking is allowed.
    Allowed,
    /// Only data in the OS page cache is read.
    Never,
}

/// Classifies an error from opening or reading a volume. A missing or truncated file is corruption. `EIO` may
/// be a lost sector or transient. Other errors say nothing about the stored data.
fn read_error(id: u64, error: &io::Error) -> StoreError {
    let message = format!("cannot read volume {id}: {error}");
    if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) {
        return StoreError::Corrupt(message);
    }
    match Errno::from_io_error(error) {
        Some(code) if code == Errno::IO || CORRUPTION_ERRORS.contains(&code) => {
            StoreError::Unreadable(message)
        }
        Some(_) | None => StoreError::Failed(message),
    }
}

/// The files of a store's volumes, for one read.
pub(super) struct SealedFiles<'a> {
    pub directory: &'a VolumeDirectory,
    pub descriptors: &'a Descriptors,
    /// Receives the tables that need a survey.
    pub suspects: &'a Mutex<BTreeSet<TableId>>,
    pub wait: Wait,
}

impl VolumeFiles for SealedFiles<'_> {
    fn read_at(&self, volume: u64, offset: u64, target: &mut [u8]) -> Result<(), StoreError> {
        let read = match self.wait {
            Wait::Allowed => {
                let file = self.descriptors.get(volume, || self.directory.path_of(volume).join(FILE));
                let read = file.and_then(|file| file.read_exact_at(target, offset));
                if read.as_ref().is_err_and(|error| error.kind() == ErrorKind::UnexpectedEof) {
                    // A complete copy may take the name of a short file, so the next read opens it again.
                    self.descriptors.close(volume);
                }
                read
            }
            Wait::Never => {
                let file = self.descriptors.try_get(volume).ok_or_else(|| failed("the file is not open"))?;
                platform::read_cached(&file, target, offset)
            }
        };
        read.map_err(|error| read_error(volume, &error))
    }

    fn on_restored(&self) {
        metrics::counter!("anser_parity_restores_total").increment(1);
    }

    fn on_first_finding(&self) {
        metrics::counter!("anser_damaged_files_total", "kind" => "volume").increment(1);
    }

    fn on_suspect(&self, map: &RowMap, finding: &str) {
        tracing::warn!(
            target: LOG_TARGET,
            "{} is corrupt or missing ({finding}); reading all its tables to find the keys that this costs",
            self.directory.path_of(map.id).join(FILE).display()
        );
        let mut suspects = self.suspects.lock().unwrap_or_else(PoisonError::into_inner);
        suspects.extend(map.extents.iter().map(ChunkExtent::table));
    }

    fn on_damaged(&self, volume: u64, finding: &str) {
        metrics::counter!("anser_damaged_volumes_total").increment(1);
        tracing::warn!(
            target: LOG_TARGET,
            "volume {volume} is damaged ({finding}); the corrupt file {} will be replaced, and costs no key \
             unless an SSTable is reported too; check the disk if this recurs",
            self.directory.path_of(volume).join(FILE).display()
        );
    }
}
