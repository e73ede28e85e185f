//! The storage of large collections: an ordered map of tuples, as layers of edits over a counted B-tree.
//!
//! The tree's pages are immutable, and each is an ordinary key. The layers are in the collection's register,
//! so an update takes one round of consensus. A [`Flush`] later builds the next tree, and a [`Sweep`] finds
//! the pages that it replaced.
//!
//! Not deltas in the commit log, since every stored or sent state must be complete. Not a key per element,
//! since a rank would take linear time. Deliberately absent: I/O. Every function reports the pages it lacks.

mod builder;
mod flush;
mod layer;
mod loaded;
mod name;
mod page;
mod run;
mod segments;
mod sweep;
mod tombstones;
mod tuples;
pub(crate) mod twins;

pub use flush::{Flush, FlushStep, FrozenEdits};
pub use layer::Layer;
pub use loaded::{PageMap, Pages};
pub use name::{FlushId, PAGE_KEY_PREFIX, PageId, PageKeys, PageRef, is_page_key, page_partition};
pub use page::Page;
pub(crate) use run::TUPLE_OVERHEAD_BYTES;
pub(crate) use segments::TupleChange;
pub use sweep::{Sweep, SweepStep};
pub(crate) use tombstones::RangeTombstone;
pub use tuples::BaseLayers;
pub(crate) use tuples::{ReadLimit, VisibleTuples};

/// Most pages that one step of a flush or a sweep loads, writes or deletes.
pub const STEP_PAGES_MAX: usize = 100;
/// A step takes no further page once it has this many bytes.
pub const STEP_BYTES_MAX: usize = 1 << 20;

/// Largest collection whose branches lack sizes. A trim can still load all of those.
pub(crate) const UNSIZED_BYTES_MAX: usize = 1 << 30;
/// Most tuples in a tree, since a reference counts them in 32 bits.
pub(crate) const TUPLES_MAX: usize = u32::MAX as usize;

/// The thresholds of paging, in bytes. Replicas need not agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageSizes {
    /// A larger collection becomes paged.
    pub unpaged_bytes: usize,
    /// More edits are frozen for a flush. Every update stores and sends them all.
    pub edits_bytes: usize,
    /// With more edits, writes wait for the pending flush.
    pub backlog_bytes: usize,
    /// A larger page is split.
    pub page_bytes: usize,
    /// `None` while a member cannot decode the extensions.
    pub extensions: Option<PageExtensions>,
}

/// The thresholds of the stored forms that need protocol 7, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageExtensions {
    /// A larger removal of consecutive elements leaves a range tombstone. The thresholds for the edits and
    /// the pages of a removal from a sorted set are in proportion to it.
    pub removal_bytes: usize,
    /// The new branches of a larger collection record the sizes of their subtrees.
    pub unsized_bytes: usize,
}

impl Default for PageExtensions {
    /// The extensions start only where earlier releases refuse a command, since the snapshots of their
    /// clients decode layers and pages.
    fn default() -> PageExtensions {
        PageExtensions { removal_bytes: crate::key::VALUE_BYTES_MAX, unsized_bytes: UNSIZED_BYTES_MAX }
    }
}

impl Default for PageSizes {
    fn default() -> PageSizes {
        PageSizes {
            unpaged_bytes: 32 << 10,
            edits_bytes: 8 << 10,
            backlog_bytes: 1 << 20,
            page_bytes: 8 << 10,
            extensions: Some(PageExtensions::default()),
        }
    }
}

/// The first of some pages, as many as one step may load.
pub fn one_step(pages: impl Iterator<Item = PageRef>) -> alloc::vec::Vec<PageRef> {
    let mut bytes = 0;
    let fits = |page: &PageRef| {
        let has_room = bytes < STEP_BYTES_MAX;
        bytes += page.bytes as usize;
        has_room
    };
    pages.take(STEP_PAGES_MAX).take_while(fits).collect()
}

#[cfg(test)]
mod tests;
