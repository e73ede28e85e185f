//! An immutable page of a tree.
//!
//! ```text
//! format 1 | height 1 | rows (see `run.rs`)
//! ```
//!
//! Each row of a branch is a separator and a reference to a child. The child has the names from its separator
//! up to the next one. The first child also has all lesser names.

use super::name::{FlushId, PageId, PageRef, hash};
use super::run::Run;
use crate::encoding::ByteReader;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 2;

/// A leaf or a branch. Clones share their memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page(Arc<Decoded>);

#[derive(Debug, PartialEq, Eq)]
struct Decoded {
    reference: PageRef,
    encoded: Bytes,
    rows: Run,
    children: Vec<Child>,
}

/// A child of a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Child {
    /// Its position in the branch.
    pub index: usize,
    pub page: PageRef,
    /// The number of rows below the earlier children.
    pub rows_before: usize,
}

impl Page {
    /// Decodes a page that `flush` wrote. The caller compares its [reference](Page::reference) with the
    /// expected one.
    pub fn decode(flush: FlushId, encoded: Bytes) -> Option<Page> {
        let &[FORMAT, height] = encoded.first_chunk()? else { return None };
        let mut rest = encoded.slice(HEADER_BYTES..);
        let rows = Run::split_from(&mut rest).filter(|rows| rows.len() > 0 && rest.is_empty())?;
        let children = if height == 0 { Vec::new() } else { read_children(&rows, height - 1)? };
        let count = children.last().map_or(rows.len(), |last| last.rows_before + last.page.rows as usize);
        let reference = PageRef {
            id: PageId { flush, hash: hash(&encoded) },
            height,
            rows: count.try_into().ok()?,
            bytes: encoded.len().try_into().ok()?,
        };
        Some(Page(Arc::new(Decoded { reference, encoded, rows, children })))
    }

    pub(super) fn new(flush: FlushId, height: u8, rows: &Run) -> Page {
        let mut encoded = Vec::with_capacity(HEADER_BYTES + rows.encoded_bytes());
        encoded.extend_from_slice(&[FORMAT, height]);
        rows.encode_into(&mut encoded);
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

    pub(super) fn rows(&self) -> &Run {
        &self.0.rows
    }

    pub(super) fn children(&self) -> &[Child] {
        &self.0.children
    }

    /// The child whose range includes a name; `None` in a leaf.
    pub(super) fn child_for(&self, name: &[u8]) -> Option<&Child> {
        self.children().first()?;
        self.children().get(self.rows().partition_point(|separator| separator <= name).saturating_sub(1))
    }
}

fn read_children(rows: &Run, height: u8) -> Option<Vec<Child>> {
    let mut children = Vec::with_capacity(rows.len());
    let mut rows_before = 0;
    for index in 0..rows.len() {
        let mut reader = ByteReader::new(rows.row(index).1);
        let page =
            PageRef::read(&mut reader).filter(|page| page.height == height && reader.rest().is_empty())?;
        children.push(Child { index, page, rows_before });
        rows_before += page.rows as usize;
    }
    Some(children)
}
