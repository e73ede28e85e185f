//! I-51: a range query returns each key that exists throughout exactly once and in order, and no key that was
//! deleted before it began. It stops at its limit, and holds under the conditions of I-8.
//!
//! Each page must account for the selected keys up to its end, and return no others. The versions of those
//! keys, or their absence, are then checked as for a scan.

use super::scans_are_complete::{PageContents, match_entries};
use crate::oracle::Oracle;
use anser_proto::queries::range::RangeReply;

/// The progress of a query, followed independently of the product's cursor.
#[derive(Debug)]
pub(crate) struct Cursor {
    /// The selected slots that no page has covered, in the query's order.
    remaining: Vec<usize>,
    is_reverse: bool,
    /// The number of returned keys.
    pub returned: u64,
}

impl Cursor {
    /// The start of a query for `slots`, which are in key order.
    pub fn new(mut slots: Vec<usize>, is_reverse: bool) -> Cursor {
        if is_reverse {
            slots.reverse();
        }
        Cursor { remaining: slots, is_reverse, returned: 0 }
    }
}

/// Checks the keys of a query's next page, and returns its contents.
pub(crate) fn check(oracle: &Oracle, cursor: &mut Cursor, page: &RangeReply) -> Result<PageContents, String> {
    let is_covered = |slot: &usize| match &page.next {
        None => true,
        Some(end) if cursor.is_reverse => *oracle.slots[*slot].key.as_bytes() >= end.key,
        Some(end) => *oracle.slots[*slot].key.as_bytes() < end.key,
    };
    let covered = cursor.remaining.partition_point(is_covered);
    cursor.returned += page.entries.len() as u64;
    match_entries(oracle, cursor.remaining.drain(..covered), &page.entries)
}

/// Checks a query that asks for no further page.
pub(crate) fn check_end(cursor: &Cursor, limit: u64) -> Result<(), String> {
    if cursor.returned == limit || (cursor.returned < limit && cursor.remaining.is_empty()) {
        Ok(())
    } else {
        Err(format!("a query with limit {limit} ended at {cursor:?}"))
    }
}
