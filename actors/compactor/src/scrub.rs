//! Scrub scheduling: rewrites every SSTable periodically, to find corruption in cold data while other
//! replicas are still intact.
//!
//! The oldest SSTable goes first, and the pause after it is proportional to its size, so one pass takes the
//! configured period. SSTable IDs only grow, so no state has to survive a restart. The first scrub comes soon
//! after startup, so a node that restarts often still makes progress.

use alloc::collections::BTreeMap;
use anser_machine::{TableId, TableSummary};
use anser_proto::Tick;

/// Delay from the first known SSTable to the first scrub.
const FIRST_DELAY_MS: u64 = 600_000;
/// Limits that delay to this fraction (one in n) of the scrub period.
const FIRST_DELAY_SHARE: u64 = 8;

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
}

impl Scrub {
    pub(crate) fn new(period_ms: Option<u64>) -> Scrub {
        Scrub { period_ms, due: None, attempted: BTreeMap::new() }
    }

    /// Time of the next scrub.
    pub(crate) fn due(&self) -> Option<Tick> {
        self.due
    }

    /// Schedules the first scrub. Called whenever a shard reports SSTables.
    pub(crate) fn begin(&mut self, now: Tick) {
        if let (Some(period_ms), None) = (self.period_ms, self.due) {
            self.due = Some(now.plus_ms(FIRST_DELAY_MS.min(period_ms / FIRST_DELAY_SHARE)));
        }
    }

    /// The next SSTable to scrub, if a scrub is due.
    pub(crate) fn choose<'a, P>(
        &self,
        now: Tick,
        tables: impl Iterator<Item = (P, &'a TableSummary)>,
    ) -> Option<(P, &'a TableSummary)> {
        let is_due = self.due.is_some_and(|due| due <= now);
        let turn = |id: TableId| match self.attempted.get(&id) {
            None => (id, false, id),
            Some(behind) => (*behind, true, id),
        };
        if is_due { tables.min_by_key(|(_, table)| turn(table.id)) } else { None }
    }

    /// Records that the scrub of `table` has started, and schedules the next by its share of `all` SSTables.
    pub(crate) fn on_started<'a>(
        &mut self,
        now: Tick,
        table: &TableSummary,
        all: impl Iterator<Item = &'a TableSummary> + Clone,
    ) {
        self.attempted.retain(|id, _| all.clone().any(|table| table.id == *id));
        let newest = all.clone().map(|table| table.id).max();
        self.attempted.insert(table.id, newest.unwrap_or(table.id));
        let bytes: u64 = all.map(|table| table.bytes).sum();
        let pause_ms = u128::from(self.period_ms.unwrap_or(u64::MAX)) * u128::from(table.bytes)
            / u128::from(bytes.max(1));
        self.due = Some(now.plus_ms(u64::try_from(pause_ms).unwrap_or(u64::MAX)));
    }
}
