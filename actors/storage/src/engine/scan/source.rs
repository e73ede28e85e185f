//! The sources of a scan: cursors over memtables and SSTables that skip dropped trees.

use super::Scan;
use crate::cache::Cache;
use crate::engine::DropSet;
use crate::engine::block_range::{Missing, RANGE_BLOCKS_MAX};
use crate::engine::dropping::is_dropped;
use crate::engine::tables::OpenTable;
use crate::table::Stored;
use crate::table::block::{BlockCursor, StateRef};
use alloc::vec::Vec;
use anser_machine::{Lsn, MemtableEntry, MemtableIter, MemtableKey, TableId};
use bytes::Bytes;
use core::iter::Peekable;

/// A cursor over a memtable or an SSTable.
pub(super) enum Source<'a> {
    Memory(Peekable<MemtableCursor<'a>>),
    Table(TableCursor<'a>),
}

/// Iterates over a memtable, skipping trees dropped since it was frozen.
pub(super) struct MemtableCursor<'a> {
    pub range: MemtableIter<'a>,
    pub dropped: &'a [DropSet],
}

impl<'a> Iterator for MemtableCursor<'a> {
    type Item = (&'a MemtableKey, &'a MemtableEntry);

    fn next(&mut self) -> Option<Self::Item> {
        let dropped = self.dropped;
        self.range.find(|(key, _)| !is_dropped(dropped, key.as_bytes()))
    }
}

/// A cursor over one SSTable.
pub(super) struct TableCursor<'a> {
    open: &'a OpenTable,
    /// Inclusive lower bound of the keys.
    from: Bytes,
    position: usize,
    /// Index position after the last block in the scan's range.
    end: usize,
    entries: Option<BlockCursor>,
}

/// The reason why a page could not be completed.
pub(super) enum PageError {
    /// A block is missing; the page had `bytes` so far.
    Missing { bytes: usize },
    /// Only these blocks of value tables are missing.
    MissingValues(Vec<Missing>),
    /// A block that this SSTable contains or references is malformed.
    Malformed(TableId, u32),
}

impl PageError {
    /// Records the size of the page so far.
    pub fn after(self, bytes: usize) -> PageError {
        match self {
            PageError::Missing { .. } => PageError::Missing { bytes },
            PageError::MissingValues(_) | PageError::Malformed(..) => self,
        }
    }
}

impl<'a> TableCursor<'a> {
    /// A cursor over the scan's range; `None` if the SSTable has no block in it.
    pub fn new(open: &'a OpenTable, scan: &Scan) -> Option<TableCursor<'a>> {
        let position = open.table.position_from(&scan.from)?;
        let end = scan.to.as_ref().map_or(open.table.block_count(), |to| open.table.position_after(to));
        (position < end).then_some(TableCursor {
            open,
            from: scan.from.clone(),
            position,
            end,
            entries: None,
        })
    }

    fn block_at(&self, position: usize) -> Option<u32> {
        if position < self.end { self.open.table.block_at(position) } else { None }
    }

    /// Whether the cursor is at a visible entry. If not, moves past the finished block or dropped tree.
    fn is_at_entry(&mut self) -> bool {
        let Some(entries) = &self.entries else { return false };
        let Some((key, _)) = entries.entry() else {
            self.entries = None;
            self.position += 1;
            return false;
        };
        let Some(end) = self.open.hidden.end_of(key) else { return true };
        self.position = self.open.table.position_from(&end).unwrap_or(self.end);
        self.from = end.into();
        self.entries = None;
        false
    }

    /// Loads blocks until the cursor is at a visible entry or at its end.
    pub fn load(&mut self, scan: &Scan, cache: &Cache) -> Result<(), PageError> {
        let id = self.open.table.id();
        while !self.is_at_entry() {
            let Some(block) = self.block_at(self.position) else { return Ok(()) };
            let fetched = scan.content_of((id, block), cache);
            let content = fetched.ok_or(PageError::Missing { bytes: 0 })?.clone();
            let entries =
                BlockCursor::from(content, &self.from).map_err(|_| PageError::Malformed(id, block))?;
            self.entries = Some(entries);
        }
        Ok(())
    }

    pub fn table(&self) -> TableId {
        self.open.table.id()
    }

    /// Decodes an entry of the current block.
    pub fn decode(&self, entry: Bytes) -> Result<Stored, PageError> {
        let malformed =
            |_| PageError::Malformed(self.table(), self.block_at(self.position).unwrap_or_default());
        self.open.table.decode_entry(entry).map_err(malformed)
    }

    /// The number of remaining blocks, including the current one.
    pub fn left(&self) -> usize {
        self.end.saturating_sub(self.position)
    }

    /// The blocks that the next two pages may need. Includes the previous block, because the index cannot
    /// show that a page ended with a block's last key.
    pub fn next_blocks(&self) -> impl Iterator<Item = (TableId, u32)> {
        (self.position.saturating_sub(1)..self.end)
            .take(1 + 2 * RANGE_BLOCKS_MAX)
            .filter_map(|position| Some((self.open.table.id(), self.open.table.block_at(position)?)))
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
            let position = self.position.saturating_add(ahead);
            Some(Missing::entries(id, position, self.block_at(position)?))
        };
        ahead.map_while(block).filter(move |block| scan.content_of(block.place(), cache).is_none())
    }
}

impl Source<'_> {
    /// The current key and state, with the LSN for a memtable entry.
    pub fn peek(&mut self) -> Option<(&[u8], StateRef<'_>, Option<Lsn>)> {
        match self {
            Source::Memory(range) => range.peek().map(|(key, stored)| {
                (key.as_bytes().as_ref(), StateRef::whole(&stored.state), Some(stored.lsn))
            }),
            Source::Table(cursor) => cursor.entries.as_ref()?.entry().map(|(key, state)| (key, state, None)),
        }
    }

    /// Moves to the next entry.
    pub fn advance(&mut self, scan: &Scan, cache: &Cache) -> Result<(), PageError> {
        match self {
            Source::Memory(range) => {
                range.next();
            }
            Source::Table(cursor) => {
                let id = cursor.open.table.id();
                let block = cursor.open.table.block_at(cursor.position).unwrap_or_default();
                if let Some(entries) = &mut cursor.entries {
                    entries.advance().map_err(|_| PageError::Malformed(id, block))?;
                }
                cursor.load(scan, cache)?;
            }
        }
        Ok(())
    }
}

/// The SSTable cursors among the sources.
pub(super) fn table_cursors<'a, 'b>(sources: &'b [Source<'a>]) -> impl Iterator<Item = &'b TableCursor<'a>> {
    sources.iter().filter_map(|source| match source {
        Source::Memory(_) => None,
        Source::Table(cursor) => Some(cursor),
    })
}
