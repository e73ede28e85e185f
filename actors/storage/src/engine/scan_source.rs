//! The sources of a scan: cursors over memtables and SSTables that skip dropped trees.

use super::Trees;
use super::block_range::{Missing, RANGE_BLOCKS_MAX};
use super::dropping::is_dropped;
use super::scan::Scan;
use super::tables::Open;
use crate::cache::Cache;
use crate::table::block::{Entries, StateIn};
use anser_machine::{EntriesFrom, Headed, Lsn, Stored, TableId};
use bytes::Bytes;
use core::iter::Peekable;

/// A cursor over a memtable or an SSTable.
pub(super) enum Source<'a> {
    Memory(Peekable<Remembered<'a>>),
    Table(Walk<'a>),
}

/// Iterates over a memtable, skipping trees dropped since it was frozen.
pub(super) struct Remembered<'a> {
    pub range: EntriesFrom<'a>,
    pub dropped: &'a [Trees],
}

impl<'a> Iterator for Remembered<'a> {
    type Item = (&'a Headed, &'a Stored);

    fn next(&mut self) -> Option<Self::Item> {
        let dropped = self.dropped;
        self.range.find(|(key, _)| !is_dropped(dropped, key.as_bytes()))
    }
}

/// A cursor over one SSTable.
pub(super) struct Walk<'a> {
    open: &'a Open,
    /// Inclusive lower bound of the keys.
    from: Bytes,
    place: usize,
    /// Index position after the last block in the scan's range.
    end: usize,
    entries: Option<Entries>,
}

/// The reason why a page could not be completed.
pub(super) enum Stop {
    /// A block is missing; the page had `bytes` so far.
    Missing { bytes: usize },
    /// This block is malformed.
    Bad(TableId, u32),
}

impl Stop {
    /// Records the size of the page so far.
    pub fn after(self, bytes: usize) -> Stop {
        match self {
            Stop::Missing { .. } => Stop::Missing { bytes },
            Stop::Bad(..) => self,
        }
    }
}

impl<'a> Walk<'a> {
    /// A cursor over the scan's range; `None` if the SSTable has no block in it.
    pub fn new(open: &'a Open, scan: &Scan) -> Option<Walk<'a>> {
        let place = open.table.place_from(&scan.from)?;
        let end = scan.to.as_ref().map_or(open.table.block_count(), |to| open.table.place_behind(to));
        (place < end).then_some(Walk { open, from: scan.from.clone(), place, end, entries: None })
    }

    fn block_at(&self, place: usize) -> Option<u32> {
        if place < self.end { self.open.table.block_at(place) } else { None }
    }

    /// Whether the cursor is at a visible entry. If not, moves past the finished block or dropped tree.
    fn stands(&mut self) -> bool {
        let Some(entries) = &self.entries else { return false };
        let Some((key, _)) = entries.entry() else {
            self.entries = None;
            self.place += 1;
            return false;
        };
        let Some(end) = self.open.void.end_of(key) else { return true };
        self.place = self.open.table.place_from(&end).unwrap_or(self.end);
        (self.from, self.entries) = (end.into(), None);
        false
    }

    /// Loads blocks until the cursor is at a visible entry or at its end.
    pub fn settle(&mut self, scan: &Scan, cache: &Cache) -> Result<(), Stop> {
        let id = self.open.table.id();
        while !self.stands() {
            let Some(block) = self.block_at(self.place) else { return Ok(()) };
            let held = scan.held.get(id, block).or_else(|| cache.peek(id, block));
            let content = held.ok_or(Stop::Missing { bytes: 0 })?.clone();
            let entries = Entries::from(content, &self.from).map_err(|_| Stop::Bad(id, block))?;
            self.entries = Some(entries);
        }
        Ok(())
    }

    /// The number of remaining blocks, including the current one.
    pub fn left(&self) -> usize {
        self.end.saturating_sub(self.place)
    }

    /// The blocks that the next two pages may need. Includes the previous block, because the index cannot
    /// show that a page ended with a block's last key.
    pub fn next_blocks(&self) -> impl Iterator<Item = (TableId, u32)> {
        (self.place.saturating_sub(1)..self.end)
            .take(1 + 2 * RANGE_BLOCKS_MAX)
            .filter_map(|place| Some((self.open.table.id(), self.open.table.block_at(place)?)))
    }

    /// The blocks in `ahead`, relative to the cursor, that are neither held nor cached.
    pub fn missing(
        &self,
        ahead: core::ops::Range<usize>,
        scan: &Scan,
        cache: &Cache,
    ) -> impl Iterator<Item = Missing> {
        let id = self.open.table.id();
        let block = move |ahead: usize| {
            let place = self.place.saturating_add(ahead);
            Some((id, place, self.block_at(place)?))
        };
        let is_here = move |block: u32| scan.held.get(id, block).is_some() || cache.peek(id, block).is_some();
        ahead.map_while(block).filter(move |(.., block)| !is_here(*block))
    }
}

impl Source<'_> {
    /// The current key and state, with the LSN for a memtable entry.
    pub fn peek(&mut self) -> Option<(&[u8], StateIn<'_>, Option<Lsn>)> {
        match self {
            Source::Memory(range) => range.peek().map(|(key, stored)| {
                (key.as_bytes().as_ref(), StateIn::whole(&stored.state), Some(stored.lsn))
            }),
            Source::Table(walk) => walk.entries.as_ref()?.entry().map(|(key, state)| (key, state, None)),
        }
    }

    /// Moves to the next entry.
    pub fn advance(&mut self, scan: &Scan, cache: &Cache) -> Result<(), Stop> {
        match self {
            Source::Memory(range) => {
                range.next();
            }
            Source::Table(walk) => {
                let id = walk.open.table.id();
                let block = walk.open.table.block_at(walk.place).unwrap_or_default();
                if let Some(entries) = &mut walk.entries {
                    entries.advance().map_err(|_| Stop::Bad(id, block))?;
                }
                walk.settle(scan, cache)?;
            }
        }
        Ok(())
    }
}

/// The SSTable cursors among the sources.
pub(super) fn walks<'a, 'b>(sources: &'b [Source<'a>]) -> impl Iterator<Item = &'b Walk<'a>> {
    sources.iter().filter_map(|source| match source {
        Source::Memory(_) => None,
        Source::Table(walk) => Some(walk),
    })
}
