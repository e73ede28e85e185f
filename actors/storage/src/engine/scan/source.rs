//! The sources of a scan: cursors over memtables and SSTables that skip dropped trees and bad blocks.

use super::Scan;
use crate::cache::BlockCache;
use crate::engine::DropSet;
use crate::engine::block_range::{MissingBlock, RANGE_BLOCKS_MAX};
use crate::engine::dropping::is_dropped;
use crate::engine::tables::OpenTable;
use crate::table::Stored;
use crate::table::block::{BadBlock, BlockCursor, ReverseCursor, StateRef, bytes_max_for};
use alloc::vec::Vec;
use anser_machine::{
    Damage, DamagedPart, DamagedTable, Lsn, MemtableEntry, MemtableIter, MemtableKey, TableId,
};
use bytes::Bytes;
use core::iter::Peekable;
use core::ops::Range;

/// A cursor over a memtable or an SSTable.
pub(super) enum MergeCursor<'a> {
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
    pub open: &'a OpenTable,
    damaged: Option<&'a DamagedTable>,
    /// The key at which the cursor starts: its inclusive lower bound, or in reverse its exclusive upper one.
    start: Bytes,
    is_reverse: bool,
    /// The index positions of the remaining blocks in the scan's range, including the current one.
    positions: Range<usize>,
    entries: Option<Entries>,
}

/// A cursor over the current block.
enum Entries {
    Ascending(BlockCursor),
    Descending(ReverseCursor),
}

impl Entries {
    fn entry(&self) -> Option<(&[u8], StateRef<'_>)> {
        match self {
            Entries::Ascending(cursor) => cursor.entry(),
            Entries::Descending(cursor) => cursor.entry(),
        }
    }

    fn advance(&mut self) -> Result<(), BadBlock> {
        match self {
            Entries::Ascending(cursor) => cursor.advance(),
            Entries::Descending(cursor) => cursor.advance(),
        }
    }
}

/// The reason why a page could not be completed.
pub(super) enum PageError {
    /// A block is missing; the page had `bytes` so far.
    Missing { bytes: usize },
    /// Only these blocks of value tables are missing, each with its key.
    MissingValues(Vec<(MissingBlock, Bytes)>),
    /// A block is malformed.
    Malformed(Damage),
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
    /// A cursor over the scan's range; `None` if the SSTable has nothing for it, or has lost its index.
    pub fn new(
        open: &'a OpenTable,
        damaged: Option<&'a DamagedTable>,
        scan: &Scan,
    ) -> Option<TableCursor<'a>> {
        if damaged.is_some_and(|damaged| damaged.is_index_lost) {
            return None;
        }
        // Skipping an SSTable uncovers only entries with still lower LSNs, which the scan omits too.
        if let Some(after) = scan.changed_after
            && !open.table.lsns().may_exceed(after, &scan.from, scan.to.as_deref())
        {
            return None;
        }
        let position = open.table.position_from(&scan.from)?;
        let end = scan.to.as_ref().map_or(open.table.block_count(), |to| open.table.position_after(to));
        let is_reverse = scan.is_reverse;
        (position < end).then(|| TableCursor {
            open,
            damaged,
            start: scan.start().clone(),
            is_reverse,
            positions: position..end,
            entries: None,
        })
    }

    /// The index positions of the blocks in `ahead`, which counts from the current block in the scan's
    /// direction.
    fn positions_of(&self, ahead: Range<usize>) -> Range<usize> {
        let Range { start, end } = self.positions;
        let near = ahead.start.min(self.left());
        let far = ahead.end.min(self.left());
        if self.is_reverse { end - far..end - near } else { start + near..start + far }
    }

    /// The size of the remaining blocks if they are filled as usual. A block ends before the first entry that
    /// does not fit.
    pub fn bytes_left(&self) -> usize {
        self.left() * (bytes_max_for(self.open.table.indexes()) / 4 * 3)
    }

    /// The number of the current block; `None` at the end.
    pub fn block(&self) -> Option<u32> {
        self.open.table.block_at(self.positions_of(0..1).next()?)
    }

    /// Whether the cursor is at a visible entry. If not, moves past the finished block or dropped tree.
    fn is_at_entry(&mut self) -> bool {
        let Some(entries) = &self.entries else { return false };
        match entries.entry().map(|(key, _)| self.open.hidden.end_of(key)) {
            None => self.positions = self.positions_of(1..usize::MAX),
            Some(None) => return true,
            // A reverse scan lies within one tree, so no visible key follows.
            Some(Some(_)) if self.is_reverse => self.positions.end = self.positions.start,
            Some(Some(end)) => {
                self.positions.start = self.open.table.position_from(&end).unwrap_or(self.positions.end);
                self.start = end.into();
            }
        }
        self.entries = None;
        false
    }

    /// Loads blocks until the cursor is at a visible entry or at its end.
    pub fn load(&mut self, scan: &Scan, cache: &BlockCache) -> Result<(), PageError> {
        let id = self.open.table.id();
        while !self.is_at_entry() {
            let Some(block) = self.block() else { return Ok(()) };
            if self.is_bad((id, block)) {
                self.positions = self.positions_of(1..usize::MAX);
                continue;
            }
            let fetched = scan.content_of((id, block), cache);
            let content = fetched.ok_or(PageError::Missing { bytes: 0 })?.clone();
            let entries = match self.is_reverse {
                false => BlockCursor::from(content, &self.start).map(Entries::Ascending),
                true => ReverseCursor::below(content, &self.start).map(Entries::Descending),
            };
            self.entries = Some(entries.map_err(|_| self.malformed())?);
        }
        Ok(())
    }

    fn is_bad(&self, block: (TableId, u32)) -> bool {
        self.damaged.is_some_and(|damaged| damaged.blocks.contains(&block))
    }

    fn malformed(&self) -> PageError {
        let part = DamagedPart::Block(self.block().unwrap_or_default());
        PageError::Malformed(Damage { sstable: self.table(), part })
    }

    pub fn table(&self) -> TableId {
        self.open.table.id()
    }

    /// Decodes an entry of the current block.
    pub fn decode(&self, entry: Bytes) -> Result<(Stored, Lsn), PageError> {
        self.open.table.decode_with_lsn(entry).map_err(|_| self.malformed())
    }

    /// The number of remaining blocks, including the current one.
    pub fn left(&self) -> usize {
        self.positions.len()
    }

    /// The blocks that the next two pages may need. Includes the previous block, because the index cannot
    /// show that a page ended with a block's last key.
    pub fn next_blocks(&self) -> impl Iterator<Item = (TableId, u32)> {
        let Range { start, end } = self.positions_of(0..2 * RANGE_BLOCKS_MAX);
        let positions = if self.is_reverse { start..end + 1 } else { start.saturating_sub(1)..end };
        positions.filter_map(|position| Some((self.open.table.id(), self.open.table.block_at(position)?)))
    }

    /// The blocks in `ahead`, relative to the cursor, that are neither held nor cached.
    pub fn missing(
        &self,
        ahead: Range<usize>,
        scan: &Scan,
        cache: &BlockCache,
    ) -> impl Iterator<Item = MissingBlock> {
        let table = &self.open.table;
        let block = move |position| Some(MissingBlock::entries(table, position, table.block_at(position)?));
        self.positions_of(ahead).map_while(block).filter(move |block| {
            scan.content_of(block.place(), cache).is_none() && !self.is_bad(block.place())
        })
    }
}

impl<'a> MergeCursor<'a> {
    /// The cursor, if it is over an SSTable.
    pub fn table_cursor(&self) -> Option<&TableCursor<'a>> {
        match self {
            MergeCursor::Memory(_) => None,
            MergeCursor::Table(cursor) => Some(cursor),
        }
    }

    /// The current key and state, with the LSN for a memtable entry.
    pub fn peek(&mut self) -> Option<(&[u8], StateRef<'_>, Option<Lsn>)> {
        match self {
            MergeCursor::Memory(range) => range.peek().map(|(key, stored)| {
                (key.as_bytes().as_ref(), StateRef::whole(&stored.state), Some(stored.lsn))
            }),
            MergeCursor::Table(cursor) => {
                cursor.entries.as_ref()?.entry().map(|(key, state)| (key, state, None))
            }
        }
    }

    /// Moves to the next entry.
    pub fn advance(&mut self, scan: &Scan, cache: &BlockCache) -> Result<(), PageError> {
        match self {
            MergeCursor::Memory(range) => {
                range.next();
            }
            MergeCursor::Table(cursor) => {
                if let Some(entries) = &mut cursor.entries {
                    entries.advance().map_err(|_| cursor.malformed())?;
                }
                cursor.load(scan, cache)?;
            }
        }
        Ok(())
    }
}

/// The SSTable cursors among the sources.
pub(super) fn table_cursors<'a, 'b>(
    sources: &'b [MergeCursor<'a>],
) -> impl Iterator<Item = &'b TableCursor<'a>> {
    sources.iter().filter_map(MergeCursor::table_cursor)
}
