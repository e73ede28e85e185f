//! The rules that all collections share: type checks, size limits, ranges and random choices.

use super::{Environment, Outcome, REPLY_BYTES_MAX, integer, signed, size};
use crate::operation::collection::element_bytes;
use crate::operation::{
    COLLECTION_BYTES_MAX, Collection, ELEMENT_OVERHEAD_BYTES, Edit, Edits, Entry, Kind, Rejection, Value,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;
use smallvec::smallvec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The key's collection, which is empty if the key is absent.
pub(super) fn of(current: Option<&Entry>, kind: Kind) -> Result<&Collection, Rejection> {
    static EMPTY: [Collection; 4] = [
        Collection::new(Kind::Map),
        Collection::new(Kind::SortedSet),
        Collection::new(Kind::Set),
        Collection::new(Kind::List),
    ];
    let collection = match current.map(|entry| &entry.value) {
        None => EMPTY.iter().find(|empty| empty.kind() == kind),
        Some(Value::Collection(collection)) => Some(collection).filter(|it| it.kind() == kind),
        Some(Value::Bytes(_)) => None,
    };
    collection.ok_or(Rejection::WrongType)
}

/// The elements that one command has written so far.
pub(super) struct Writes<'a> {
    collection: &'a Collection,
    written: BTreeMap<Bytes, Bytes>,
    payload_bytes: usize,
}

impl<'a> Writes<'a> {
    pub(super) fn new(collection: &'a Collection) -> Writes<'a> {
        Writes { collection, written: BTreeMap::new(), payload_bytes: collection.payload_bytes() }
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<&Bytes> {
        self.written.get(name).or_else(|| self.collection.get(name))
    }

    /// Returns whether the element is new. Fails early if the written elements alone cannot fit, which bounds
    /// the work for an oversized command.
    pub(super) fn put(&mut self, name: Bytes, content: Bytes) -> Result<bool, Rejection> {
        let old_bytes = self.get(&name).map(|old| element_bytes(&name, old));
        self.payload_bytes = self.payload_bytes + element_bytes(&name, &content) - old_bytes.unwrap_or(0);
        self.written.insert(name, content);
        check_growth(self.collection, self.written.len() * ELEMENT_OVERHEAD_BYTES)?;
        Ok(old_bytes.is_none())
    }

    pub(super) fn into_edits(self) -> Result<Edits, Rejection> {
        check_growth(self.collection, self.payload_bytes)?;
        let kind = self.collection.kind();
        Ok(self.written.into_iter().map(|(name, content)| Edit::Put { kind, name, content }).collect())
    }
}

/// Writes elements. The reply is the number of new ones.
pub(super) fn put_all(
    collection: &Collection,
    elements: impl IntoIterator<Item = (Bytes, Bytes)>,
) -> Outcome {
    let mut writes = Writes::new(collection);
    let mut added = 0;
    for (name, content) in elements {
        added += usize::from(writes.put(name, content)?);
    }
    Ok((integer(added), writes.into_edits()?))
}

/// Writes the result of an increment.
pub(super) fn count(collection: &Collection, name: &Bytes, content: Bytes) -> Result<Edits, Rejection> {
    let old_bytes = collection.get(name).map_or(0, |old| element_bytes(name, old));
    check_growth(collection, collection.payload_bytes() - old_bytes + element_bytes(name, &content))?;
    Ok(smallvec![Edit::Count { kind: collection.kind(), name: name.clone(), content }])
}

/// A collection that a merge has made too large may still change without growing.
fn check_growth(collection: &Collection, new_bytes: usize) -> Result<(), Rejection> {
    let limit = COLLECTION_BYTES_MAX.max(collection.payload_bytes());
    if new_bytes > limit { Err(Rejection::CollectionTooLarge) } else { Ok(()) }
}

/// Removes those of the named elements that exist. The reply is their number.
pub(super) fn remove_named(collection: &Collection, names: &[Bytes]) -> Outcome {
    let existing: BTreeSet<_> = names.iter().filter(|name| collection.get(name).is_some()).collect();
    Ok((integer(existing.len()), removals(collection, existing)))
}

/// The edits that remove distinct, existing elements.
pub(super) fn removals<'a>(collection: &Collection, names: impl IntoIterator<Item = &'a Bytes>) -> Edits {
    names.into_iter().map(|name| Edit::Remove { kind: collection.kind(), name: name.clone() }).collect()
}

/// The indices from `first` to `last`. Negative ones count from the end.
pub(super) fn indices(first: i64, last: i64, length: usize) -> Range<usize> {
    let length = signed(length);
    let resolve = |index: i64| if index < 0 { index + length } else { index };
    let start = resolve(first).max(0);
    let end = resolve(last).saturating_add(1).min(length);
    if start < end { size(start.unsigned_abs())..size(end.unsigned_abs()) } else { 0..0 }
}

/// Up to `count` distinct random elements.
pub(super) fn sample<'a>(
    collection: &'a Collection,
    count: u64,
    environment: &Environment,
) -> Vec<&'a (Bytes, Bytes)> {
    let mut elements: Vec<_> = collection.iter().collect();
    let count = size(count);
    if count < elements.len() {
        let seed = environment.tag();
        for index in 0..count {
            elements.swap(index, index + random(seed, index, collection.len() - index));
        }
        elements.truncate(count);
    }
    elements
}

/// Like [`sample`], but a negative count picks exactly that number of elements, with repetitions.
pub(super) fn choose<'a>(
    collection: &'a Collection,
    count: i64,
    environment: &Environment,
) -> Result<Vec<&'a (Bytes, Bytes)>, Rejection> {
    if count >= 0 || collection.is_empty() {
        return Ok(sample(collection, count.unsigned_abs(), environment));
    }
    let seed = environment.tag();
    let picks = (0..size(count.unsigned_abs()))
        .filter_map(|index| collection.at(random(seed, index, collection.len())));
    bounded(picks, |(name, content)| name.len() + content.len())
}

/// Collects the elements of a reply, up to [`REPLY_BYTES_MAX`].
pub(super) fn bounded<T>(
    items: impl Iterator<Item = T>,
    length: impl Fn(&T) -> usize,
) -> Result<Vec<T>, Rejection> {
    let mut bytes = 0;
    let admit = |item| {
        bytes += length(&item) + ELEMENT_OVERHEAD_BYTES;
        if bytes > REPLY_BYTES_MAX { Err(Rejection::ReplyTooLarge) } else { Ok(item) }
    };
    items.map(admit).collect()
}

/// The pseudorandom number with this index, below `bound`.
fn random(seed: u64, index: usize, bound: usize) -> usize {
    let hash = xxh3_64_with_seed(&(index as u64).to_le_bytes(), seed);
    ((u128::from(hash) * bound as u128) >> 64) as usize
}
