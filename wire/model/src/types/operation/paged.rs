//! A collection whose elements are [tuples](crate::types::pages), and the names of those tuples.
//!
//! | type | tuple name | content |
//! |---|---|---|
//! | list | position | item |
//! | stream | as in a [`Collection`] | as in a [`Collection`] |
//! | map, set, sorted set | 0, hash of the name 6, name | as in a [`Collection`] |
//! | sorted set, also | 1, score in an order-preserving form 8, member | empty |
//!
//! The hash is the cursor of a scan. It has 48 bits, since some clients keep cursors in floating-point
//! numbers.

use super::collection::{Collection, element_bytes};
use super::kind::Kind;
use super::score::Score;
use crate::types::pages::twins::{
    BY_HASH, BY_SCORE, HASH_PREFIX_BYTES, bits_of_order, order_of_bits, score_tuple,
};
use crate::types::pages::{Layer, RangeTombstone, TupleChange, UNSIZED_BYTES_MAX};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;
use xxhash_rust::xxh3::xxh3_64;

/// Largest [size](Collection::payload_bytes) of a paged collection, except for a stream from protocol 7.
pub const PAGED_BYTES_MAX: usize = UNSIZED_BYTES_MAX;
/// Largest size of such a stream. It only keeps sums from overflowing; the number of tuples is the limit.
pub(super) const STREAM_BYTES_MAX: usize = usize::MAX / 2;

const HASH_BITS: u32 = 48;
/// Replaced elements count towards a flush with their size divided by this number. Only a flush frees their
/// space, and the edit that removes a large element is small.
const REPLACED_PARTS: usize = 64;

/// The top layer of a paged collection. Its register has the layers below.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paged {
    pub(crate) kind: Kind,
    /// The number of elements in all layers together.
    pub(crate) length: usize,
    /// Their size, as in [`Collection::payload_bytes`].
    pub(crate) payload_bytes: usize,
    /// The size of the elements that `edits` has replaced or removed.
    pub(crate) replaced_bytes: usize,
    pub(crate) edits: Layer,
}

/// A change of one element. `None` stands for its absence.
pub(super) struct ElementChange {
    pub name: Bytes,
    pub old: Option<Bytes>,
    pub new: Option<Bytes>,
}

/// The elements that a range tombstone is to hide.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovedRange {
    /// The names of their tuples.
    pub(super) names: Range<Bytes>,
    pub(super) count: usize,
    /// Their size, as in [`Collection::payload_bytes`].
    pub(super) payload_bytes: usize,
}

impl Paged {
    /// A whole collection, as edits over no tuples.
    pub(crate) fn of(collection: &Collection) -> Paged {
        let kind = collection.kind();
        let mut paged = Paged { kind, length: 0, payload_bytes: 0, replaced_bytes: 0, edits: Layer::new() };
        let added = |(name, content)| ElementChange { name, old: None, new: Some(content) };
        paged.change(collection.iter().cloned().map(added));
        paged
    }

    /// The size by which the edits become due for a flush. A range tombstone is due at once, since the
    /// snapshots of older clients cannot decode it.
    pub(crate) fn unflushed_bytes(&self) -> usize {
        if self.edits.has_tombstones() {
            return usize::MAX;
        }
        if self.edits.bytes() == 0 { 0 } else { self.edits.bytes() + self.replaced_bytes / REPLACED_PARTS }
    }

    /// Removes the edits, which the caller must put directly below this layer.
    pub(crate) fn take_edits(&mut self) -> Layer {
        self.replaced_bytes = 0;
        core::mem::take(&mut self.edits)
    }

    /// Removes consecutive elements, with the tombstone of their names.
    pub(super) fn remove_range(&mut self, removed: &RemovedRange, tombstone: RangeTombstone) {
        self.length = self.length.saturating_sub(removed.count);
        self.payload_bytes = self.payload_bytes.saturating_sub(removed.payload_bytes);
        self.replaced_bytes = self.replaced_bytes.saturating_add(removed.payload_bytes).min(PAGED_BYTES_MAX);
        self.edits.remove_range(tombstone);
    }

    /// Applies changes to distinct elements.
    pub(super) fn change(&mut self, changes: impl Iterator<Item = ElementChange>) {
        let mut tuples = Vec::new();
        for ElementChange { name, old, new } in changes.filter(|change| change.old != change.new) {
            if let Some(old) = &old {
                self.length = self.length.saturating_sub(1);
                self.payload_bytes = self.payload_bytes.saturating_sub(element_bytes(&name, old));
                self.replaced_bytes = (self.replaced_bytes + element_bytes(&name, old)).min(PAGED_BYTES_MAX);
            }
            if let Some(new) = &new {
                self.length += 1;
                self.payload_bytes += element_bytes(&name, new);
            }
            let score = |content: &Option<Bytes>| Score::from_bytes(content.as_ref()?);
            if self.kind == Kind::SortedSet && score(&old) != score(&new) {
                let tuple = |score| score_tuple(score_order(score), &name);
                tuples.extend(score(&old).map(tuple).map(|name| TupleChange {
                    name,
                    content: None,
                    existed: true,
                }));
                let added = |name| TupleChange { name, content: Some(Bytes::new()), existed: false };
                tuples.extend(score(&new).map(tuple).map(added));
            }
            tuples.push(TupleChange {
                name: element_tuple(self.kind, &name),
                content: new,
                existed: old.is_some(),
            });
        }
        self.edits.change(tuples);
    }
}

pub(super) fn name_hash(name: &[u8]) -> u64 {
    xxh3_64(name) >> (u64::BITS - HASH_BITS)
}

/// The least tuple name with this hash. For a number beyond all hashes, it follows all such tuples.
pub(super) fn hash_prefix(hash: u64) -> [u8; HASH_PREFIX_BYTES] {
    let [_, prefix @ ..] = (u64::from(BY_HASH) << HASH_BITS | hash.min(1 << HASH_BITS)).to_be_bytes();
    prefix
}

/// Whether the tuples have the names of the elements, and so their order.
pub(super) fn keeps_names(kind: Kind) -> bool {
    matches!(kind, Kind::List | Kind::Stream)
}

/// The name of the tuple that has an element's content.
pub(super) fn element_tuple(kind: Kind, name: &[u8]) -> Bytes {
    if keeps_names(kind) {
        Bytes::copy_from_slice(name)
    } else {
        [&hash_prefix(name_hash(name)), name].concat().into()
    }
}

/// A number that has the order of the scores, and is never the greatest.
pub(super) fn score_order(score: Score) -> u64 {
    order_of_bits((score.get() + 0.0).to_bits())
}

/// The name and content of the element that a tuple of either form stands for.
pub(super) fn element_of(kind: Kind, (tuple, content): (Bytes, Bytes)) -> (Bytes, Bytes) {
    if keeps_names(kind) {
        return (tuple, content);
    }
    let Some((order, member)) = tuple.strip_prefix(&[BY_SCORE]).and_then(<[u8]>::split_first_chunk) else {
        return (tuple.slice(HASH_PREFIX_BYTES.min(tuple.len())..), content);
    };
    let bits = bits_of_order(u64::from_be_bytes(*order));
    (tuple.slice_ref(member), Bytes::copy_from_slice(&bits.to_be_bytes()))
}
