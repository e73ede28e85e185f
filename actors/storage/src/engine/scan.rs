//! Paged, ordered scans of a partition, with read-ahead.
//!
//! Invariant: each page is a snapshot of the moment at which it is returned, because blocks are immutable and
//! everything else is read in a single step. Different pages are different snapshots.
//!
//! Once a page's blocks have arrived, the scan requests those of the next page, so the disk works while the
//! page is merged and sent. Between pages a scan keeps only its position and those blocks. Neither is
//! essential: a new scan that starts after the last key returns the same page.
//!
//! Value tables are not read ahead. A page fetches all its values at once, when its keys are known.
//!
//! A foreground scan reads one page, as a get reads one key: with as few blocks as possible, through the
//! cache.

mod merge;
mod source;

use super::Engine;
use super::block_range::{BlockId, BlockRange, FetchedBlocks, MissingBlock, RANGE_BLOCKS_MAX, ranges};
use crate::cache::BlockCache;
use crate::store_key::StoreKey;
use crate::table::Stored;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{
    Damage, DamagedPart, DamagedTable, FETCH_BYTES_MAX, Lsn, MemtableKey, MemtableMap, TableId,
};
use anser_model::PartitionId;
use anser_model::ring::KeyPosition;
use bytes::Bytes;
use core::ops::Range;
use merge::fill_page;
use source::{MemtableCursor, MergeCursor, PageError, TableCursor, table_cursors};

/// Blocks requested beyond an SSTable's estimated share of a page, since a page starts and ends mid-block.
const SPARE_BLOCKS: usize = 2;
/// Read-ahead stops while the scan holds this many pages' worth of blocks, as it may with large states.
const HELD_PAGES_MAX: usize = 3;
/// A foreground scan expects at most this many entries in a block.
const BLOCK_ENTRIES_EXPECTED: usize = 32;
/// Most entries for which a page reserves or prefetches memory.
const EXPECTED_ENTRIES_MAX: usize = 64;
/// Bound on how often the minimum request size doubles within one page.
const DOUBLINGS_MAX: u32 = 6;

/// Decides from a key and its head whether a page needs the complete state.
pub type NeedsValues<'a> = dyn Fn(&StoreKey, &Stored) -> bool + 'a;

/// The state of a scan through one partition.
#[derive(Debug, Default)]
pub struct Scan {
    /// Inclusive lower bound of the remaining keys.
    from: Bytes,
    /// Exclusive upper bound; `None` if the scan runs to the end of the last possible partition.
    pub(super) to: Option<Bytes>,
    entries_max: usize,
    bytes_max: usize,
    /// Whether keys with the same hash position stay on one page.
    has_whole_positions: bool,
    is_reverse: bool,
    is_foreground: bool,
    has_hidden_entries: bool,
    has_lsns: bool,
    /// Entries up to this LSN are omitted.
    changed_after: Option<Lsn>,
    /// The SSTables of which a read has failed during this scan.
    failed: BTreeSet<TableId>,
    pub(super) fetched: FetchedBlocks,
    /// Blocks in flight.
    in_flight: BTreeSet<(TableId, u32)>,
    /// The blocks in flight that the current page is expected to need.
    pub(super) needs: BTreeSet<(TableId, u32)>,
    /// The keys of the values that the current page has requested, by table and block.
    value_keys: BTreeMap<(TableId, u32), Bytes>,
    /// The number of fetch rounds for the current page.
    rounds: u32,
    /// Whether the blocks of the next page were requested.
    has_read_ahead: bool,
}

/// Consecutive entries of a partition, in the scan's order. By default, they are complete encoded states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntryPage<S = Bytes> {
    /// Keys with their states. The keys share one allocation.
    pub entries: Vec<(StoreKey, S)>,
    /// The page is durable once the log is synced up to this LSN; `None` if it is known to be durable.
    pub lsn: Option<Lsn>,
    /// Whether more keys follow.
    pub more: bool,
    /// The LSN of each entry. Empty unless the scan is [`Scan::with_lsns`].
    pub lsns: Vec<Lsn>,
    /// The last key that the page has or omits. `None` unless the scan is [`Scan::with_lsns`].
    pub last_examined: Option<StoreKey>,
}

/// The result of [`Engine::scan`].
#[derive(Debug)]
pub enum ScanStep<S = Bytes> {
    /// The next page. The scan has advanced past it.
    Page(EntryPage<S>),
    /// Fetch these ranges and pass each to [`Scan::hold`]. Call [`Engine::scan`] again once
    /// [`Scan::is_ready`], which may be immediately.
    Fetch(Vec<BlockRange>),
    /// A block is malformed, so the replica is corrupt.
    Corrupt(Damage),
}

impl Scan {
    /// Starts a scan of a partition, after the given key if any. A page ends on reaching `entries_max` or
    /// `bytes_max`, but contains at least one entry if any remain.
    pub fn new(
        partition: PartitionId,
        after: Option<&StoreKey>,
        entries_max: usize,
        bytes_max: usize,
    ) -> Scan {
        let prefix = |partition: u16| Bytes::copy_from_slice(&partition.to_be_bytes());
        let from = after.map_or_else(|| prefix(partition.0), StoreKey::behind);
        Scan::between(from, partition.0.checked_add(1).map(prefix), entries_max, bytes_max)
    }

    /// Like [`Scan::new`], for the encoded keys in `from..to`, which must lie within one partition.
    pub fn between(from: Bytes, to: Option<Bytes>, entries_max: usize, bytes_max: usize) -> Scan {
        Scan { from, to, entries_max: entries_max.max(1), bytes_max, ..Scan::default() }
    }

    /// Keeps keys with the same hash position on one page, even beyond the page's limits. Each page then
    /// starts at the position after the previous one. The scan's range must lie within one keyspace.
    #[must_use]
    pub fn with_whole_positions(self) -> Scan {
        Scan { has_whole_positions: true, ..self }
    }

    /// Returns the keys in descending order. Both bounds must lie within one hash position.
    #[must_use]
    pub fn reversed(self) -> Scan {
        Scan { is_reverse: true, ..self }
    }

    /// Reads nothing ahead, and offers the fetched blocks to the cache.
    #[must_use]
    pub fn in_foreground(self) -> Scan {
        Scan { is_foreground: true, ..self }
    }

    /// Also returns the entries that open holes hide, so a key may appear several times.
    ///
    /// Bad blocks are read once more, until one of their SSTable fails. An operator may have restored their
    /// volume meanwhile.
    #[must_use]
    pub fn with_hidden_entries(self) -> Scan {
        Scan { has_hidden_entries: true, ..self }
    }

    /// Also returns the LSNs, and omits the entries up to `changed_after`, which must not be below the
    /// keyspace's horizon. Cannot be combined with [`Scan::with_hidden_entries`].
    ///
    /// The work for a page is bounded, so a page may be empty although more keys follow. The next one starts
    /// after [`EntryPage::last_examined`].
    #[must_use]
    pub fn with_lsns(self, changed_after: Option<Lsn>) -> Scan {
        Scan { has_lsns: true, changed_after, ..self }
    }

    /// The damage of an SSTable, if the scan avoids it.
    fn avoided<'a>(&self, engine: &'a Engine, sstable: TableId) -> Option<&'a DamagedTable> {
        let retries = self.has_hidden_entries && !self.failed.contains(&sstable);
        if retries { None } else { engine.damage_of(sstable) }
    }

    /// Whether this new scan starts where an `earlier` one stopped.
    pub fn continues(&self, earlier: &Scan) -> bool {
        self.from == earlier.from && self.to == earlier.to && self.is_reverse == earlier.is_reverse
    }

    /// Takes over the blocks that an `earlier` scan holds or has requested.
    #[must_use]
    pub fn with_blocks_of(self, earlier: Scan) -> Scan {
        Scan { fetched: earlier.fetched, in_flight: earlier.in_flight, ..self }
    }

    /// Stores the blocks fetched for a range: all of them, a prefix, or none if the SSTable no longer exists.
    pub fn hold(&mut self, range: &BlockRange, contents: Vec<Bytes>) {
        for place in range.block_ids() {
            self.in_flight.remove(&place);
            self.needs.remove(&place);
        }
        if contents.is_empty() {
            self.failed.insert(range.first().sstable);
        }
        self.fetched.hold(range, contents);
    }

    /// The damage, should the first block of a range turn out to be bad. `None` for a value that the scan no
    /// longer needs.
    pub fn damage_in(&self, range: &BlockRange) -> Option<Damage> {
        let BlockId { sstable, table, number: block, .. } = range.first();
        let part = match table == sstable {
            true => DamagedPart::Block(block),
            false => DamagedPart::Value { table, block, key: self.value_keys.get(&(table, block))?.clone() },
        };
        Some(Damage { sstable, part })
    }

    /// The inclusive lower and the exclusive upper bound of the keys that earlier pages have not covered.
    pub fn remaining(&self) -> (&Bytes, Option<&Bytes>) {
        (&self.from, self.to.as_ref())
    }

    /// The size of the blocks that the scan holds.
    pub fn held_bytes(&self) -> usize {
        self.fetched.bytes()
    }

    /// Whether no block that the current page needs is still in flight.
    pub fn is_ready(&self) -> bool {
        self.needs.is_empty()
    }

    fn is_past(&self, key: &[u8]) -> bool {
        if self.is_reverse {
            key < self.from.as_ref()
        } else {
            self.to.as_ref().is_some_and(|to| key >= to.as_ref())
        }
    }

    /// The bound at which the next page starts.
    fn start(&self) -> &Bytes {
        if self.is_reverse { self.to.as_ref().unwrap_or(&self.from) } else { &self.from }
    }

    /// A block that is held or cached.
    fn content_of<'a>(&'a self, place: (TableId, u32), cache: &'a BlockCache) -> Option<&'a Bytes> {
        let (table, block) = place;
        self.fetched.get(table, block).or_else(|| cache.peek(table, block))
    }

    /// Like [`Scan::request`], for blocks that the current page waits for.
    fn require(&mut self, missing: Vec<MissingBlock>) -> Vec<BlockRange> {
        self.needs.extend(missing.iter().map(MissingBlock::place));
        self.request(missing)
    }

    /// The ranges to request for the wanted blocks, excluding blocks in flight.
    fn request(&mut self, wanted: Vec<MissingBlock>) -> Vec<BlockRange> {
        let mut ranges = ranges(wanted.into_iter().filter(|block| self.in_flight.insert(block.place())));
        match (ranges.pop(), ranges.is_empty()) {
            (Some(only), true) => only.halves().collect(),
            (last, _) => ranges.into_iter().chain(last).collect(),
        }
    }

    /// Whether the held blocks leave memory for another page.
    fn may_read_ahead(&self) -> bool {
        !self.is_foreground
            && self.fetched.bytes() < self.bytes_max.min(FETCH_BYTES_MAX).saturating_mul(HELD_PAGES_MAX)
    }

    /// Advances past a page, keeping only the blocks that the next page may need.
    fn advance_past(&mut self, last: &StoreKey, useful: &BTreeSet<(TableId, u32)>) {
        let next = if self.has_whole_positions { last.position().0.checked_add(1) } else { None };
        match next.zip(last.parts()) {
            _ if self.is_reverse => self.to = Some(last.as_bytes().clone()),
            Some((next, (partition, keyspace, _))) => {
                self.from = StoreKey::before(partition, keyspace, KeyPosition(next))
            }
            None => self.from = last.behind(),
        }
        self.rounds = 0;
        self.value_keys.clear();
        self.has_read_ahead = false;
        self.fetched.retain(useful);
    }
}

impl Engine {
    /// Returns the next page in the current state, or lists the blocks to fetch first.
    pub fn scan(&mut self, scan: &mut Scan) -> ScanStep {
        let complete = |(key, stored)| match stored {
            Stored::State(state) => (key, state),
            Stored::Head(_) => unreachable!("the page has a head whose values are needed"),
        };
        match self.scan_heads(scan, &|_, _| true) {
            ScanStep::Page(EntryPage { entries, lsn, more, lsns, last_examined }) => {
                let entries = entries.into_iter().map(complete).collect();
                ScanStep::Page(EntryPage { entries, lsn, more, lsns, last_examined })
            }
            ScanStep::Fetch(ranges) => ScanStep::Fetch(ranges),
            ScanStep::Corrupt(damage) => ScanStep::Corrupt(damage),
        }
    }

    /// Like [`Engine::scan`], but returns a head instead of reading its state, unless `needs_values`.
    pub fn scan_heads(&mut self, scan: &mut Scan, needs_values: &NeedsValues<'_>) -> ScanStep<Stored> {
        if !scan.is_ready() {
            return ScanStep::Fetch(Vec::new());
        }
        let mut sources = self.sources(scan);
        if scan.rounds == 0 && !scan.is_foreground {
            let ranges = self.needed(&sources, 0, scan);
            if !ranges.is_empty() || !scan.is_ready() {
                return ScanStep::Fetch(ranges);
            }
        }
        if !core::mem::replace(&mut scan.has_read_ahead, true) && scan.may_read_ahead() {
            let ranges = self.ahead(&sources, scan);
            if !ranges.is_empty() {
                return ScanStep::Fetch(ranges);
            }
        }
        match fill_page(&mut sources, scan, self, needs_values) {
            Ok(page) => {
                let mut useful = BTreeSet::new();
                if scan.is_foreground {
                    let current = |cursor: &TableCursor<'_>| Some((cursor.table(), cursor.block()?));
                    let used: Vec<(TableId, u32)> = table_cursors(&sources).filter_map(current).collect();
                    // A hit protects a block from eviction.
                    used.into_iter().for_each(|(table, block)| drop(self.cache.get(table, block)));
                    scan.fetched.cache(&mut self.cache);
                } else if page.more {
                    useful.extend(table_cursors(&sources).flat_map(TableCursor::next_blocks));
                }
                if page.more
                    && let Some(last) =
                        page.last_examined.as_ref().or(page.entries.last().map(|(key, _)| key))
                {
                    scan.advance_past(last, &useful);
                }
                ScanStep::Page(page)
            }
            Err(PageError::Missing { bytes }) => ScanStep::Fetch(self.needed(&sources, bytes, scan)),
            Err(PageError::MissingValues(missing)) => {
                scan.value_keys.extend(missing.iter().map(|(block, key)| (block.place(), key.clone())));
                ScanStep::Fetch(scan.require(missing.into_iter().map(|(block, _)| block).collect()))
            }
            Err(PageError::Malformed(damage)) => {
                // The block may be a known one, which the next attempt avoids.
                let may_be_known = scan.has_hidden_entries && scan.failed.insert(damage.sstable);
                if may_be_known { ScanStep::Fetch(Vec::new()) } else { ScanStep::Corrupt(damage) }
            }
        }
    }

    /// The memtables and SSTables of a scan, newest first.
    fn sources(&self, scan: &Scan) -> Vec<MergeCursor<'_>> {
        let start = MemtableKey::from(scan.start().clone());
        let iterate = if scan.is_reverse { MemtableMap::descend } else { MemtableMap::range };
        let mut sources: Vec<MergeCursor<'_>> = Vec::new();
        if scan.is_foreground {
            let ahead =
                iterate(self.active.entries(), &start).take(scan.entries_max.min(EXPECTED_ENTRIES_MAX));
            let mut entries = Vec::with_capacity(EXPECTED_ENTRIES_MAX);
            entries.extend(ahead.take_while(|(key, _)| key.prefix() == start.prefix()));
            MemtableMap::prefetch_entries(&entries);
        }
        let range = iterate(self.active.entries(), &start);
        sources.push(MergeCursor::Memory(MemtableCursor { range, dropped: &[] }.peekable()));
        for flushing in self.flushing.iter().rev() {
            let range = iterate(&flushing.frozen.entries, &start);
            sources
                .push(MergeCursor::Memory(MemtableCursor { range, dropped: &flushing.dropped }.peekable()));
        }
        for open in self.tables.of(&scan.from) {
            sources.extend(
                TableCursor::new(open, scan.avoided(self, open.table.id()), scan).map(MergeCursor::Table),
            );
        }
        sources
    }

    /// The ranges needed to complete a page that has `bytes` so far. Each SSTable contributes its share of
    /// the remainder, with a minimum that doubles in each round.
    fn needed(&self, sources: &[MergeCursor<'_>], bytes: usize, scan: &mut Scan) -> Vec<BlockRange> {
        let first = if scan.is_foreground { 1 } else { SPARE_BLOCKS };
        let least = first << scan.rounds.min(DOUBLINGS_MAX);
        scan.rounds += 1;
        let share = shares(sources, bytes, scan);
        let next = |cursor: &TableCursor<'_>| 0..share(cursor).max(least).min(RANGE_BLOCKS_MAX);
        let missing = self.missing(sources, scan, next);
        scan.require(missing)
    }

    /// The ranges to read ahead: as many blocks again, after those of the current page.
    fn ahead(&self, sources: &[MergeCursor<'_>], scan: &mut Scan) -> Vec<BlockRange> {
        let share = shares(sources, 0, scan);
        let missing = self.missing(sources, scan, |cursor| share(cursor)..2 * share(cursor));
        scan.request(missing)
    }

    /// The blocks that are neither held nor cached, within a range relative to the scan's position in each
    /// SSTable.
    fn missing(
        &self,
        sources: &[MergeCursor<'_>],
        scan: &Scan,
        blocks: impl Fn(&TableCursor<'_>) -> Range<usize>,
    ) -> Vec<MissingBlock> {
        table_cursors(sources).flat_map(|cursor| cursor.missing(blocks(cursor), scan, &self.cache)).collect()
    }
}

/// Estimates how many blocks each SSTable contributes to the rest of a page that has `bytes` so far, in
/// proportion to its remaining blocks.
fn shares(
    sources: &[MergeCursor<'_>],
    bytes: usize,
    scan: &Scan,
) -> impl Fn(&TableCursor<'_>) -> usize + use<> {
    let left = table_cursors(sources).map(TableCursor::left).sum::<usize>().max(1);
    let usual_bytes = table_cursors(sources).map(TableCursor::bytes_left).sum::<usize>() / left;
    let block_bytes = scan.fetched.average().unwrap_or_default().max(usual_bytes).max(1);
    let wanted = scan.bytes_max.saturating_sub(bytes).min(FETCH_BYTES_MAX).div_ceil(block_bytes);
    let wanted =
        if scan.is_foreground { wanted.min(scan.entries_max / BLOCK_ENTRIES_EXPECTED) } else { wanted };
    let spare = if scan.is_foreground { 0 } else { SPARE_BLOCKS };
    move |cursor| ((wanted * cursor.left()).div_ceil(left) + spare).min(RANGE_BLOCKS_MAX)
}
