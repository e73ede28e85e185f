//! Scrub scheduling: has every table read periodically, to find corruption in cold data while other replicas
//! are still intact.
//!
//! A pass covers the SSTables and value tables that exist at its start, in the order of their IDs. The pause
//! after a table is proportional to its size, so one pass takes the configured period. The position is saved,
//! and the first scrub comes soon after startup, so a node that restarts often still completes its passes.
//!
//! A scrub only says whether a table is damaged. Such a *suspect* is then compacted, which tells its shard
//! the affected keys, or removes the damage if no key is affected. So is an SSTable with dropped data,
//! however little, or that data might never leave the disk.

use alloc::collections::{BTreeMap, BTreeSet};
use anser_machine::{CompactionInputs, DiskRequest, Fact, Now, Outbox, SlotName, TableId, TableSummary};
use anser_proto::Tick;
use anser_proto::risk::ScrubStatus;
use anser_storage::store::scrub::ScrubPosition;

/// Delay from the first known SSTable to the first scrub.
const FIRST_DELAY_MS: u64 = 600_000;
/// Limits that delay to this fraction (one in n) of the scrub period.
const FIRST_DELAY_SHARE: u64 = 8;
/// The shortest interval between two saves of the position.
const SAVE_INTERVAL_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// No shard has reported an SSTable yet, or scrubbing is off.
    #[default]
    Inactive,
    /// The saved position is being read.
    Loading,
    /// The next scrub starts when it is due.
    Waiting,
    /// This table is being scrubbed.
    Reading(TableId),
}

/// Decides which table to scrub next, and when.
#[derive(Debug, Default)]
pub(crate) struct Scrub {
    /// Duration of one pass over all tables; `None` disables scrubbing.
    period_ms: Option<u64>,
    stage: Stage,
    /// Time of the next scrub.
    due: Tick,
    /// `None` before the first pass.
    position: Option<ScrubPosition>,
    next_save: Tick,
    /// The suspects, each with the SSTables whose compaction has been attempted since. Without another
    /// replica that fails again and again, so it is repeated only in the next pass.
    suspects: BTreeMap<TableId, BTreeSet<TableId>>,
    /// The progress as of the last table that was intact; `None` until there are SSTables.
    status: Option<ScrubStatus>,
    published: Option<ScrubStatus>,
}

/// The size of each SSTable, and of each value table that they reference.
fn sizes_of<'a>(sstables: impl Iterator<Item = &'a TableSummary>) -> BTreeMap<TableId, u64> {
    let mut sizes = BTreeMap::new();
    for sstable in sstables {
        sizes.insert(sstable.id, sstable.bytes);
        sizes.extend(sstable.values.iter().map(|reference| (reference.table, reference.table_bytes)));
    }
    sizes
}

impl Scrub {
    pub(crate) fn new(period_ms: Option<u64>) -> Scrub {
        Scrub { period_ms, ..Scrub::default() }
    }

    /// Time of the next scrub, unless one is running.
    pub(crate) fn due(&self) -> Option<Tick> {
        (self.stage == Stage::Waiting).then_some(self.due)
    }

    /// Schedules the first scrub. Called whenever a shard reports SSTables.
    pub(crate) fn begin(&mut self, now: Now, out: &mut Outbox) {
        if let (Some(period_ms), Stage::Inactive) = (self.period_ms, self.stage) {
            self.stage = Stage::Loading;
            self.due = now.tick.plus_ms(FIRST_DELAY_MS.min(period_ms / FIRST_DELAY_SHARE));
            self.update_status(now, false);
            out.disk(DiskRequest::Load { slot: SlotName::Scrub });
        }
    }

    /// Continues from the saved position. Without a valid one, a new pass starts.
    pub(crate) fn on_loaded(&mut self, stored: Option<&[u8]>) {
        if self.stage == Stage::Loading {
            self.stage = Stage::Waiting;
            self.position = stored.and_then(ScrubPosition::decode);
        }
    }

    /// Starts the next scrub if it is due, and schedules the one after it by the table's share of all tables.
    pub(crate) fn start_if_due<'a>(
        &mut self,
        now: Tick,
        mut sstables: impl Iterator<Item = &'a TableSummary> + Clone,
        out: &mut Outbox,
    ) {
        let Some(period_ms) = self.period_ms else { return };
        if self.due().is_none_or(|due| now < due) {
            return;
        }
        let sizes = sizes_of(sstables.clone());
        self.suspects.retain(|table, _| sizes.contains_key(table));
        let next_in = |position: ScrubPosition| {
            let (table, bytes) = sizes.range(position.next..).next().filter(|(id, _)| **id < position.end)?;
            Some((position.end, *table, *bytes))
        };
        let new_pass = || {
            let (last, _) = sizes.last_key_value()?;
            next_in(ScrubPosition { next: TableId(0), end: TableId(last.0.saturating_add(1)) })
        };
        let Some((end, table, bytes)) = self.position.and_then(next_in).or_else(new_pass) else {
            self.stage = Stage::Inactive;
            return;
        };
        self.position = Some(ScrubPosition { next: TableId(table.0.saturating_add(1)), end });
        self.due = now.plus_ms(share_of(period_ms, bytes, sizes.values().sum()));
        if sstables.any(|sstable| sstable.id == table && (sstable.dropped > 0 || sstable.dropped_values > 0))
        {
            self.suspects.insert(table, BTreeSet::new());
        }
        self.stage = Stage::Reading(table);
        out.disk(DiskRequest::Scrub { table });
    }

    /// Records the result of a scrub. Damage leaves the status as it is, so that it can become overdue.
    pub(crate) fn on_finished(&mut self, now: Now, is_damaged: bool, out: &mut Outbox) {
        let Stage::Reading(table) = self.stage else { return };
        self.stage = Stage::Waiting;
        if is_damaged {
            self.suspects.insert(table, BTreeSet::new());
            // Nor is the position saved, so that a restart is likely to find the suspect again.
            return;
        }
        self.update_status(now, true);
        if let Some(position) = self.position
            && self.next_save <= now.tick
        {
            self.next_save = now.tick.plus_ms(SAVE_INTERVAL_MS);
            out.disk(DiskRequest::Save { slot: SlotName::Scrub, bytes: position.encode().into() });
        }
    }

    /// Starts the next compaction of one of `sstables` that is a suspect, or references one.
    pub(crate) fn start_compaction(&mut self, sstables: &[TableSummary]) -> Option<CompactionInputs> {
        self.suspects.iter_mut().find_map(|(suspect, attempted)| {
            let is_affected = |sstable: &&TableSummary| {
                sstable.id == *suspect || sstable.values.iter().any(|reference| reference.table == *suspect)
            };
            let table = sstables.iter().filter(is_affected).find(|sstable| attempted.insert(sstable.id))?.id;
            Some(match table == *suspect {
                true => CompactionInputs::Single(table),
                false => CompactionInputs::Relocation { table, value_tables: [*suspect].into() },
            })
        })
    }

    /// Publishes the status if it has changed. Without SSTables there is none, since no scrub is due.
    pub(crate) fn publish(&mut self, has_tables: bool, out: &mut Outbox) {
        let status = if has_tables { self.status } else { None };
        if self.published != status {
            self.published = status;
            out.publish(Fact::ScrubChanged(status));
        }
    }

    fn update_status(&mut self, now: Now, has_finished: bool) {
        let due_at_ms = now.wall_ms.saturating_add(self.due.since_us(now.tick) / 1000);
        self.status = Some(ScrubStatus { since_ms: now.wall_ms, has_finished, due_at_ms });
    }
}

/// `amount` times `part` divided by `whole`.
fn share_of(amount: u64, part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(amount) * u128::from(part) / u128::from(whole.max(1))).unwrap_or(u64::MAX)
}
