//! Blocking read repair: a strict read waits until its result is durable on enough replicas.
//!
//! Invariant (I-9): no later strict read returns an older state. Sloppy reads do not await their repairs; the
//! next read or anti-entropy covers a lost one.

use super::answers::Merged;
use crate::quorum::failure::count_u32;
use crate::quorum::replication::Replication;
use alloc::vec::Vec;
use anser_model::{NodeId, Requirement};

/// A merged state that is being written back.
#[derive(Debug)]
pub(crate) struct ReadRepair {
    pub merged: Merged,
    pub replication: Replication,
    holders: Vec<NodeId>,
    /// The replicas on which the state must be durable.
    need: Requirement,
}

impl ReadRepair {
    /// `holders` are the replicas that already store the merged state.
    pub fn new(merged: Merged, holders: Vec<NodeId>, need: Requirement) -> ReadRepair {
        let replication = Replication::new(merged.state.encode(), merged.gc_generation);
        ReadRepair { merged, replication, holders, need }
    }

    pub fn is_durable(&self) -> bool {
        self.need.met_by(&self.holders)
    }

    /// The acknowledgements received and required, for an error message. The first is kept below the second,
    /// because during a move all may come from one replica set.
    pub fn progress(&self) -> (usize, u32) {
        let needed = self.need.total();
        (self.holders.len().min(needed.saturating_sub(1)), count_u32(needed))
    }

    /// Whether the repair can complete without the `silent` replicas.
    pub fn is_possible(&self, silent: &[NodeId]) -> bool {
        let silent = silent.iter().copied().chain(self.replication.given_up());
        let unreachable: Vec<NodeId> = silent.filter(|node| !self.is_held_by(node)).collect();
        self.need.possible_without(&unreachable)
    }

    pub fn acked(&mut self, node: NodeId) {
        if !self.holders.contains(&node) {
            self.holders.push(node);
        }
    }

    pub fn is_held_by(&self, node: &NodeId) -> bool {
        self.holders.contains(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::read::answers::tests::{node, sites};
    use anser_model::{GcGeneration, KeyState};
    use anser_proto::{Refusal, Tick};

    #[test]
    fn repair_completes_when_enough_replicas_hold_the_state() {
        let merged = Merged { state: KeyState::default(), digest: 0, gc_generation: GcGeneration(0) };
        let need = Requirement::of_set(&sites(&[("dc1", &[1, 2, 3])]), 2);
        let mut repair = ReadRepair::new(merged, vec![node(1)], need);
        assert!(!repair.is_durable() && repair.is_possible(&[node(2)]));
        assert!(!repair.is_possible(&[node(2), node(3)]));
        assert!(repair.is_possible(&[node(1), node(2)]), "node 1 already holds the state");
        repair.replication.refused(node(2), Refusal::DiskFailed, Tick(0));
        assert!(!repair.is_possible(&[node(3)]));
        repair.acked(node(9));
        assert!(!repair.is_durable(), "node 9 is not a replica");
        assert_eq!(repair.progress(), (1, 2));
        repair.acked(node(3));
        assert!(repair.is_durable());
    }
}
