//! A layer of edits over the tuples below it.
//!
//! Invariant: each edit records whether the layers below have its tuple. The number of tuples before any name
//! is therefore known without reading the edited pages.
//!
//! ```text
//! nothing if empty | tuples (see `run.rs`) | (0 removes, 1 replaces or 2 adds the tuple 1)*
//!                  | range tombstones (see `tombstones.rs`), from data format 13
//! ```

use super::run::{RunWriter, TUPLE_OVERHEAD_BYTES, TupleRun};
use super::segments::{ADDS, REMOVES, SegmentedRun, TupleChange, effect_of};
use super::tombstones::{RangeTombstone, RangeTombstones};
use super::twins::{SCORE_PREFIX_BYTES, hashed_member, twin_by_score};
use crate::encoding::{ByteReader, put_length};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use bytes::Bytes;

/// The edits of a paged collection, in the order of their tuples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layer {
    pub(super) tuples: SegmentedRun,
    /// They hide no edit of this layer. An edit within one of them adds its tuple.
    pub(super) tombstones: RangeTombstones,
}

impl Layer {
    pub(crate) const fn new() -> Layer {
        Layer { tuples: SegmentedRun::new(), tombstones: RangeTombstones::new() }
    }

    /// The encoded size.
    pub fn bytes(&self) -> usize {
        let is_empty = self.tuples.len() == 0 && self.tombstones.is_empty();
        if is_empty { 0 } else { self.tuples.encoded_bytes() + self.tombstones.encoded().len() }
    }

    /// The encoded size that the layer would have after the removal of these distinct, visible tuples.
    pub(crate) fn bytes_after_removal(&self, names: &[Bytes]) -> usize {
        let mut bytes = self.tuples.encoded_bytes() + self.tombstones.encoded().len();
        for name in names {
            // The overhead includes the first byte of the name's length, which is a varint.
            let length_bytes = (name.len().max(1).ilog2() / 7) as usize;
            let edit_bytes = TUPLE_OVERHEAD_BYTES + length_bytes + name.len() + size_of_val(&REMOVES);
            let Some(index) = self.tuples.find(name) else {
                bytes += edit_bytes;
                continue;
            };
            // The content goes, and so does the edit if no layer below has the tuple.
            let dropped_bytes = if self.tuples.effect(index) == Some(ADDS) { edit_bytes } else { 0 };
            bytes = bytes.saturating_sub(dropped_bytes + self.tuples.tuple(index).1.len());
        }
        bytes
    }

    pub(crate) fn has_tombstones(&self) -> bool {
        !self.tombstones.is_empty()
    }

    pub(crate) fn has_room_for_tombstone(&self) -> bool {
        self.tombstones.has_room()
    }

    /// Removes the tuples of a range from this layer, and hides those below it.
    pub(crate) fn remove_range(&mut self, tombstone: RangeTombstone) {
        let mut tuples = RunWriter::default();
        let mut effects = Vec::new();
        let hidden_members = self.members_below(&tombstone);
        for index in 0..self.tuples.len() {
            let (name, content) = self.tuples.tuple(index);
            if tombstone.covers(name) {
                continue;
            }
            let mut is_written = self.tuples.effect(index) != Some(REMOVES);
            let mut is_below = self.tuples.effect(index) != Some(ADDS);
            if let Some(member) = hashed_member(name).filter(|_| tombstone.hides_twins) {
                is_written &= !twin_by_score(name, content).is_some_and(|twin| tombstone.covers(&twin));
                is_below &= !hidden_members.contains(member);
            }
            if let Some(effect) = effect_of(is_written, is_below) {
                tuples.push(name, if is_written { content } else { &[] });
                effects.push(effect);
            }
        }
        self.tuples = SegmentedRun::of(tuples.finish(), effects.into());
        self.tombstones.add(tombstone);
    }

    /// The edited members of a sorted set that a new tombstone hides in the layers below. Every edit of a
    /// member removes or replaces the tuple of its old score.
    fn members_below(&self, tombstone: &RangeTombstone) -> BTreeSet<&[u8]> {
        if !tombstone.hides_twins {
            return BTreeSet::new();
        }
        let covered = self.tuples.rank(&tombstone.names.start)..self.tuples.rank(&tombstone.names.end);
        let below = covered.filter(|index| self.tuples.effect(*index) != Some(ADDS));
        below.filter_map(|index| self.tuples.name(index)?.get(SCORE_PREFIX_BYTES..)).collect()
    }

    /// Whether this layer edits a name from `from` up to `to`.
    pub(super) fn has_edit_within(&self, from: &[u8], to: Option<&[u8]>) -> bool {
        self.tuples.name(self.tuples.rank(from)).is_some_and(|name| to.is_none_or(|to| name < to))
    }

    /// Applies changes to distinct tuples.
    pub(crate) fn change(&mut self, mut changes: Vec<TupleChange>) {
        changes.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        self.tuples.change(&changes);
    }

    /// The tuple that an edit writes; `None` if it removes the tuple.
    pub(super) fn written(&self, index: usize) -> Option<(Bytes, Bytes)> {
        (self.tuples.effect(index)? != REMOVES).then(|| self.tuples.shared_tuple(index))
    }

    /// The last tuple before a name that this layer writes.
    pub(crate) fn last_written_before(&self, name: &[u8]) -> Option<(Bytes, Bytes)> {
        (0..self.tuples.rank(name)).rev().find_map(|index| self.written(index))
    }

    /// Appends the layer with its length.
    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) {
        put_length(out, self.bytes());
        if self.bytes() > 0 {
            self.tuples.encode_into(out);
            out.extend_from_slice(self.tombstones.encoded());
        }
    }

    /// `keep` returns its argument, or nothing to strip the edits.
    pub(crate) fn read(reader: &mut ByteReader<'_>, keep: impl Fn(&[u8]) -> Bytes) -> Option<Layer> {
        let length = reader.count(1)?;
        let encoded = reader.take(length)?;
        let tombstones = if encoded.is_empty() { RangeTombstones::new() } else { read_tombstones(encoded)? };
        let mut effects = keep(encoded);
        let Some(tuples) = TupleRun::split_from(&mut effects) else { return Some(Layer::new()) };
        effects.truncate(tuples.len());
        Some(Layer { tuples: SegmentedRun::of(tuples, effects), tombstones })
    }
}

/// Checks that a layer has one effect per tuple and is not empty, and decodes the rest.
fn read_tombstones(encoded: &[u8]) -> Option<RangeTombstones> {
    let mut reader = ByteReader::new(encoded);
    let count = TupleRun::skip(&mut reader)?;
    reader.take(count)?;
    match reader.rest() {
        [] => (count > 0).then(RangeTombstones::new),
        rest => RangeTombstones::decode(Bytes::copy_from_slice(rest)),
    }
}
