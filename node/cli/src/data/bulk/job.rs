//! The writer's unit of work, and its outcome.

use super::row::{Content, Row};
use super::target::{JobError, Target};
use super::window::Window;
use super::{delete, verify, window_write};
use crate::data::saved::Piece;
use anser_client::Key;
use std::sync::Arc;

/// An action on one key. The source gets `tag` back with the outcome.
pub(in crate::data) struct Job<T> {
    pub tag: T,
    pub target: Arc<Target>,
    pub key: Key,
    pub action: Action,
}

/// What is done with a key.
pub(in crate::data) enum Action {
    Store(Content),
    /// Stores several pieces of a sorted set. The writer combines their jobs into this one.
    StoreWindow(Box<Window>),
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
pub(in crate::data) struct Outcome<T> {
    pub tag: T,
    pub key: Key,
    pub result: Result<(), JobError>,
    /// Whether the result repeats that of an earlier piece of the key, and had no request of its own.
    pub is_inherited: bool,
}

impl<T> Job<T> {
    /// The job that stores a row.
    pub fn store(tag: T, target: &Arc<Target>, Row { key, content }: Row) -> Job<T> {
        Job { tag, target: Arc::clone(target), key, action: Action::Store(content) }
    }

    /// The job that verifies a row.
    pub fn verify(tag: T, target: &Arc<Target>, row: Row, expiry_tolerance_ms: u64) -> Job<T> {
        let action = Action::Verify { content: row.content, expiry_tolerance_ms };
        Job { tag, target: Arc::clone(target), key: row.key, action }
    }

    pub fn delete_if_older(tag: T, target: &Arc<Target>, key: Key, time_ms: u64) -> Job<T> {
        Job { tag, target: Arc::clone(target), key, action: Action::DeleteIfOlder { time_ms } }
    }
}

impl Action {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Action::Store(content) | Action::Verify { content, .. } => content.bytes(),
            Action::StoreWindow(window) => window.bytes(),
            Action::DeleteIfOlder { .. } => 0,
        }
    }

    pub(super) fn piece(&self) -> Option<Piece> {
        match self {
            Action::Store(content) | Action::Verify { content, .. } => content.piece(),
            Action::StoreWindow(window) => Some(window.place),
            Action::DeleteIfOlder { .. } => None,
        }
    }

    pub(super) async fn run(self, target: &Target, key: &Key) -> Result<(), JobError> {
        match self {
            Action::Store(content) => target.store(key, &content).await,
            Action::StoreWindow(window) => {
                window_write::store(&window, |piece| async move { target.store(key, &piece).await }).await
            }
            Action::DeleteIfOlder { time_ms } => Ok(delete::if_older(target, key, time_ms).await?),
            Action::Verify { content, expiry_tolerance_ms } => {
                Ok(verify::check(&target.keyspace, key, content, expiry_tolerance_ms).await?)
            }
        }
    }
}
