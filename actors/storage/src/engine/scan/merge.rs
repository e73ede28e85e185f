//! Fills a scan page by merging memtables and SSTables in key order, keeping the newest state of each key.
//!
//! A head counts with the size of its complete state, so replicas end their pages at the same key however
//! each has stored it.

use super::source::{MergeCursor, PageError, TableCursor};
use super::{EXPECTED_ENTRIES_MAX, EntryPage, NeedsValues, Scan};
use crate::engine::Engine;
use crate::engine::block_range::MissingBlock;
use crate::mask::has_lost_value;
use crate::store_key::{StoreKey, hash_of_key, position_prefix};
use crate::table::block::StateRef;
use crate::table::{PURGED_STATE, Stored};
use alloc::vec::Vec;
use anser_machine::{Damage, HoleMask, Lsn};
use bytes::Bytes;
use core::cmp::Ordering;

/// The typical size of a stored key.
const EXPECTED_KEY_BYTES: usize = 40;
/// A page ends once it has omitted this many unchanged entries.
const OMITTED_ENTRIES_MAX: usize = 4096;

/// A page under construction: the concatenated keys, and each key's end offset and state.
struct PageBuilder<'a> {
    scan: &'a Scan,
    engine: &'a Engine,
    needs_values: &'a NeedsValues<'a>,
    keys: Vec<u8>,
    /// The offset of the last key.
    last_at: usize,
    entries: Vec<(usize, Stored)>,
    /// The LSNs of the entries, if the scan returns them.
    lsns: Vec<Lsn>,
    /// The number of omitted entries.
    omitted: usize,
    bytes: usize,
    missing_values: Vec<(MissingBlock, Bytes)>,
}

impl PageBuilder<'_> {
    fn push_key(&mut self, key: &[u8]) {
        self.bytes += key.len();
        // An omitted key stays only until the next key arrives.
        self.last_at = self.entries.last().map_or(0, |(end, _)| *end);
        self.keys.truncate(self.last_at);
        self.keys.extend_from_slice(key);
    }

    /// Adds the state of the last key.
    fn push_state(&mut self, state: Stored) {
        self.bytes += state.state_bytes();
        self.entries.push((self.keys.len(), state));
    }

    fn last_key(&self) -> &[u8] {
        self.keys.get(self.last_at..).unwrap_or_default()
    }

    fn is_full(&self) -> bool {
        self.entries.len() >= self.scan.entries_max
            || self.bytes >= self.scan.bytes_max
            || self.omitted >= OMITTED_ENTRIES_MAX
    }

    /// Adds the last key's newest entry, unless the scan omits it. A memtable's entry has no `cursor`.
    fn push_newest(
        &mut self,
        cursor: Option<&TableCursor<'_>>,
        entry: Bytes,
        memtable_lsn: Option<Lsn>,
    ) -> Result<(), PageError> {
        let (stored, lsn) = match cursor {
            Some(cursor) => cursor.decode(entry)?,
            None => (Stored::State(entry), memtable_lsn.unwrap_or(Lsn::NONE)),
        };
        if self.scan.changed_after.is_some_and(|after| lsn <= after) {
            self.omitted += 1;
            if cursor.is_some() {
                // The scan holds the entry's block until the page ends.
                self.bytes += stored.metadata().len();
            }
            return Ok(());
        }
        let state = match cursor {
            Some(cursor) => self.resolve(cursor, stored)?,
            None => stored,
        };
        self.push_state(state);
        if self.scan.has_lsns {
            self.lsns.push(lsn);
        }
        Ok(())
    }

    /// Completes the last key's entry in an SSTable. An entry that damage hides reads as purged.
    fn resolve(&mut self, cursor: &TableCursor<'_>, stored: Stored) -> Result<Stored, PageError> {
        if self.engine.hides(cursor.open, self.last_key(), &stored) {
            return Ok(Stored::State(Bytes::from_static(PURGED_STATE)));
        }
        self.complete(cursor, stored)
    }

    /// If the last key's entry is a head and the values are needed, returns the complete state, or notes that
    /// its block is missing.
    fn complete(&mut self, cursor: &TableCursor<'_>, stored: Stored) -> Result<Stored, PageError> {
        let Stored::Head(head) = &stored else { return Ok(stored) };
        let key = StoreKey::parse(Bytes::copy_from_slice(self.last_key()));
        if key.is_some_and(|key| !(self.needs_values)(&key, &stored)) {
            return Ok(stored);
        }
        let block = MissingBlock::value(cursor.table(), head);
        let Some(content) = self.scan.content_of(block.place(), &self.engine.cache) else {
            self.missing_values.push((block, Bytes::copy_from_slice(self.last_key())));
            return Ok(stored);
        };
        let state = head.state_in(content, self.last_key());
        let damage = || Damage { sstable: cursor.table(), part: head.part(self.last_key()) };
        state.map(Stored::State).map_err(|_| PageError::Malformed(damage()))
    }

    /// Adds a key's newest entry, and the newest one beneath each hole that misses the key. Moves all sources
    /// past the key.
    ///
    /// An entry above a hole may have been written without the older ones, so it does not supersede them.
    fn push_with_hidden(&mut self, sources: &mut [MergeCursor<'_>], key: &[u8]) -> Result<(), PageError> {
        let engine = self.engine;
        let scan = self.scan;
        let (open, filled): (Vec<&HoleMask>, Vec<&HoleMask>) =
            engine.masks_of(key).partition(|mask| mask.missing.contains(hash_of_key(key)));
        // The greatest age at which the next entry counts. Memtables are newer than all SSTables.
        let mut age_max = Some(u64::MAX);
        for source in sources {
            let Some((_, entry, _)) = source.peek().filter(|(next, ..)| *next == key) else { continue };
            let entry = entry.share();
            let cursor = source.table_cursor();
            let age = cursor.map_or(u64::MAX, |cursor| cursor.open.age());
            let sstable = cursor.map(|cursor| cursor.table());
            let stored = match cursor {
                Some(cursor) => cursor.decode(entry).map(|(stored, _)| stored)?,
                None => Stored::State(entry),
            };
            let is_replaced = filled.iter().any(|mask| age < mask.age || sstable == Some(mask.sstable));
            let damaged = sstable.and_then(|sstable| scan.avoided(engine, sstable));
            let is_readable = damaged.is_none_or(|damaged| !has_lost_value(damaged, &stored));
            if Some(age) <= age_max && is_readable && !is_replaced {
                // A readable purge marker proves that everything older was deleted.
                let is_purged = stored.state().is_some_and(|state| state == PURGED_STATE);
                let next_hole = open.iter().map(|mask| mask.age).filter(|below| *below < age).max();
                age_max = if is_purged { None } else { next_hole };
                self.push_key(key);
                let state = match cursor {
                    Some(cursor) => self.complete(cursor, stored)?,
                    None => stored,
                };
                self.push_state(state);
            }
            source.advance(scan, &engine.cache).map_err(|stop| stop.after(self.bytes))?;
        }
        Ok(())
    }

    fn into_entries(self) -> Vec<(StoreKey, Stored)> {
        let keys = Bytes::from(self.keys);
        let mut start = 0;
        let entry = |(end, state): (usize, Stored)| {
            let key = keys.slice(core::mem::replace(&mut start, end)..end);
            // Invalid store keys are never written.
            Some((StoreKey::parse(key)?, state))
        };
        let mut entries = Vec::with_capacity(self.entries.len());
        entries.extend(self.entries.into_iter().filter_map(entry));
        entries
    }
}

/// The first current key of the sources in the scan's direction, from the newest source that has it.
struct Nearest<'a> {
    source: usize,
    key: &'a [u8],
    state: StateRef<'a>,
    lsn: Option<Lsn>,
    /// Whether an older source is at the same key.
    is_shared: bool,
}

fn nearest<'a>(sources: &'a mut [MergeCursor<'_>], is_reverse: bool) -> Option<Nearest<'a>> {
    let mut nearest: Option<Nearest<'a>> = None;
    for (source, entry) in sources.iter_mut().map(MergeCursor::peek).enumerate() {
        let Some((key, state, lsn)) = entry else { continue };
        let compare = |other: &[u8]| if is_reverse { other.cmp(key) } else { key.cmp(other) };
        match nearest.as_mut().map(|nearest| (compare(nearest.key), nearest)) {
            Some((Ordering::Greater, _)) => {}
            Some((Ordering::Equal, nearest)) => nearest.is_shared = true,
            Some((Ordering::Less, _)) | None => {
                nearest = Some(Nearest { source, key, state, lsn, is_shared: false });
            }
        }
    }
    nearest
}

/// Merges the sources until the page is full or the scan ends.
pub(super) fn fill_page(
    sources: &mut [MergeCursor<'_>],
    scan: &Scan,
    engine: &Engine,
    needs_values: &NeedsValues<'_>,
) -> Result<EntryPage<Stored>, PageError> {
    let cache = &engine.cache;
    for source in &mut *sources {
        if let MergeCursor::Table(cursor) = source {
            cursor.load(scan, cache)?;
        }
    }
    let mut page =
        EntryPage { entries: Vec::new(), lsn: None, more: false, lsns: Vec::new(), last_examined: None };
    let expected = scan.entries_max.min(EXPECTED_ENTRIES_MAX);
    let mut builder = PageBuilder {
        scan,
        engine,
        needs_values,
        keys: Vec::with_capacity(expected * EXPECTED_KEY_BYTES),
        last_at: 0,
        entries: Vec::with_capacity(expected),
        lsns: Vec::new(),
        omitted: 0,
        bytes: 0,
        missing_values: Vec::new(),
    };
    while let Some(next) = nearest(sources, scan.is_reverse).filter(|next| !scan.is_past(next.key)) {
        let splits_position =
            || scan.has_whole_positions && position_prefix(next.key) == position_prefix(builder.last_key());
        if builder.is_full() && !builder.keys.is_empty() && !splits_position() {
            page.more = true;
            break;
        }
        page.lsn = page.lsn.max(next.lsn);
        if scan.has_hidden_entries {
            let key = next.key.to_vec();
            builder.push_with_hidden(sources, &key)?;
            continue;
        }
        builder.push_key(next.key);
        let entry = next.state.share();
        let Nearest { source, is_shared, lsn, .. } = next;
        builder.push_newest(sources.get(source).and_then(MergeCursor::table_cursor), entry, lsn)?;
        // Only this source and older ones can be at the key.
        for (index, other) in sources.iter_mut().enumerate().skip(source) {
            let has_it = |other: &mut MergeCursor<'_>| {
                is_shared && other.peek().is_some_and(|(key, ..)| key == builder.last_key())
            };
            if index == source || has_it(other) {
                other.advance(scan, cache).map_err(|stop| stop.after(builder.bytes))?;
            }
        }
    }
    if !builder.missing_values.is_empty() {
        builder.missing_values.sort_unstable();
        return Err(PageError::MissingValues(builder.missing_values));
    }
    if scan.has_lsns {
        page.last_examined = StoreKey::parse(Bytes::copy_from_slice(builder.last_key()));
        page.lsns = core::mem::take(&mut builder.lsns);
    }
    page.entries = builder.into_entries();
    Ok(page)
}
