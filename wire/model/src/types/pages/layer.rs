//! A layer of edits over the tuples below it.
//!
//! Invariant: each edit records whether the layers below have its tuple. The number of tuples before any name
//! is therefore known without reading the edited pages.
//!
//! ```text
//! nothing if empty | tuples (see `run.rs`) | (0 removes, 1 replaces or 2 adds the tuple 1)*
//! ```

use super::run::{RunWriter, TUPLE_OVERHEAD_BYTES, TupleRun};
use crate::encoding::{ByteReader, put_length};
use alloc::vec::Vec;
use bytes::Bytes;

const REMOVES: u8 = 0;
const REPLACES: u8 = 1;
const ADDS: u8 = 2;

/// The edits of a paged collection, in the order of their tuples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layer {
    pub(super) tuples: TupleRun,
    effects: Bytes,
}

/// A change of one tuple.
#[derive(Debug)]
pub(crate) struct TupleChange {
    pub name: Bytes,
    /// `None` removes the tuple.
    pub content: Option<Bytes>,
    /// Whether the tuple was visible before, in any layer.
    pub existed: bool,
}

impl Layer {
    pub(crate) const fn new() -> Layer {
        Layer { tuples: TupleRun::new(), effects: Bytes::new() }
    }

    /// The encoded size.
    pub fn bytes(&self) -> usize {
        if self.effects.is_empty() { 0 } else { self.tuples.encoded_bytes() + self.effects.len() }
    }

    /// This layer with changes to distinct tuples.
    pub(crate) fn with(&self, mut changes: Vec<TupleChange>) -> Layer {
        changes.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        let count = self.tuples.len() + changes.len();
        let added_bytes: usize = changes.iter().map(TupleChange::bytes).sum();
        let mut tuples = RunWriter::with_capacity(count, self.bytes() + added_bytes);
        let mut effects = Vec::with_capacity(count);
        let mut copied = 0;
        for TupleChange { name, content, existed } in changes {
            let index = self.tuples.rank(&name).max(copied);
            tuples.copy(&self.tuples, copied..index);
            effects.extend_from_slice(self.effects.get(copied..index).unwrap_or_default());
            let is_edited = self.tuples.name(index) == Some(&name);
            copied = index + usize::from(is_edited);
            let is_below = if is_edited { self.effects.get(index) != Some(&ADDS) } else { existed };
            effects.push(match (&content, is_below) {
                (None, false) => continue,
                (None, true) => REMOVES,
                (Some(_), true) => REPLACES,
                (Some(_), false) => ADDS,
            });
            tuples.push(&name, &content.unwrap_or_default());
        }
        tuples.copy(&self.tuples, copied..self.tuples.len());
        effects.extend_from_slice(self.effects.get(copied..).unwrap_or_default());
        Layer { tuples: tuples.finish(), effects: effects.into() }
    }

    /// The tuple that an edit writes; `None` if it removes the tuple.
    pub(super) fn written(&self, index: usize) -> Option<(Bytes, Bytes)> {
        (*self.effects.get(index)? != REMOVES).then(|| self.tuples.shared_tuple(index))
    }

    /// The last tuple before a name that this layer writes.
    pub(crate) fn last_written_before(&self, name: &[u8]) -> Option<(Bytes, Bytes)> {
        (0..self.tuples.rank(name)).rev().find_map(|index| self.written(index))
    }

    /// For each edit, the net number of tuples that it and the earlier ones add.
    pub(super) fn running_growth(&self) -> Vec<isize> {
        let mut growth = 0;
        let add = |effect: &u8| {
            growth += isize::from(*effect) - isize::from(REPLACES);
            growth
        };
        self.effects.iter().map(add).collect()
    }

    /// Appends the layer with its length.
    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) {
        put_length(out, self.bytes());
        if !self.effects.is_empty() {
            self.tuples.encode_into(out);
            out.extend_from_slice(&self.effects);
        }
    }

    /// `keep` returns its argument, or nothing to strip the edits.
    pub(crate) fn read(reader: &mut ByteReader<'_>, keep: impl Fn(&[u8]) -> Bytes) -> Option<Layer> {
        let length = reader.count(1)?;
        let encoded = reader.take(length)?;
        if !encoded.is_empty() && !has_one_effect_per_tuple(encoded) {
            return None;
        }
        let mut rest = keep(encoded);
        let tuples = TupleRun::split_from(&mut rest).unwrap_or_default();
        Some(Layer { tuples, effects: rest })
    }
}

impl TupleChange {
    fn bytes(&self) -> usize {
        TUPLE_OVERHEAD_BYTES + self.name.len() + self.content.as_ref().map_or(0, Bytes::len)
    }
}

fn has_one_effect_per_tuple(encoded: &[u8]) -> bool {
    let mut reader = ByteReader::new(encoded);
    TupleRun::skip(&mut reader).is_some_and(|count| count > 0 && count == reader.rest().len())
}
