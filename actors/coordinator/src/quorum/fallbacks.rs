//! Sloppy quorum: assigns fallback nodes to the unreachable replicas of one operation. Sends nothing itself.
//!
//! A fallback node is a member that follows the replicas in the preference list. It stores a write as a
//! *hint*, which the replica fetches when it returns. An *excluded* replica is a long-dead member whose data
//! other nodes are taking over.
//!
//! Invariant: each fallback node substitutes for one replica in its own data centre. Only as many are used as
//! the consistency level requires, because each stores a hint that must be handed off later.

use crate::quorum::route::Plan;
use alloc::vec::Vec;
use anser_model::{NodeId, Requirement};

/// A fallback node and the replica that it substitutes for.
#[derive(Clone, Copy, Debug)]
struct Fallback {
    node: NodeId,
    replica: NodeId,
}

/// The fallback nodes of one operation.
#[derive(Debug, Default)]
pub(crate) struct FallbackNodes(Vec<Fallback>);

impl FallbackNodes {
    /// Whether the nodes that answered meet `need`.
    pub fn meet(&self, need: &Requirement, answered: impl Fn(&NodeId) -> bool) -> bool {
        need.met_if(|replica| self.counts(replica, &answered))
    }

    /// Like [`FallbackNodes::meet`], for a write. The `excluded` replicas count only in a quorum without
    /// fallback nodes (I-169): no move would find a write that is on less than a majority of the replicas.
    pub fn meet_for_write(
        &self,
        need: &Requirement,
        excluded: &[NodeId],
        answered: impl Fn(&NodeId) -> bool,
    ) -> bool {
        if excluded.is_empty() {
            return self.meet(need, answered);
        }
        need.met_if(&answered) || self.meet(need, |node| answered(node) && !excluded.contains(node))
    }

    /// Like [`FallbackNodes::assign`], under the rule of [`FallbackNodes::meet_for_write`].
    pub fn assign_for_write(
        &mut self,
        need: &Requirement,
        plan: &Plan,
        expected: impl Fn(&NodeId) -> bool,
        is_up: impl Fn(&NodeId) -> bool,
    ) -> (Vec<NodeId>, bool) {
        if need.met_if(&expected) {
            return (Vec::new(), true);
        }
        self.assign(need, plan, |node| expected(node) && !plan.excluded.contains(node), is_up)
    }

    /// Whether `replica` or one of its fallback nodes answered.
    fn counts(&self, replica: &NodeId, answered: impl Fn(&NodeId) -> bool) -> bool {
        answered(replica) || self.0.iter().any(|one| one.replica == *replica && answered(&one.node))
    }

    /// The number of fallback nodes that answered for replicas that did not.
    pub fn count(&self, answered: impl Fn(&NodeId) -> bool) -> usize {
        self.0.iter().filter(|one| answered(&one.node) && !answered(&one.replica)).count()
    }

    /// Assigns fallback nodes until `need` can be met. `expected` is true for nodes that have answered or
    /// still may. Returns the new fallback nodes, and whether they suffice.
    pub fn assign(
        &mut self,
        need: &Requirement,
        plan: &Plan,
        expected: impl Fn(&NodeId) -> bool,
        is_up: impl Fn(&NodeId) -> bool,
    ) -> (Vec<NodeId>, bool) {
        let mut assigned: Vec<NodeId> = Vec::new();
        // Nearly always, which is cheaper to tell than the nodes that are lacking.
        if self.meet(need, &expected) {
            return (assigned, true);
        }
        loop {
            let may_come = |node: &NodeId| expected(node) || assigned.contains(node);
            let lacking = need.lacking(|replica| self.counts(replica, may_come));
            if lacking.is_empty() {
                return (assigned, true);
            }
            let is_free = |node: &NodeId| is_up(node) && self.0.iter().all(|one| one.node != *node);
            let mut free = plan.fallbacks.iter().filter(|fallback| is_free(&fallback.node));
            let next = free.find_map(|fallback| {
                let replica = fallback.replicas.iter().find(|near| lacking.contains(near))?;
                Some(Fallback { node: fallback.node, replica: *replica })
            });
            let Some(next) = next else { return (assigned, false) };
            assigned.push(next.node);
            self.0.push(next);
        }
    }

    /// Assigns a fallback node that has minted the write to a replica, preferably one that is down.
    pub fn join(&mut self, node: NodeId, plan: &Plan, is_down: impl Fn(&NodeId) -> bool) {
        let is_free = |replica: &&NodeId| self.0.iter().all(|one| one.replica != **replica);
        let own = plan.fallbacks.iter().find(|fallback| fallback.node == node);
        let near = || own.into_iter().flat_map(|fallback| &fallback.replicas).filter(is_free);
        if let Some(replica) = near().find(|replica| is_down(replica)).or_else(|| near().next()).copied()
            && self.0.iter().all(|one| one.node != node)
        {
            self.0.push(Fallback { node, replica });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::route::FallbackNode;
    use anser_model::Level;
    use anser_model::level::ReplicaSite;
    use anser_model::ring::DcName;

    fn node(n: u8) -> NodeId {
        NodeId([n; 16])
    }

    /// Replicas 1 to 3 are in dc1, with fallback nodes 5 and 6. Replica 4 is in dc2, with fallback node 7.
    fn plan() -> (Plan, Vec<ReplicaSite>) {
        let near: Vec<NodeId> = (1..=3).map(node).collect();
        let fallback = |n, near: &[NodeId]| FallbackNode { node: node(n), replicas: near.to_vec() };
        let fallbacks = vec![fallback(5, &near), fallback(6, &near), fallback(7, &[node(4)])];
        let dc = |name| DcName::new(name).unwrap();
        let sites = (1..=4).map(|n| ReplicaSite { node: node(n), dc: dc(if n < 4 { "dc1" } else { "dc2" }) });
        (Plan::of_replicas(Level::Quorum, Vec::new(), fallbacks), sites.collect())
    }

    #[test]
    fn assigns_only_the_needed_fallbacks_from_the_same_data_centre() {
        let (plan, sites) = plan();
        let need = |level: Level| level.need(&sites, &sites[0].dc).unwrap();
        let alive = |up: &'static [u8]| move |node: &NodeId| up.contains(&node.0[0]);
        let assign = |level, up: &'static [u8]| {
            FallbackNodes::default().assign(&need(level), &plan, alive(up), |_| true)
        };
        assert_eq!(assign(Level::Quorum, &[1, 2, 4]), (vec![], true));
        assert_eq!(assign(Level::Quorum, &[1, 4]), (vec![node(5)], true));
        assert_eq!(assign(Level::LocalQuorum, &[4]), (vec![node(5), node(6)], true));
        assert_eq!(assign(Level::EachQuorum, &[1, 2]), (vec![node(7)], true), "the fallback node is in dc2");
        assert_eq!(
            assign(Level::All, &[]),
            (vec![node(5), node(6), node(7)], false),
            "one replica has no fallback node"
        );
    }

    #[test]
    fn excluded_replica_counts_only_in_a_quorum_of_replicas() {
        let (plan, sites) = plan();
        let plan = plan.excluding(node(1));
        let need = Level::LocalQuorum.need(&sites, &sites[0].dc).unwrap();
        let among = |all: &'static [u8]| move |node: &NodeId| all.contains(&node.0[0]);
        let mut fallbacks = FallbackNodes::default();
        assert_eq!(fallbacks.assign_for_write(&need, &plan, among(&[1, 2]), |_| true), (vec![], true));
        assert_eq!(
            fallbacks.assign_for_write(&need, &plan, among(&[1]), among(&[1, 5])),
            (vec![node(5)], false)
        );
        assert_eq!(fallbacks.assign_for_write(&need, &plan, among(&[1, 5]), |_| true), (vec![node(6)], true));
        for (answered, is_met) in [(&[1, 2], true), (&[1, 5], false), (&[1, 6], false), (&[5, 6], true)] {
            assert_eq!(
                fallbacks.meet_for_write(&need, &plan.excluded, among(answered)),
                is_met,
                "{answered:?}"
            );
        }
    }

    #[test]
    fn fallback_and_its_replica_count_once() {
        let (plan, sites) = plan();
        let need = Level::Count(2).need(&sites, &sites[0].dc).unwrap();
        let mut fallbacks = FallbackNodes::default();
        fallbacks.join(node(5), &plan, |replica| *replica == node(2));
        let answered = |all: &'static [u8]| move |node: &NodeId| all.contains(&node.0[0]);
        assert!(fallbacks.meet(&need, answered(&[1, 5])) && !fallbacks.meet(&need, answered(&[2, 5])));
        assert!(!fallbacks.meet(&need, answered(&[1, 6])), "node 6 was not assigned");
        assert_eq!((fallbacks.count(answered(&[1, 5])), fallbacks.count(answered(&[2, 5]))), (1, 0));
    }
}
