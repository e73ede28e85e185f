//! One read of a watched range, page by page, so that only one page is in memory.

use super::marker::{Difference, Marker};
use crate::range::{InvalidPage, RangeOptions, RangeQuery, RangeReply, RangeRequest};
use crate::scan::KeyContent;
use crate::shown_version::ShownVersion;
use alloc::vec::Vec;
use anser_model::group::GroupRange;
use anser_model::{KeyspaceName, Level};

/// Most keys of a watched range, since every change causes a read of all of them.
pub const WATCHED_KEYS_MAX: usize = 10_000;

/// Why the watch of a range cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RangeReadError {
    /// The range has more than [`WATCHED_KEYS_MAX`] keys.
    #[error("a watched range may hold at most {WATCHED_KEYS_MAX} keys; narrow it with a prefix or a start")]
    TooManyKeys,
    /// A page did not advance.
    #[error(transparent)]
    InvalidPage(#[from] InvalidPage),
}

/// A read in progress.
#[derive(Clone, Debug)]
pub struct RangeRead {
    query: RangeQuery,
    keys: usize,
    expires_at_ms: Option<u64>,
}

impl RangeRead {
    /// Starts to read a range.
    pub fn new(keyspace: KeyspaceName, keys: GroupRange, level: Option<Level>) -> RangeRead {
        let options = RangeOptions { has_values: true, level, ..RangeOptions::default() };
        RangeRead { query: RangeQuery::new(keyspace, keys, options, u64::MAX), keys: 0, expires_at_ms: None }
    }

    /// The request for the next page; `None` once the read is complete.
    pub fn request(&self) -> Option<RangeRequest> {
        self.query.request()
    }

    /// Advances past a page, and returns its differences from the marker.
    pub fn advance(&mut self, page: RangeReply, marker: &Marker) -> Result<Vec<Difference>, RangeReadError> {
        let covered = self.query.advance(&page)?;
        self.keys += page.entries.len();
        if self.keys > WATCHED_KEYS_MAX {
            return Err(RangeReadError::TooManyKeys);
        }
        let expiries = page.entries.iter().filter_map(|entry| match &entry.content {
            KeyContent::Values(versions) => earliest_expiry_ms(versions),
            _ => None,
        });
        self.expires_at_ms = expiries.chain(self.expires_at_ms).min();
        Ok(marker.compare(&covered, page.entries))
    }

    /// The earliest expiry time in the pages so far.
    pub fn expires_at_ms(&self) -> Option<u64> {
        self.expires_at_ms
    }
}

/// The earliest expiry time among a key's versions.
pub fn earliest_expiry_ms(versions: &[ShownVersion]) -> Option<u64> {
    versions.iter().filter_map(|version| version.expires_at_ms).min()
}
