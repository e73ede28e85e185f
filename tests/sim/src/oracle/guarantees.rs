//! Computes what an acknowledgement guarantees, from its consistency level and the key's current and pending
//! replica sets at that ring version.

use super::{Fate, Truth};
use anser_model::level::Site;
use anser_model::ring::Record;
use anser_model::{Level, Need, NodeId, RingVersion};

/// The number of replicas that are guaranteed to hold an acknowledged write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Promise {
    /// The number in the current replica set.
    pub needed: usize,
    /// During a move: the pending replica set, and the number in it.
    pub to_come: Option<(Vec<NodeId>, usize)>,
}

/// The fewest replicas of a set that satisfy a level, whichever data centre coordinates.
pub(crate) fn least(level: Level, row: &[Site]) -> Option<usize> {
    let needs = row.iter().filter_map(|site| level.need(row, &site.dc).ok());
    needs.map(|need| Need::total(&need)).min()
}

/// Whether a replica set consists of exactly these nodes, in any order.
fn is_of(row: &[Site], nodes: &[NodeId]) -> bool {
    row.len() == nodes.len() && row.iter().all(|site| nodes.contains(&site.node))
}

impl Truth {
    /// A key's replica set at a ring version, followed by the pending one during a move.
    pub fn rows_at(&self, slot: usize, step: RingVersion) -> Vec<Vec<Site>> {
        let known = &self.slots[slot];
        let record: &Record = self.rings.at(step).unwrap_or(&self.record);
        let keyspace = record.keyspace_by_id(known.keyspace);
        keyspace
            .map_or_else(Vec::new, |keyspace| record.rows(&keyspace.replicas, known.partition()).collect())
    }

    /// The guarantee of a put that met `level` at a ring version with the help of `fallbacks` fallback nodes,
    /// and that `held` current replicas hold.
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
            // Its only holder may have been replaced since.
            (None, _) => held.min(last.map_or(0, needed)),
        };
        Promise { needed, to_come: None }
    }

    /// How many replicas of a just-changed replica set are guaranteed to hold a write. Returns 0 unless a
    /// majority held it, since its only holder may have been replaced.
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
