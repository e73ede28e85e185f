//! Reads a large collection from a snapshot, in pieces that all belong to one state.

use super::pins::Pins;
use crate::error::Result;
use crate::handle::KeyspaceHandle;
use crate::types::{Pieces, StoredCollection};
use anser_model::Key;
use anser_model::types::operation::{Bookmark, StreamCopy};
use anser_proto::drivers::snapshot::ContentReader;
use std::sync::Arc;

/// The pieces of one collection in a snapshot.
pub struct SnapshotPieces {
    pins: Arc<Pins>,
    key: Key,
    reader: ContentReader,
    /// `None` before the first piece, and after the last.
    bookmark: Option<Bookmark>,
    has_ended: bool,
    copy: StreamCopy,
}

impl SnapshotPieces {
    pub(super) fn new(pins: Arc<Pins>, key: Key, reader: ContentReader) -> SnapshotPieces {
        SnapshotPieces { pins, key, reader, bookmark: None, has_ended: false, copy: StreamCopy::default() }
    }

    /// Returns the next piece, which is never empty, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<StoredCollection>> {
        // Some pieces of a stream hold only its index. Each one advances the bookmark.
        while !self.has_ended {
            let bookmark = self.bookmark.as_ref();
            let piece = self.pins.read(&self.key, &mut self.reader, |reader| reader.piece(bookmark)).await?;
            self.has_ended = piece.next.is_none();
            self.bookmark = piece.next;
            let elements = self.copy.admit(piece.elements);
            if !elements.is_empty() {
                return Ok(Some(StoredCollection::new(elements, piece.summary.expires_at_ms)));
            }
        }
        Ok(None)
    }

    /// Skips the remaining elements, except for the header of a stream.
    #[doc(hidden)]
    pub fn skip_to_header(&mut self) {
        self.reader.abandon_read();
        if let Some(bookmark) = &mut self.bookmark {
            bookmark.after = bookmark.through.clone();
        }
    }

    /// After an error, the remaining pieces of the collection as it is now.
    pub fn remainder(&self, keyspace: &KeyspaceHandle) -> Pieces {
        match self.bookmark.clone() {
            None => keyspace.collection_pieces(&self.key),
            Some(bookmark) => keyspace.remaining_pieces(&self.key, bookmark, self.copy.clone()),
        }
    }
}
