//! The sequence of pages of one range query. The SDK, the gateway and the simulator all run it.
//!
//! Invariant (I-51, I-52): each page starts where the previous one ended, and narrows the remaining range.
//! Only a page without an end completes the query: a short or empty one may have passed deleted keys.

use crate::queries::range::{LISTED_KEYS_MAX, RangeOptions, RangeReply, RangeRequest};
use anser_model::KeyspaceName;
use anser_model::group::GroupRange;

/// The later pages of a query yield to puts and gets.
const FOREGROUND_PAGES_MAX: u32 = 8;

/// A page did not advance its query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a node sent an invalid page; this is a bug")]
pub struct InvalidPage;

/// A range query in progress.
#[derive(Clone, Debug)]
pub struct RangeQuery {
    keyspace: KeyspaceName,
    /// The keys that no page has covered yet; `None` at the end of the range.
    remaining: Option<GroupRange>,
    options: RangeOptions,
    /// The number of keys that are still wanted.
    wanted: u64,
    listed_max: u32,
    pages: u32,
}

impl RangeQuery {
    /// Starts a query for at most `limit` keys.
    pub fn new(keyspace: KeyspaceName, keys: GroupRange, options: RangeOptions, limit: u64) -> RangeQuery {
        let listed_max = saturated(limit).min(LISTED_KEYS_MAX);
        RangeQuery { keyspace, remaining: Some(keys), options, wanted: limit, listed_max, pages: 0 }
    }

    /// The request for the next page; `None` at the limit or at the end of the range.
    pub fn request(&self) -> Option<RangeRequest> {
        if self.wanted == 0 {
            return None;
        }
        let keys = self.remaining.as_ref()?;
        Some(RangeRequest {
            keyspace: self.keyspace.clone(),
            keys: keys.clone(),
            options: self.options,
            limit: saturated(self.wanted),
            listed_max: self.listed_max,
            is_foreground: self.pages < FOREGROUND_PAGES_MAX,
        })
    }

    /// Whether the pages have reached the end of the range.
    pub fn is_complete(&self) -> bool {
        self.remaining.is_none()
    }

    /// Advances past the reply to [`RangeQuery::request`], and returns the keys that it covers.
    pub fn advance(&mut self, page: &RangeReply) -> Result<GroupRange, InvalidPage> {
        let mut covered = self.remaining.clone().ok_or(InvalidPage)?;
        self.remaining = match &page.next {
            None => None,
            Some(next) => Some(split_off(&mut covered, &next.key, self.options.is_reverse)?),
        };
        self.wanted = self.wanted.saturating_sub(page.entries.len() as u64);
        // If there is another page, this one fell short.
        self.listed_max = self.listed_max.saturating_mul(2).min(LISTED_KEYS_MAX);
        self.pages = self.pages.saturating_add(1);
        Ok(covered)
    }
}

/// Ends `keys` at the end of a page, and returns the part beyond it.
fn split_off(keys: &mut GroupRange, end: &[u8], is_reverse: bool) -> Result<GroupRange, InvalidPage> {
    let rest = keys.group().rest_of(end).ok_or(InvalidPage)?;
    let before = keys.clone();
    let mut beyond = keys.clone();
    if is_reverse {
        keys.start_at(rest);
        beyond.end_before(rest);
    } else {
        keys.end_before(rest);
        beyond.start_at(rest);
    }
    if beyond == before { Err(InvalidPage) } else { Ok(beyond) }
}

fn saturated(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queries::range::Boundary;
    use anser_model::group::KeyGroup;

    fn query(limit: u64) -> RangeQuery {
        let keys = GroupRange::whole(KeyGroup::named(b"g").unwrap());
        RangeQuery::new(KeyspaceName::default(), keys, RangeOptions::default(), limit)
    }

    fn empty_page(next: &str) -> RangeReply {
        let next = Boundary { position: 0, key: next.to_owned().into() };
        RangeReply { entries: Vec::new(), next: Some(next), unread: Vec::new() }
    }

    #[test]
    fn listings_double_over_deleted_keys_and_then_yield() {
        let mut query = query(10);
        let mut requests = Vec::new();
        for page in 0..9 {
            requests.push(query.request().unwrap());
            query.advance(&empty_page(&format!("{{g}}{page}"))).unwrap();
        }
        let sizes: Vec<u32> = requests.iter().map(|request| request.listed_max).collect();
        assert_eq!(sizes, [10, 20, 40, 80, 160, 320, 640, 1024, 1024]);
        assert_eq!(requests.iter().position(|request| !request.is_foreground), Some(8));
        assert!(requests.iter().all(|request| request.limit == 10));
    }

    #[test]
    fn page_that_does_not_advance_is_invalid() {
        let mut query = query(10);
        query.advance(&empty_page("{g}m")).unwrap();
        for next in ["{g}m", "{g}a", "{h}z"] {
            assert_eq!(query.advance(&empty_page(next)), Err(InvalidPage), "{next}");
        }
    }
}
