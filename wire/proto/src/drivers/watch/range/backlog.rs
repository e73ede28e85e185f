//! The keys that the watch of a range must still read, and their division into requests.
//!
//! Invariant (I-83): a key leaves the backlog only with a page that covers it, and that was requested after
//! the key was added.

use crate::drivers::watch::WatchMarker;
use crate::drivers::watch::marker::key_memory_bytes;
use crate::queries::watch::JOURNAL_KEYS_MAX;
use alloc::collections::BTreeSet;
use anser_model::Key;
use anser_model::group::{GroupRange, successor};

/// One request covers two named keys if at most this many known keys lie between them. Listing those costs
/// about as much as another request.
const GAP_KEYS_MAX: usize = 32;
/// Most keys that one request for named keys is planned to cover.
const SPAN_KEYS_MAX: usize = 512;
/// In a late round, more named keys than this are rescanned instead, which bounds the number of round trips.
const LATE_KEYS_MAX: usize = 16;
/// The later pages of a rescan yield to puts and gets.
const FOREGROUND_PAGES_MAX: u32 = 8;

/// The keys of one request.
pub(super) struct UnreadSpan {
    pub keys: GroupRange,
    pub limit: u64,
    pub is_foreground: bool,
}

/// The unread keys. Named ones are read first.
#[derive(Clone, Debug, Default)]
pub(super) struct UnreadKeys {
    named: BTreeSet<Key>,
    rescan: Option<Rescan>,
    /// The rescan after the current one, which is never restarted, since it might then never end.
    queued: Option<GroupRange>,
    /// Keys to rescan in a later round.
    doubted: Option<GroupRange>,
}

#[derive(Clone, Debug)]
struct Rescan {
    rest: GroupRange,
    pages: u32,
}

impl UnreadKeys {
    /// Whether this round has nothing left to read.
    pub fn is_empty(&self) -> bool {
        self.named.is_empty() && self.rescan.is_none()
    }

    pub fn has_named_keys(&self) -> bool {
        !self.named.is_empty()
    }

    pub fn is_rescanning(&self) -> bool {
        self.rescan.is_some()
    }

    /// The approximate size in memory.
    pub fn memory_bytes(&self) -> usize {
        self.named.iter().map(key_memory_bytes).sum()
    }

    /// Adds single keys of the watched range.
    pub fn name(&mut self, keys: impl Iterator<Item = Key>, range: &GroupRange) {
        self.named.extend(keys.filter(|key| range.contains(key.as_bytes())));
        if self.named.len() > JOURNAL_KEYS_MAX {
            self.rescan_named_keys(range);
        }
    }

    /// Adds all keys between two bounds.
    pub fn rescan(&mut self, keys: GroupRange) {
        self.named.retain(|key| !keys.contains(key.as_bytes()));
        match &self.rescan {
            None => self.rescan = Some(Rescan { rest: keys, pages: 0 }),
            Some(rescan) if enclose(Some(&rescan.rest), &keys) == rescan.rest => {}
            Some(_) => self.queued = Some(enclose(self.queued.as_ref(), &keys)),
        }
    }

    /// Adds keys that need not be read before the next ticket fires.
    pub fn doubt(&mut self, keys: GroupRange) {
        self.doubted = Some(enclose(self.doubted.as_ref(), &keys));
    }

    pub fn begin_round(&mut self) {
        if !self.is_rescanning()
            && let Some(keys) = self.doubted.take()
        {
            self.rescan(keys);
        }
    }

    /// Lists more keys, to save round trips and memory.
    pub fn hurry(&mut self, range: &GroupRange) {
        if self.named.len() > LATE_KEYS_MAX {
            self.rescan_named_keys(range);
        }
    }

    fn rescan_named_keys(&mut self, range: &GroupRange) {
        if let (Some(first), Some(last)) = (self.named.first(), self.named.last()) {
            self.rescan(between(range, first, last));
        }
    }

    /// The keys to read next.
    pub fn next(&self, range: &GroupRange, marker: &WatchMarker) -> Option<UnreadSpan> {
        let mut named = self.named.iter();
        let Some(first) = named.next() else {
            let Rescan { rest, pages } = self.rescan.as_ref()?;
            let is_foreground = *pages < FOREGROUND_PAGES_MAX;
            return Some(UnreadSpan { keys: rest.clone(), limit: u64::MAX, is_foreground });
        };
        let mut last = first;
        let mut count = 1;
        for key in named {
            let gap = marker.keys_between(last, key).take(GAP_KEYS_MAX + 1).count();
            if gap > GAP_KEYS_MAX || count >= SPAN_KEYS_MAX {
                break;
            }
            last = key;
            count += gap + 1;
        }
        // The limit allows for some tombstones. If there are more, the next request skips them.
        Some(UnreadSpan { keys: between(range, first, last), limit: 2 * count as u64, is_foreground: true })
    }

    /// Removes the keys that the page for [`UnreadKeys::next`] has covered. `rest` is the remainder of its
    /// span.
    pub fn advance(&mut self, covered: &GroupRange, rest: Option<GroupRange>) {
        if self.has_named_keys() {
            while self.named.first().is_some_and(|key| covered.contains(key.as_bytes())) {
                self.named.pop_first();
            }
            return;
        }
        let pages = self.rescan.as_ref().map_or(0, |rescan| rescan.pages.saturating_add(1));
        self.rescan = match rest {
            Some(rest) => Some(Rescan { rest, pages }),
            None => self.queued.take().map(|rest| Rescan { rest, pages: 0 }),
        };
    }
}

/// The part of a range from `first` through `last`.
fn between(range: &GroupRange, first: &Key, last: &Key) -> GroupRange {
    let group = range.group();
    let mut keys = range.clone();
    keys.start_at(group.rest_of(first.as_bytes()).unwrap_or_default());
    keys.end_before(&successor(group.rest_of(last.as_bytes()).unwrap_or_default()));
    keys
}

/// The smallest range that includes two of the same group.
fn enclose(a: Option<&GroupRange>, b: &GroupRange) -> GroupRange {
    let Some(a) = a else { return b.clone() };
    let group = a.group();
    let mut keys = GroupRange::whole(group.clone());
    if let Some(from) = group.rest_of(&a.lower_bound().min(b.lower_bound())) {
        keys.start_at(from);
    }
    // The bound at the end of a group lies outside it.
    if let Some(to) = group.rest_of(&a.upper_bound().max(b.upper_bound())) {
        keys.end_before(to);
    }
    keys
}
