//! I-52: each page narrows the remaining range. Its size limits do not depend on the size of the group.

use anser_proto::queries::range::{RangeEntry, RangeListing, RangeReply, RangeRequest};

/// Checks a page of a range query.
pub(crate) fn check(request: &RangeRequest, page: &RangeReply) -> Result<(), String> {
    let advances = match &page.next {
        None => true,
        Some(end) if request.options.is_reverse => end.key < request.keys.upper_bound(),
        Some(end) => end.key > request.keys.lower_bound(),
    };
    if advances && page.entries.len() <= request.limit as usize {
        Ok(())
    } else {
        Err(format!("the page of {request:?} has {} keys, and ends at {:?}", page.entries.len(), page.next))
    }
}

/// Checks a replica's listing. Only its last entry may exceed the replica's `page_bytes`.
pub(crate) fn check_listing(listing: &RangeListing, page_bytes: usize) -> Result<(), String> {
    let size =
        |entry: &RangeEntry| entry.key.as_bytes().len() + entry.state.as_deref().map_or(0, <[u8]>::len);
    let bytes: usize = listing.entries.iter().rev().skip(1).map(size).sum();
    if bytes <= page_bytes {
        Ok(())
    } else {
        Err(format!("a listing continues after {bytes} bytes, although pages end at {page_bytes}"))
    }
}
