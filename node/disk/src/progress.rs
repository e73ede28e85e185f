//! How far the opening of a store has come, for other threads to report.

use std::sync::{Mutex, PoisonError};

/// A stage of opening a store. They follow each other in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OpenStage {
    /// The directory is being locked and identified, or created.
    #[default]
    Directory,
    /// sled reads what was written to its open databases since the previous start. It reports no progress.
    Databases {
        /// The size of the store's files, without the volumes.
        store_bytes: u64,
    },
    /// The commit log is being read and verified.
    CommitLog {
        /// The segments that have been read.
        read: usize,
        /// All segments.
        segments: usize,
    },
}

/// The current [`OpenStage`].
#[derive(Debug, Default)]
pub struct OpenProgress(Mutex<OpenStage>);

impl OpenProgress {
    /// The latest stage.
    pub fn stage(&self) -> OpenStage {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn enter(&self, stage: OpenStage) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = stage;
    }
}
