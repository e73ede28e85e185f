//! Computes what an acknowledgement guarantees, from its consistency level and the key's current and pending
//! replica sets at that ring version.

use super::{Oracle, WriteOutcome};
use anser_model::level::ReplicaSite;
use anser_model::ring::Record;
use anser_model::{Level, NodeId, Requirement, RingVersion};

/// The number of replicas that are guaranteed to hold an acknowledged write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Guarantee {
    /// The number in the current replica set.
    pub needed: usize,
    /// During a move: the pending replica set, and the number in it.
    pub pending_set: Option<(Vec<NodeId>, usize)>,
}

/// The fewest replicas of a set that satisfy a level, whichever data centre coordinates.
pub(crate) fn min_required(level: Level, set: &[ReplicaSite]) -> Option<usize> {
    let needs = set.iter().filter_map(|site| level.need(set, &site.dc).ok());
    needs.map(|need| Requirement::total(&need)).min()
}

/// Whether a replica set consists of exactly these nodes, in any order.
fn is_of(set: &[ReplicaSite], nodes: &[NodeId]) -> bool {
    set.len() == nodes.len() && set.iter().all(|site| nodes.contains(&site.node))
}

impl Oracle {
    /// A key's replica set at a ring version, followed by the pending one during a move.
    pub fn replica_sets_at(&self, slot: usize, ring_version: RingVersion) -> Vec<Vec<ReplicaSite>> {
        let known = &self.slots[slot];
        let record: &Record = self.rings.at(ring_version).unwrap_or(&self.initial);
        let keyspace = record.keyspace_by_id(known.keyspace);
        keyspace.map_or_else(Vec::new, |keyspace| {
            record.replica_sets(&keyspace.replicas, known.partition()).collect()
        })
    }

    /// The guarantee of a put that met `level` at a ring version with the help of `fallbacks` fallback nodes,
    /// and that `held` current replicas hold.
    pub fn guarantee(
        &self,
        slot: usize,
        level: Level,
        ring_version: RingVersion,
        fallbacks: usize,
        held: usize,
    ) -> Guarantee {
        let sets = self.replica_sets_at(slot, ring_version);
        let known = &self.slots[slot];
        let needed = |set: &Vec<ReplicaSite>| min_required(level, set).unwrap_or(0).saturating_sub(fallbacks);
        let nodes = |set: &[ReplicaSite]| -> Vec<NodeId> { set.iter().map(|site| site.node).collect() };
        if known.moved <= ring_version {
            let pending_set = sets.get(1).map(|set| (nodes(set), needed(set)));
            return Guarantee { needed: sets.first().map_or(0, needed), pending_set };
        }
        let last = sets.last();
        let came = last.filter(|set| known.moved_before <= ring_version && is_of(set, &nodes(&known.sites)));
        let needed = match (came, last) {
            (Some(set), _) => needed(set),
            (None, Some(set)) if 2 * needed(set) > set.len() => known.nodes.len() / 2 + 1,
            // Its only holder may have been replaced since.
            (None, _) => held.min(last.map_or(0, needed)),
        };
        Guarantee { needed, pending_set: None }
    }

    /// How many replicas of a just-changed replica set are guaranteed to hold a write. Returns 0 unless a
    /// majority held it, since its only holder may have been replaced.
    pub fn holders_after_move(&self, write: usize) -> usize {
        let written = &self.writes[write];
        let slot = &self.slots[written.slot];
        let WriteOutcome::Acked { needed, .. } = written.outcome else { return 0 };
        let (needed, replicas) = match &written.pending_set {
            Some((set, in_set)) if is_of(&slot.sites, set) => (*in_set, set.len()),
            _ => (needed, slot.before),
        };
        if 2 * needed <= replicas {
            return 0;
        }
        // An added replica has the write, and a removed one may have had it. A majority always remains.
        let size = slot.nodes.len();
        (needed + size).saturating_sub(replicas).max(size / 2 + 1)
    }
}
