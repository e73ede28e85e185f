//! The items of a feed. Their values are decoded on request, so that an invalid one cannot block the feed.

use crate::codec::Codec;
use crate::error::Result;
use crate::handle::KeyspaceHandle;
use crate::scan::ScanEntry;
use anser_model::Key;
use anser_proto::drivers::feed::{FeedCursor, RawBatch, RawChange};
use anser_proto::feed::read::FeedPosition;
use std::ops::Range;

/// Some changes of one round. Apply `changes`, then `resyncs`, and then save `cursor`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FeedBatch {
    /// The changed keys, sorted by position.
    pub changes: Vec<FeedChange>,
    /// The sorted ranges that the batch reports in full, because their deletes are unknown. Delete each key
    /// that has its position in one of them, and is not in `changes`.
    pub resyncs: Vec<Range<FeedPosition>>,
    /// The place after this batch, for [`Feed::after`](super::Feed::after).
    pub cursor: FeedCursor,
    /// Whether this is the first batch of its round.
    pub begins_round: bool,
    /// Whether this is the last batch of its round.
    pub is_caught_up: bool,
    /// The fraction of the round that is done: from 0 to 1.
    pub progress: f64,
    /// Whether the round has taken longer than the feed's retention, so that the next one may repeat every
    /// key. Raise the retention, or read several [parts](super::Feed::part) concurrently.
    pub outlasts_retention: bool,
}

/// The latest state of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeedChange {
    /// The key's position, which never changes. Store it with the key, for [`FeedBatch::resyncs`]. The texts
    /// of positions have the same order.
    pub position: FeedPosition,
    /// The key.
    pub key: Key,
    /// The key's versions or collection; `None` if it was deleted or has expired. Expiry is reported late,
    /// so apply [`expires_at_ms`](crate::Version::expires_at_ms) yourself.
    pub entry: Option<ScanEntry>,
}

impl FeedBatch {
    pub(super) fn new(raw: RawBatch, is_linearizable: bool) -> FeedBatch {
        let change = |RawChange { position, key, content }| {
            let entry = content.map(|content| ScanEntry::of_change(key.clone(), content, is_linearizable));
            FeedChange { position, key, entry }
        };
        FeedBatch {
            changes: raw.changes.into_iter().map(change).collect(),
            resyncs: raw.resyncs,
            cursor: raw.cursor,
            begins_round: raw.begins_round,
            is_caught_up: raw.is_caught_up,
            progress: raw.progress,
            outlasts_retention: raw.outlasts_retention,
        }
    }
}

impl FeedChange {
    /// Decodes the value and merges its siblings, as a get through `keyspace` does. `None` for a deleted key.
    ///
    /// # Errors
    /// [`ErrorKind::Decode`](crate::ErrorKind::Decode), [`ErrorKind::Conflict`](crate::ErrorKind::Conflict)
    /// or [`ErrorKind::WrongType`](crate::ErrorKind::WrongType), which concern only this key.
    pub fn value<C: Codec>(&self, keyspace: &KeyspaceHandle<C>) -> Result<Option<C::Value>> {
        self.entry.as_ref().map_or(Ok(None), |entry| entry.merged_value(keyspace))
    }
}
