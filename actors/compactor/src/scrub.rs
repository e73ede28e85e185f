//! Scrub scheduling: rewrites every SSTable periodically, to find corruption in cold data while other
//! replicas are still intact.
//!
//! The oldest SSTable goes first, and the pause after it is proportional to its size, so one pass takes the
//! configured period. SSTable IDs only grow, so no state has to survive a restart. The first scrub comes soon
//! after startup, so a node that restarts often still makes progress.
//!
//! An SSTable counts as being as old as its oldest value table, since compaction does not read those. Its
//! scrub relocates its oldest values, so an SSTable with many values takes several turns.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{CompactionInputs, Fact, Now, Outbox, TableId, TableSummary};
use anser_proto::Tick;
use anser_proto::risk::ScrubStatus;

/// Delay from the first known SSTable to the first scrub.
const FIRST_DELAY_MS: u64 = 600_000;
/// Limits that delay to this fraction (one in n) of the scrub period.
const FIRST_DELAY_SHARE: u64 = 8;
/// One scrub relocates about this many bytes of values, or the size of its SSTable if that is more.
const RELOCATED_BYTES: u64 = 16 << 20;

/// Decides which SSTable to scrub next, and when.
#[derive(Debug, Default)]
pub(crate) struct Scrub {
    /// Duration of one pass over all SSTables; `None` disables scrubbing.
    period_ms: Option<u64>,
    /// Time of the next scrub; `None` until there are SSTables.
    due: Option<Tick>,
    /// For each SSTable whose scrub was started, the newest SSTable at that time. If the rewrite fails, the
    /// SSTable queues behind that one.
    attempted: BTreeMap<TableId, TableId>,
    /// The progress as of the last scrub that succeeded; `None` until there are SSTables.
    status: Option<ScrubStatus>,
    published: Option<ScrubStatus>,
}

impl Scrub {
    pub(crate) fn new(period_ms: Option<u64>) -> Scrub {
        Scrub { period_ms, ..Scrub::default() }
    }

    /// Time of the next scrub.
    pub(crate) fn due(&self) -> Option<Tick> {
        self.due
    }

    /// Schedules the first scrub. Called whenever a shard reports SSTables.
    pub(crate) fn begin(&mut self, now: Now) {
        if let (Some(period_ms), None) = (self.period_ms, self.due) {
            self.due = Some(now.tick.plus_ms(FIRST_DELAY_MS.min(period_ms / FIRST_DELAY_SHARE)));
            self.update_status(now, false);
        }
    }

    /// Records a scrub that succeeded. A failed one leaves the status as it is, so that it becomes overdue.
    pub(crate) fn on_finished(&mut self, now: Now) {
        self.update_status(now, true);
    }

    /// Publishes the status if it has changed. Without SSTables there is none, since no scrub is due.
    pub(crate) fn publish(&mut self, has_tables: bool, out: &mut Outbox) {
        let status = self.status.filter(|_| has_tables);
        if self.published != status {
            self.published = status;
            out.publish(Fact::ScrubChanged(status));
        }
    }

    fn update_status(&mut self, now: Now, has_finished: bool) {
        self.status = self.due.map(|due| {
            let due_at_ms = now.wall_ms.saturating_add(due.since_us(now.tick) / 1000);
            ScrubStatus { since_ms: now.wall_ms, has_finished, due_at_ms }
        });
    }

    /// The next SSTable to scrub, if a scrub is due.
    pub(crate) fn choose<'a, P>(
        &self,
        now: Tick,
        tables: impl Iterator<Item = (P, &'a TableSummary)>,
    ) -> Option<(P, &'a TableSummary)> {
        let is_due = self.due.is_some_and(|due| due <= now);
        let turn = |table: &TableSummary| match self.attempted.get(&table.id) {
            None => {
                (table.values.first().map_or(table.id, |oldest| oldest.table.min(table.id)), false, table.id)
            }
            Some(behind) => (*behind, true, table.id),
        };
        if is_due { tables.min_by_key(|(_, table)| turn(table)) } else { None }
    }

    /// Returns the scrub of `table`, and schedules the next by its share of `all` SSTables and their values.
    pub(crate) fn start<'a>(
        &mut self,
        now: Tick,
        table: &TableSummary,
        all: impl Iterator<Item = &'a TableSummary> + Clone,
    ) -> CompactionInputs {
        self.attempted.retain(|id, _| all.clone().any(|table| table.id == *id));
        let newest = all.clone().map(|table| table.id).max();
        self.attempted.insert(table.id, newest.unwrap_or(table.id));
        let (inputs, scrubbed_bytes) = inputs_for(table);
        let bytes: u64 = all.map(|table| table.bytes + table.value_bytes()).sum();
        self.due = Some(now.plus_ms(share_of(self.period_ms.unwrap_or(u64::MAX), scrubbed_bytes, bytes)));
        inputs
    }
}

/// The next scrub of an SSTable, and the bytes by which it advances the pass.
fn inputs_for(table: &TableSummary) -> (CompactionInputs, u64) {
    if table.values.is_empty() {
        return (CompactionInputs::Single(table.id), table.bytes);
    }
    let mut value_tables = Vec::new();
    let mut bytes = 0;
    for reference in table.values.iter() {
        value_tables.push(reference.table);
        bytes += reference.bytes;
        if bytes >= RELOCATED_BYTES.max(table.bytes) {
            break;
        }
    }
    let head_bytes = share_of(table.bytes, bytes, table.value_bytes());
    (CompactionInputs::Relocation { table: table.id, value_tables }, bytes + head_bytes)
}

/// `amount` times `part` divided by `whole`.
fn share_of(amount: u64, part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(amount) * u128::from(part) / u128::from(whole.max(1))).unwrap_or(u64::MAX)
}
