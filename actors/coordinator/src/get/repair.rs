//! What a strict read waits for: the state it shows made durable, so that no later read goes back behind it.
//!
//! Keeps I-9. Read repair of other keyspaces is sent and not waited for: what it misses, the next read or the sync repairs.

use super::answers::Merged;
use crate::copies::Copying;
use crate::failure::small;
use alloc::vec::Vec;
use anser_model::{KeyState, Need, NodeId};

/// A merged state on its way to the replicas.
#[derive(Debug)]
pub(crate) struct Repair {
    pub state: KeyState,
    pub copying: Copying,
    holders: Vec<NodeId>,
    /// On whom it must be durable.
    need: Need,
}

impl Repair {
    /// Of what the `holders` hold already, to be on as many as there is need.
    pub fn new(merged: Merged, holders: Vec<NodeId>, need: Need) -> Repair {
        let copying = Copying::new(merged.state.encode(), merged.gc_generation);
        Repair { state: merged.state, copying, holders, need }
    }

    /// Whether it is durable where it must be.
    pub fn is_durable(&self) -> bool {
        self.need.met_by(&self.holders)
    }

    /// On how many replicas it is, of how many there must be; fewer as long as that doesn't suffice, though there may be enough of one row.
    pub fn progress(&self) -> (usize, u32) {
        let needed = self.need.total();
        (self.holders.len().min(needed.saturating_sub(1)), small(needed))
    }

    /// Whether it can still become so, if these never answer.
    pub fn is_possible(&self, silent: &[NodeId]) -> bool {
        let silent = silent.iter().copied().chain(self.copying.given_up());
        let away: Vec<NodeId> = silent.filter(|node| !self.is_held_by(node)).collect();
        self.need.possible_without(&away)
    }

    /// A replica says that it is durable there.
    pub fn acked(&mut self, node: NodeId) {
        if !self.holders.contains(&node) {
            self.holders.push(node);
        }
    }

    /// Whether a replica holds it.
    pub fn is_held_by(&self, node: &NodeId) -> bool {
        self.holders.contains(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::get::answers::tests::{node, sites};
    use anser_model::GcGeneration;
    use anser_proto::{Refusal, Tick};

    #[test]
    fn it_is_durable_on_as_many_seats_as_asked() {
        let merged = Merged { state: KeyState::default(), digest: 0, gc_generation: GcGeneration(0) };
        let need = Need::of_row(&sites(&[("dc1", &[1, 2, 3])]), 2);
        let mut repair = Repair::new(merged, vec![node(1)], need);
        assert!(!repair.is_durable() && repair.is_possible(&[node(2)]));
        assert!(!repair.is_possible(&[node(2), node(3)]));
        assert!(repair.is_possible(&[node(1), node(2)]), "one that holds it is not silent");
        repair.copying.refused(node(2), Refusal::DiskFailed, Tick(0));
        assert!(!repair.is_possible(&[node(3)]));
        repair.acked(node(9));
        assert!(!repair.is_durable(), "a stranger");
        assert_eq!(repair.progress(), (1, 2));
        repair.acked(node(3));
        assert!(repair.is_durable());
    }
}
