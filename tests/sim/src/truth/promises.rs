//! What a level promised of a key at some step of the ring: by the row as it was, and by the row to come while a copy moved.

use super::{Fate, Truth};
use anser_model::level::Site;
use anser_model::ring::Record;
use anser_model::{Level, Need, NodeId, RingVersion};

/// On how many replicas a write rests for certain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Promise {
    /// Of the row as it is.
    pub needed: usize,
    /// The row to come, if a copy moves, and the same of that.
    pub to_come: Option<(Vec<NodeId>, usize)>,
}

/// How many replicas a level needs of a row at least, wherever it is asked from.
pub(crate) fn least(level: Level, row: &[Site]) -> Option<usize> {
    let needs = row.iter().filter_map(|site| level.need(row, &site.dc).ok());
    needs.map(|need| Need::total(&need)).min()
}

/// Whether a row has these nodes, in whatever order.
fn is_of(row: &[Site], nodes: &[NodeId]) -> bool {
    row.len() == nodes.len() && row.iter().all(|site| nodes.contains(&site.node))
}

impl Truth {
    /// A key's row at a step, and behind it the row to come, if a copy moved.
    pub fn rows_at(&self, slot: usize, step: RingVersion) -> Vec<Vec<Site>> {
        let known = &self.slots[slot];
        let record: &Record = self.rings.at(step).unwrap_or(&self.record);
        let keyspace = record.keyspace_by_id(known.keyspace);
        keyspace
            .map_or_else(Vec::new, |keyspace| record.rows(&keyspace.replicas, known.partition()).collect())
    }

    /// What a put promises that met a level at a step, where so many stood in for replicas, and `held` replicas hold it.
    pub fn promise(
        &self,
        slot: usize,
        level: Level,
        step: RingVersion,
        fallbacks: usize,
        held: usize,
    ) -> Promise {
        let rows = self.rows_at(slot, step);
        let known = &self.slots[slot];
        let needed = |row: &Vec<Site>| least(level, row).unwrap_or(0).saturating_sub(fallbacks);
        let nodes = |row: &[Site]| -> Vec<NodeId> { row.iter().map(|site| site.node).collect() };
        if known.moved <= step {
            let to_come = rows.get(1).map(|row| (nodes(row), needed(row)));
            return Promise { needed: rows.first().map_or(0, needed), to_come };
        }
        let last = rows.last();
        let came = last.filter(|row| known.moved_before <= step && is_of(row, &nodes(&known.sites)));
        let needed = match (came, last) {
            (Some(row), _) => needed(row),
            (None, Some(row)) if 2 * needed(row) > row.len() => known.nodes.len() / 2 + 1,
            // A copy may have been alone with it whose place another has taken since.
            (None, _) => held.min(last.map_or(0, needed)),
        };
        Promise { needed, to_come: None }
    }

    /// On how many replicas of a row that has just changed a write rests for certain, if a majority had it; else none, since another may have
    /// taken the place of the only copy.
    pub fn outlasts(&self, write: usize) -> usize {
        let written = &self.writes[write];
        let slot = &self.slots[written.slot];
        let Fate::Acked { needed, .. } = written.fate else { return 0 };
        let (needed, replicas) = match &written.to_come {
            Some((row, in_row)) if is_of(&slot.sites, row) => (*in_row, row.len()),
            _ => (needed, slot.before),
        };
        if 2 * needed > replicas { needed } else { 0 }
    }
}
