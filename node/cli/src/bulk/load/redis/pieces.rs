//! Checks the size of a collection, and cuts it into pieces that each fit one request. Performs no I/O.

use super::commands;
use super::connection::ReadError;
use super::spool::SpooledElement;
use crate::bulk::saved::{Piece, SavedKey};
use anser_client::Key;
use anser_client::types::StoredCollection;
use anser_model::types::operation::{
    COLLECTION_BYTES_MAX, Collection, ELEMENT_NAME_BYTES_MAX, ELEMENT_OVERHEAD_BYTES, Kind, MERGED_BYTES_MAX,
    PAGED_BYTES_MAX, READ_BYTES_MAX,
};
use std::mem;

/// The size of a piece, unless one element is larger.
const PIECE_BYTES_MAX: usize = 512 * 1024;

/// The size of the elements that have been read, by which a collection is refused before any is written.
pub(super) struct Size {
    is_linearizable: bool,
    bytes: usize,
}

impl Size {
    pub fn new(is_linearizable: bool) -> Size {
        Size { is_linearizable, bytes: 0 }
    }

    pub fn add(&mut self, kind: Kind, element: &SpooledElement) -> Result<(), ReadError> {
        let bytes = element_bytes(element);
        self.bytes += bytes;
        let (name, content) = element;
        if Collection::check_element(kind, name, content).is_err() {
            return Err(ReadError::Refused(format!(
                "an element exceeds {} MiB, or a field or member exceeds {} MiB",
                READ_BYTES_MAX >> 20,
                ELEMENT_NAME_BYTES_MAX >> 20
            )));
        }
        // This only bounds the memory. The exact size is known once repeated elements are removed.
        if !self.is_linearizable && self.bytes > MERGED_BYTES_MAX {
            return Err(needs_linearizable());
        }
        if self.bytes > PAGED_BYTES_MAX && kind != Kind::Stream {
            return Err(ReadError::Refused(format!("the collection exceeds {} GiB", PAGED_BYTES_MAX >> 30)));
        }
        Ok(())
    }
}

/// A collection that is being passed on.
pub(super) struct PieceCutter {
    key: Key,
    kind: Kind,
    expires_at_ms: Option<u64>,
    /// Only a linearizable keyspace takes a collection in several pieces.
    is_linearizable: bool,
    elements: Vec<SpooledElement>,
    bytes: usize,
    offset: u64,
}

impl PieceCutter {
    pub fn new(key: Key, kind: Kind, expires_at_ms: Option<u64>, is_linearizable: bool) -> PieceCutter {
        PieceCutter { key, kind, expires_at_ms, is_linearizable, elements: Vec::new(), bytes: 0, offset: 0 }
    }

    /// Adds an element, and returns the piece before it if that is full.
    pub fn push(&mut self, element: SpooledElement) -> Result<Option<SavedKey>, ReadError> {
        let bytes = element_bytes(&element);
        let is_full = self.bytes + bytes > PIECE_BYTES_MAX;
        let full = if is_full && self.is_linearizable { self.take(false)? } else { None };
        self.bytes += bytes;
        self.elements.push(element);
        Ok(full)
    }

    /// The last piece or the whole collection; `None` if there was no element.
    pub fn finish(mut self) -> Result<Option<SavedKey>, ReadError> {
        self.take(true)
    }

    fn take(&mut self, is_last: bool) -> Result<Option<SavedKey>, ReadError> {
        if self.elements.is_empty() {
            return Ok(None);
        }
        let collection = commands::collection(self.kind, mem::take(&mut self.elements));
        // An available keyspace would accept a somewhat larger one, but then refuse every addition to it.
        if !self.is_linearizable && collection.payload_bytes() > COLLECTION_BYTES_MAX {
            return Err(needs_linearizable());
        }
        let piece = (self.offset > 0 || !is_last).then_some(Piece { offset: self.offset, is_last });
        self.offset += collection.len() as u64;
        self.bytes = 0;
        let collections = vec![StoredCollection::new(collection, self.expires_at_ms)];
        Ok(Some(SavedKey { key: self.key.clone(), versions: Vec::new(), collections, revision: None, piece }))
    }
}

fn element_bytes((name, content): &SpooledElement) -> usize {
    name.len() + content.len() + ELEMENT_OVERHEAD_BYTES
}

fn needs_linearizable() -> ReadError {
    ReadError::Refused(format!(
        "a collection of over {} MiB needs a linearizable keyspace; create one with `anser keyspace create \
         NAME --mode linearizable`",
        COLLECTION_BYTES_MAX >> 20
    ))
}
