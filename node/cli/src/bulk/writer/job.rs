//! The writer's unit of work, and its outcome.

use super::row::{Content, ImportRow};
use super::target::{BulkKeyspace, JobError};
use super::window::MemberWindow;
use super::{delete, verify, window_write};
use crate::bulk::saved::Piece;
use anser_client::Key;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// An action on one key. The source gets `tag` back with the outcome.
pub(crate) struct BulkJob<T> {
    pub tag: T,
    pub target: Arc<BulkKeyspace>,
    pub key: Key,
    pub action: BulkAction,
}

/// What is done with a key.
pub(crate) enum BulkAction {
    Store(Content),
    /// Stores a whole key, unless a read shows that it has this content. That adds 1 to `unchanged`.
    StoreIfDifferent {
        content: Content,
        unchanged: Arc<AtomicU64>,
    },
    /// Stores several pieces of a sorted set. The writer combines their jobs into this one.
    StoreWindow(Box<MemberWindow>),
    /// Compares the key with the content. Expiry times count as equal within the tolerance.
    Verify {
        content: Content,
        expiry_tolerance_ms: u64,
    },
    /// Deletes the key. Fails with a conflict if it was written at or after this time.
    DeleteIfOlder {
        time_ms: u64,
    },
}

/// A finished job.
pub(crate) struct JobOutcome<T> {
    pub tag: T,
    pub key: Key,
    pub result: Result<(), JobError>,
    /// Whether the result repeats that of an earlier piece of the key, and had no request of its own.
    pub is_inherited: bool,
}

impl<T> BulkJob<T> {
    /// The job that stores a row.
    pub fn store(tag: T, target: &Arc<BulkKeyspace>, ImportRow { key, content }: ImportRow) -> BulkJob<T> {
        BulkJob { tag, target: Arc::clone(target), key, action: BulkAction::Store(content) }
    }

    /// The job that stores a row which is no piece, unless the key has its content.
    pub fn store_if_different(
        tag: T,
        target: &Arc<BulkKeyspace>,
        row: ImportRow,
        unchanged: Arc<AtomicU64>,
    ) -> BulkJob<T> {
        let action = BulkAction::StoreIfDifferent { content: row.content, unchanged };
        BulkJob { tag, target: Arc::clone(target), key: row.key, action }
    }

    /// The job that verifies a row.
    pub fn verify(
        tag: T,
        target: &Arc<BulkKeyspace>,
        row: ImportRow,
        expiry_tolerance_ms: u64,
    ) -> BulkJob<T> {
        let action = BulkAction::Verify { content: row.content, expiry_tolerance_ms };
        BulkJob { tag, target: Arc::clone(target), key: row.key, action }
    }

    pub fn delete_if_older(tag: T, target: &Arc<BulkKeyspace>, key: Key, time_ms: u64) -> BulkJob<T> {
        BulkJob { tag, target: Arc::clone(target), key, action: BulkAction::DeleteIfOlder { time_ms } }
    }
}

impl BulkAction {
    pub(super) fn bytes(&self) -> usize {
        match self {
            BulkAction::Store(content)
            | BulkAction::StoreIfDifferent { content, .. }
            | BulkAction::Verify { content, .. } => content.bytes(),
            BulkAction::StoreWindow(window) => window.bytes(),
            BulkAction::DeleteIfOlder { .. } => 0,
        }
    }

    pub(super) fn piece(&self) -> Option<Piece> {
        match self {
            BulkAction::Store(content) | BulkAction::Verify { content, .. } => content.piece(),
            BulkAction::StoreWindow(window) => Some(window.place),
            BulkAction::StoreIfDifferent { .. } | BulkAction::DeleteIfOlder { .. } => None,
        }
    }

    pub(super) async fn run(self, target: &BulkKeyspace, key: &Key) -> Result<(), JobError> {
        match self {
            BulkAction::Store(content) => target.store(key, &content).await,
            BulkAction::StoreIfDifferent { content, unchanged } => {
                // Only the write reports the values that a collection hides.
                let is_whole = !matches!(content, Content::Collection { hidden: 1.., .. });
                if is_whole && verify::check_exactly(target, key, &content).await.is_ok() {
                    unchanged.fetch_add(1, Ordering::Relaxed);
                    return Ok(());
                }
                target.store(key, &content).await
            }
            BulkAction::StoreWindow(window) => {
                window_write::store(&window, |piece| async move { target.store(key, &piece).await }).await
            }
            BulkAction::DeleteIfOlder { time_ms } => Ok(delete::if_older(target, key, time_ms).await?),
            BulkAction::Verify { content, expiry_tolerance_ms } => {
                Ok(verify::check(target, key, content, expiry_tolerance_ms).await?)
            }
        }
    }
}
