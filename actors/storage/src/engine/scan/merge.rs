//! Fills a scan page by merging memtables and SSTables in key order, keeping the newest state of each key.

use super::source::{PageError, Source};
use super::{Page, Scan};
use crate::cache::Cache;
use crate::store_key::{StoreKey, position_prefix};
use crate::table::block::StateRef;
use alloc::vec::Vec;
use anser_machine::Lsn;
use bytes::Bytes;
use core::cmp::Ordering;

/// A page under construction: the concatenated keys, and each key's end offset and state.
#[derive(Default)]
struct PageBuilder {
    keys: Vec<u8>,
    entries: Vec<(usize, Bytes)>,
    bytes: usize,
}

impl PageBuilder {
    fn push(&mut self, key: &[u8], state: Bytes) {
        self.bytes += key.len() + state.len();
        self.keys.extend_from_slice(key);
        self.entries.push((self.keys.len(), state));
    }

    fn last_key(&self) -> &[u8] {
        let before = self.entries.len().checked_sub(2).and_then(|index| self.entries.get(index));
        self.keys.get(before.map_or(0, |(end, _)| *end)..).unwrap_or_default()
    }

    fn into_entries(self) -> Vec<(StoreKey, Bytes)> {
        let keys = Bytes::from(self.keys);
        let mut start = 0;
        let entry = |(end, state): (usize, Bytes)| {
            let key = keys.slice(core::mem::replace(&mut start, end)..end);
            // Invalid store keys are never written.
            Some((StoreKey::parse(key)?, state))
        };
        self.entries.into_iter().filter_map(entry).collect()
    }
}

/// The smallest current key among the sources, from the newest source that has it.
struct Smallest<'a> {
    source: usize,
    key: &'a [u8],
    state: StateRef<'a>,
    lsn: Option<Lsn>,
    /// Whether an older source is at the same key.
    is_shared: bool,
}

fn smallest<'a>(sources: &'a mut [Source<'_>]) -> Option<Smallest<'a>> {
    let mut smallest: Option<Smallest<'a>> = None;
    for (source, entry) in sources.iter_mut().map(Source::peek).enumerate() {
        let Some((key, state, lsn)) = entry else { continue };
        match smallest.as_mut().map(|smallest| (key.cmp(smallest.key), smallest)) {
            Some((Ordering::Greater, _)) => {}
            Some((Ordering::Equal, smallest)) => smallest.is_shared = true,
            Some((Ordering::Less, _)) | None => {
                smallest = Some(Smallest { source, key, state, lsn, is_shared: false });
            }
        }
    }
    smallest
}

/// Merges the sources until the page is full or the scan ends.
pub(super) fn fill_page(sources: &mut [Source<'_>], scan: &Scan, cache: &Cache) -> Result<Page, PageError> {
    for source in &mut *sources {
        if let Source::Table(cursor) = source {
            cursor.load(scan, cache)?;
        }
    }
    let mut page = Page::default();
    let mut builder = PageBuilder::default();
    while let Some(next) = smallest(sources).filter(|next| !scan.is_past(next.key)) {
        let is_full = builder.entries.len() >= scan.entries_max || builder.bytes >= scan.bytes_max;
        let splits_position =
            || scan.has_whole_positions && position_prefix(next.key) == position_prefix(builder.last_key());
        if is_full && !builder.entries.is_empty() && !splits_position() {
            page.more = true;
            break;
        }
        builder.push(next.key, next.state.share());
        page.lsn = page.lsn.max(next.lsn);
        let source = next.source;
        let is_shared = next.is_shared;
        // Only this source and older ones can be at the key.
        for (index, other) in sources.iter_mut().enumerate().skip(source) {
            let has_it = |other: &mut Source<'_>| {
                is_shared && other.peek().is_some_and(|(key, ..)| key == builder.last_key())
            };
            if index == source || has_it(other) {
                other.advance(scan, cache).map_err(|stop| stop.after(builder.bytes))?;
            }
        }
    }
    page.entries = builder.into_entries();
    Ok(page)
}
