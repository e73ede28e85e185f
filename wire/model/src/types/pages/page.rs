//! An immutable page of a tree.
//!
//! ```text
//! format 1 | height 1 | tuples (see `run.rs`)
//! ```
//!
//! Each tuple of a branch is a separator and a reference to a child. The child has the names from its
//! separator up to the next one. The first child also has all lesser names.
//!
//! In format 2, from data format 13, at least one reference to a branch is followed by 8 bytes: the size of
//! the names and contents in the leaves below it. Only streams beyond 1 GiB get such pages.

use super::name::{FlushId, PageId, PageRef, hash};
use super::run::{TUPLE_OVERHEAD_BYTES, TupleRun};
use crate::encoding::ByteReader;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

const FORMAT: u8 = 1;
const FORMAT_WITH_SIZES: u8 = 2;
const HEADER_BYTES: usize = 2;

/// A leaf or a branch. Clones share their memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page(Arc<Decoded>);

#[derive(Debug, PartialEq, Eq)]
struct Decoded {
    reference: PageRef,
    encoded: Bytes,
    tuples: TupleRun,
    children: Vec<Child>,
}

/// A child of a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Child {
    /// Its position in the branch.
    pub index: usize,
    pub page: PageRef,
    /// The number of tuples below the earlier children.
    pub tuples_before: usize,
}

impl Page {
    /// Decodes a page that `flush` wrote. The caller compares its [reference](Page::reference) with the
    /// expected one.
    pub fn decode(flush: FlushId, encoded: Bytes) -> Option<Page> {
        let &[format, height] = encoded.first_chunk()?;
        let mut rest = encoded.slice(HEADER_BYTES..);
        let tuples = TupleRun::split_from(&mut rest).filter(|tuples| tuples.len() > 0 && rest.is_empty())?;
        if format != format_of(height, &tuples) {
            return None;
        }
        let children = if height == 0 { Vec::new() } else { read_children(&tuples, height - 1)? };
        let count =
            children.last().map_or(tuples.len(), |last| last.tuples_before + last.page.tuples as usize);
        let reference = PageRef {
            id: PageId { flush, hash: hash(&encoded) },
            height,
            tuples: count.try_into().ok()?,
            bytes: encoded.len().try_into().ok()?,
        };
        Some(Page(Arc::new(Decoded { reference, encoded, tuples, children })))
    }

    pub(super) fn new(flush: FlushId, height: u8, tuples: &TupleRun) -> Page {
        let mut encoded = Vec::with_capacity(HEADER_BYTES + tuples.encoded_bytes());
        encoded.extend_from_slice(&[format_of(height, tuples), height]);
        tuples.encode_into(&mut encoded);
        Page::decode(flush, encoded.into()).unwrap_or_else(|| unreachable!("a flush built an invalid page"))
    }

    /// The reference to this page.
    pub fn reference(&self) -> PageRef {
        self.0.reference
    }

    /// The stored form.
    pub fn encoded(&self) -> &Bytes {
        &self.0.encoded
    }

    /// The approximate memory of the page.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Decoded>() + self.0.encoded.len() + size_of_val(self.children())
    }

    /// The pages directly below this one.
    pub fn references(&self) -> impl Iterator<Item = PageRef> {
        self.children().iter().map(|child| child.page)
    }

    pub(super) fn tuples(&self) -> &TupleRun {
        &self.0.tuples
    }

    pub(super) fn children(&self) -> &[Child] {
        &self.0.children
    }

    /// The size of the names and contents in the leaves of this page's tree, if it is known.
    pub(super) fn data_bytes(&self) -> Option<usize> {
        if self.reference().height == 0 {
            return Some(leaf_data_bytes(self.reference()));
        }
        self.children().iter().try_fold(0, |sum, child| self.data_bytes_of(child)?.checked_add(sum))
    }

    /// Like [`Page::data_bytes`], for a child.
    pub(super) fn data_bytes_of(&self, child: &Child) -> Option<usize> {
        if child.page.height == 0 {
            return Some(leaf_data_bytes(child.page));
        }
        let size = self.tuples().tuple(child.index).1.get(PageRef::ENCODED_BYTES..)?;
        ByteReader::new(size).u64()?.try_into().ok()
    }

    /// The child whose range includes a name; `None` in a leaf.
    pub(super) fn child_for(&self, name: &[u8]) -> Option<&Child> {
        self.children().first()?;
        self.children().get(self.tuples().partition_point(|separator| separator <= name).saturating_sub(1))
    }
}

/// The size of the names and contents in a leaf. Each name of 128 bytes or more counts up to 3 bytes too
/// many, for its longer length.
fn leaf_data_bytes(leaf: PageRef) -> usize {
    let overhead_bytes = HEADER_BYTES + size_of::<u32>() + leaf.tuples as usize * TUPLE_OVERHEAD_BYTES;
    (leaf.bytes as usize).saturating_sub(overhead_bytes)
}

fn format_of(height: u8, tuples: &TupleRun) -> u8 {
    let has_size = |index| tuples.tuple(index).1.len() > PageRef::ENCODED_BYTES;
    if height > 1 && (0..tuples.len()).any(has_size) { FORMAT_WITH_SIZES } else { FORMAT }
}

fn read_children(tuples: &TupleRun, height: u8) -> Option<Vec<Child>> {
    let mut children = Vec::with_capacity(tuples.len());
    let mut tuples_before = 0;
    for index in 0..tuples.len() {
        let mut reader = ByteReader::new(tuples.tuple(index).1);
        let page = PageRef::read(&mut reader).filter(|page| page.height == height)?;
        let has_size = height > 0 && reader.rest().len() == size_of::<u64>();
        if !has_size && !reader.rest().is_empty() {
            return None;
        }
        children.push(Child { index, page, tuples_before });
        tuples_before += page.tuples as usize;
    }
    Some(children)
}
