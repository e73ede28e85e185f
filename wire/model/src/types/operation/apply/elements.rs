//! The rules that all collections share: type checks, size limits, ranges and random choices.

use super::source::Elements;
use super::{Environment, Outcome, integer, signed, size};
use crate::types::operation::collection::element_bytes;
use crate::types::operation::{Collection, ELEMENT_OVERHEAD_BYTES, Edit, Edits, Rejection};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;
use smallvec::smallvec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The elements that one command has written so far.
pub(super) struct Writes<'a> {
    collection: Elements<'a>,
    written: BTreeMap<Bytes, Bytes>,
    payload_bytes: usize,
}

impl<'a> Writes<'a> {
    pub(super) fn new(collection: Elements<'a>) -> Writes<'a> {
        Writes { collection, written: BTreeMap::new(), payload_bytes: collection.payload_bytes() }
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Bytes> {
        self.written.get(name).cloned().or_else(|| self.collection.get(name))
    }

    /// Returns whether the element is new. Fails early if the written elements alone cannot fit, which bounds
    /// the work for an oversized command.
    pub(super) fn put(&mut self, name: Bytes, content: Bytes) -> Result<bool, Rejection> {
        let old_bytes = self.get(&name).map(|old| element_bytes(&name, &old));
        self.payload_bytes =
            self.payload_bytes.saturating_sub(old_bytes.unwrap_or(0)) + element_bytes(&name, &content);
        self.written.insert(name, content);
        self.collection.check_growth(self.written.len() * ELEMENT_OVERHEAD_BYTES)?;
        Ok(old_bytes.is_none())
    }

    pub(super) fn into_edits(self) -> Result<Edits, Rejection> {
        self.collection.check_growth(self.payload_bytes)?;
        let kind = self.collection.kind();
        self.written.iter().try_for_each(|(name, content)| Collection::check_element(kind, name, content))?;
        Ok(self.written.into_iter().map(|(name, content)| Edit::Put { kind, name, content }).collect())
    }
}

/// Writes elements. The reply is the number of new ones.
pub(super) fn put_all(
    collection: Elements<'_>,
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
pub(super) fn count(collection: Elements<'_>, name: &Bytes, content: Bytes) -> Result<Edits, Rejection> {
    let old_bytes = collection.get(name).map_or(0, |old| element_bytes(name, &old));
    collection
        .check_growth(collection.payload_bytes().saturating_sub(old_bytes) + element_bytes(name, &content))?;
    Collection::check_element(collection.kind(), name, &content)?;
    Ok(smallvec![Edit::Count { kind: collection.kind(), name: name.clone(), content }])
}

/// Removes those of the named elements that exist. The reply is their number.
pub(super) fn remove_named(collection: Elements<'_>, names: &[Bytes]) -> Outcome {
    let existing: BTreeSet<_> = names.iter().filter(|name| collection.get(name).is_some()).collect();
    Ok((integer(existing.len()), removals(collection, existing)))
}

/// The edits that remove distinct, existing elements.
pub(super) fn removals<'a>(collection: Elements<'_>, names: impl IntoIterator<Item = &'a Bytes>) -> Edits {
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
pub(super) fn sample(collection: Elements<'_>, count: u64, environment: &Environment) -> Vec<(Bytes, Bytes)> {
    let count = size(count);
    if count >= collection.len() {
        return collection.whole().iter().cloned().collect();
    }
    if matches!(collection, Elements::Paged(view) if view.afford(count).is_none()) {
        return Vec::new();
    }
    // A partial Fisher-Yates shuffle, which stores only the indices that it has moved.
    let seed = seed(collection, environment);
    let mut moved = BTreeMap::new();
    let pick = |index| {
        let other = index + random(seed, index, collection.len() - index);
        let displaced = moved.get(&index).copied().unwrap_or(index);
        let picked = moved.insert(other, displaced).unwrap_or(other);
        collection.range(picked..picked + 1).pop()
    };
    (0..count).filter_map(pick).collect()
}

/// Like [`sample`], but a negative count picks exactly that number of elements, with repetitions.
pub(super) fn choose(
    collection: Elements<'_>,
    count: i64,
    environment: &Environment,
) -> Result<Vec<(Bytes, Bytes)>, Rejection> {
    if count >= 0 || collection.is_empty() {
        return Ok(sample(collection, count.unsigned_abs(), environment));
    }
    let seed = seed(collection, environment);
    let picks = (0..size(count.unsigned_abs()))
        .map(|index| collection.at(random(seed, index, collection.len())).unwrap_or_default());
    bounded(collection, picks, |(name, content)| name.len() + content.len())
}

/// Collects the elements of a reply, up to [`Elements::reply_bytes_max`].
pub(super) fn bounded<T>(
    collection: Elements<'_>,
    items: impl Iterator<Item = T>,
    length: impl Fn(&T) -> usize,
) -> Result<Vec<T>, Rejection> {
    let mut bytes = 0;
    let admit = |item| {
        bytes += length(&item) + ELEMENT_OVERHEAD_BYTES;
        if bytes > collection.reply_bytes_max() { Err(Rejection::ReplyTooLarge) } else { Ok(item) }
    };
    items.map(admit).collect()
}

/// A command that is repeated after a page fault must choose the same elements, although the time has
/// advanced.
fn seed(collection: Elements<'_>, environment: &Environment) -> u64 {
    if matches!(collection, Elements::Paged(_)) { environment.writer } else { environment.tag() }
}

/// The pseudorandom number with this index, below `bound`.
fn random(seed: u64, index: usize, bound: usize) -> usize {
    let hash = xxh3_64_with_seed(&(index as u64).to_le_bytes(), seed);
    ((u128::from(hash) * bound as u128) >> 64) as usize
}
