//! Lets the next page of a range query start beyond the keys that are dead on every replica of this page.
//!
//! Invariant (I-51): a page skips a key only if the replicas that meet its level all have no value for it.
//! States are merged only up to the end of the listings. An earlier reply of a replica may have had a value
//! beyond that end, whose tombstone nobody has listed.

use super::ScanPage;
use anser_proto::queries::range::Boundary;

impl ScanPage {
    /// The start of the next page, given the `end` of the listings: that end, or the nearest resume point of
    /// the replicas that were read if it is further. `None` at the end of the range.
    pub(super) fn next_start(&self, end: Option<&Boundary>) -> Option<Boundary> {
        let order = self.request.form().order;
        let read = self.sources.iter().filter(|source| self.is_read(source, end));
        let resume_points = read.filter_map(|source| source.listing()?.resume.as_ref());
        let end = end?;
        let nearest = resume_points.min_by(|one, other| order.compare(one, other))?;
        Some(core::cmp::max_by(end, nearest, |one, other| order.compare(one, other)).clone())
    }
}
