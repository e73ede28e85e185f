//! Gives commands one interface to paged and unpaged collections.

use super::REPLY_BYTES_MAX;
use super::view::PagedView;
use crate::types::operation::{
    COLLECTION_BYTES_MAX, Collection, Entry, Kind, READ_BYTES_MAX, Rejection, Value,
};
use alloc::borrow::Cow;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// The key that a command is evaluated on.
#[derive(Clone, Copy)]
pub(super) struct EvaluatedKey<'a> {
    pub entry: Option<&'a Entry>,
    /// Set if the value is paged.
    pub view: Option<&'a PagedView<'a>>,
    /// See [`Environment::can_page`](super::Environment::can_page).
    pub can_page: bool,
    /// The size by which the edits of the collection may exceed their usual limit, once it is paged.
    pub extra_bytes: usize,
}

/// The elements of a collection. Their indices have the order of a list or a stream, and otherwise any.
#[derive(Clone, Copy)]
pub(super) enum Elements<'a> {
    Unpaged { collection: &'a Collection, can_page: bool, extra_bytes: usize },
    Paged(&'a PagedView<'a>),
}

impl<'a> EvaluatedKey<'a> {
    /// The key's collection, which is empty if the key is absent.
    pub fn elements(self, kind: Kind) -> Result<Elements<'a>, Rejection> {
        static EMPTY: [Collection; 5] = [
            Collection::new(Kind::Map),
            Collection::new(Kind::SortedSet),
            Collection::new(Kind::Set),
            Collection::new(Kind::List),
            Collection::new(Kind::Stream),
        ];
        let EvaluatedKey { can_page, extra_bytes, .. } = self;
        let unpaged = |collection| Elements::Unpaged { collection, can_page, extra_bytes };
        let elements = match self.entry.map(|entry| &entry.value) {
            None => EMPTY.iter().find(|empty| empty.kind() == kind).map(unpaged),
            Some(Value::Collection(collection)) => Some(unpaged(collection)),
            Some(Value::Paged(_)) => self.view.map(Elements::Paged),
            Some(Value::Bytes(_)) => None,
        };
        elements.filter(|elements| elements.kind() == kind).ok_or(Rejection::WrongType)
    }

    /// The key's content, with all its elements.
    pub fn whole(self) -> Option<Entry> {
        let entry = self.entry?;
        let value = self.view.map_or_else(|| entry.value.clone(), |view| Value::Collection(view.copy()));
        Some(Entry { value, ..*entry })
    }
}

impl<'a> Elements<'a> {
    pub fn kind(self) -> Kind {
        match self {
            Elements::Unpaged { collection, .. } => collection.kind(),
            Elements::Paged(view) => view.paged.kind,
        }
    }

    pub fn len(self) -> usize {
        match self {
            Elements::Unpaged { collection, .. } => collection.len(),
            Elements::Paged(view) => view.paged.length,
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    pub fn payload_bytes(self) -> usize {
        match self {
            Elements::Unpaged { collection, .. } => collection.payload_bytes(),
            Elements::Paged(view) => view.paged.payload_bytes,
        }
    }

    /// The limit on a reply that can repeat elements.
    pub fn reply_bytes_max(self) -> usize {
        match self {
            Elements::Unpaged { collection, .. } => REPLY_BYTES_MAX.max(collection.payload_bytes()),
            Elements::Paged(_) => READ_BYTES_MAX,
        }
    }

    /// Checks the size after a write. A collection that a merge has made too large may still change without
    /// growing.
    pub fn check_growth(self, new_bytes: usize) -> Result<(), Rejection> {
        let (limit, rejection) = match self {
            Elements::Unpaged { can_page: false, .. } => {
                (COLLECTION_BYTES_MAX, Rejection::CollectionTooLarge)
            }
            Elements::Unpaged { can_page: true, extra_bytes, .. } => {
                (Collection::pageable_bytes_max(self.kind(), extra_bytes), Rejection::TooManyElements)
            }
            Elements::Paged(view) => (view.payload_bytes_max(), Rejection::PagedTooLarge),
        };
        if new_bytes > limit.max(self.payload_bytes()) { Err(rejection) } else { Ok(()) }
    }

    pub fn get(self, name: &[u8]) -> Option<Bytes> {
        match self {
            Elements::Unpaged { collection, .. } => collection.get(name).cloned(),
            Elements::Paged(view) => view.get(name),
        }
    }

    pub fn at(self, index: usize) -> Option<(Bytes, Bytes)> {
        match self {
            Elements::Unpaged { collection, .. } => collection.at(index).cloned(),
            Elements::Paged(view) if index < self.len() => view.at(index),
            Elements::Paged(_) => None,
        }
    }

    /// The elements with these indices, which must exist.
    pub fn range(self, indices: Range<usize>) -> Vec<(Bytes, Bytes)> {
        match self {
            Elements::Unpaged { collection, .. } => {
                indices.filter_map(|index| collection.at(index).cloned()).collect()
            }
            Elements::Paged(view) => view.range(indices),
        }
    }

    /// All elements, in the order of their names.
    pub fn whole(self) -> Cow<'a, Collection> {
        match self {
            Elements::Unpaged { collection, .. } => Cow::Borrowed(collection),
            Elements::Paged(view) => Cow::Owned(view.whole()),
        }
    }
}
