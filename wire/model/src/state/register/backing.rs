//! The part of a paged collection that outlives its value: its tree, a pending flush, and retired trees.
//!
//! The encoding is canonical. Numbers are sizes in bytes, and fields without one are varints.
//!
//! ```text
//! flags 1 | if tree: reference | if frozen: flush ID 24, time, page size, length, edits
//!         | count | (reference, time)*
//! ```

use crate::encoding::{ByteReader, put_length, put_varint};
use crate::types::pages::{BaseLayers, FlushId, FrozenEdits, Layer, PageRef, Pages, Sweep};
use alloc::vec::Vec;
use bytes::Bytes;

/// A key with this many retired trees freezes no edits.
pub const RETIRED_MAX: usize = 256;

const FLAG_TREE: u8 = 1;
const FLAG_FROZEN: u8 = 2;
/// The pending flush [records sizes](FrozenEdits::records_sizes). From data format 13.
const FLAG_SIZES: u8 = 4;
/// Maximum size of everything but the frozen edits and the retired trees.
const HEADER_BYTES_MAX: usize = 1 + PageRef::ENCODED_BYTES + 24 + 4 * 10;

/// The pages of a key, and the work that remains on them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backing {
    /// The root of the current tree; `None` if it has no tuples.
    pub tree: Option<PageRef>,
    /// The edits of the pending flush.
    pub frozen: Option<FrozenEdits>,
    /// The earlier trees that may still have pages, oldest first.
    pub retired: Vec<Retired>,
}

/// A tree that was replaced or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retired {
    /// Its root.
    pub tree: PageRef,
    /// The Unix time of its retirement.
    pub time_ms: u64,
}

impl Backing {
    /// The oldest retired tree, and the sweep of its pages. A later tree must wait, since this sweep reads
    /// it.
    pub fn next_sweep(&self) -> Option<(Retired, Sweep)> {
        let (oldest, later) = self.retired.split_first()?;
        let successor = later.first().map(|next| next.tree).or(self.tree);
        Some((*oldest, Sweep::new(oldest.tree, successor)))
    }

    /// The time since which a flush or a sweep has been pending.
    pub fn pending_since_ms(&self) -> Option<u64> {
        let retired = self.retired.iter().map(|retired| retired.time_ms);
        retired.chain(self.frozen.as_ref().map(|frozen| frozen.time_ms)).min()
    }

    pub(super) fn base<'a>(backing: Option<&'a Backing>, pages: &'a Pages) -> BaseLayers<'a> {
        let frozen = backing.and_then(|backing| backing.frozen.as_ref());
        BaseLayers::new(backing.and_then(|backing| backing.tree), frozen.map(|frozen| &frozen.edits), pages)
    }

    /// Retires the current tree in favour of another.
    pub(super) fn replace_tree(&mut self, tree: Option<PageRef>, time_ms: u64) {
        let old = core::mem::replace(&mut self.tree, tree);
        self.retired.extend(old.map(|tree| Retired { tree, time_ms }));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.flags() == 0 && self.retired.is_empty()
    }

    fn flags(&self) -> u8 {
        let of_flush = |frozen: &FrozenEdits| FLAG_FROZEN | if frozen.records_sizes { FLAG_SIZES } else { 0 };
        self.tree.map_or(0, |_| FLAG_TREE) | self.frozen.as_ref().map_or(0, of_flush)
    }

    /// A slight overestimate of the encoded size.
    pub(super) fn encoded_size_hint(&self) -> usize {
        let frozen_bytes = self.frozen.as_ref().map_or(0, |frozen| frozen.edits.bytes());
        HEADER_BYTES_MAX + frozen_bytes + size_of_val(self.retired.as_slice())
    }

    pub(super) fn encode_into(&self, out: &mut Vec<u8>) {
        out.push(self.flags());
        if let Some(tree) = &self.tree {
            tree.encode_into(out);
        }
        if let Some(frozen) = &self.frozen {
            frozen.flush.encode_into(out);
            put_varint(out, frozen.time_ms);
            put_length(out, frozen.page_bytes);
            frozen.edits.encode_into(out);
        }
        put_length(out, self.retired.len());
        for retired in &self.retired {
            retired.tree.encode_into(out);
            put_varint(out, retired.time_ms);
        }
    }

    /// `keep` returns its argument, or nothing to strip the frozen edits.
    pub(super) fn read(reader: &mut ByteReader<'_>, keep: impl Fn(&[u8]) -> Bytes) -> Option<Backing> {
        let flags = reader.byte()?;
        let mut backing = Backing::default();
        if flags & FLAG_TREE != 0 {
            backing.tree = Some(PageRef::read(reader)?);
        }
        if flags & FLAG_FROZEN != 0 {
            backing.frozen = Some(FrozenEdits {
                flush: FlushId::read(reader)?,
                time_ms: reader.canonical_varint()?,
                page_bytes: reader.canonical_varint()?.try_into().ok()?,
                records_sizes: flags & FLAG_SIZES != 0,
                edits: Layer::read(reader, keep)?,
            });
        }
        for _ in 0..reader.count(PageRef::ENCODED_BYTES)? {
            backing
                .retired
                .push(Retired { tree: PageRef::read(reader)?, time_ms: reader.canonical_varint()? });
        }
        (backing.flags() == flags && !backing.is_empty()).then_some(backing)
    }
}
