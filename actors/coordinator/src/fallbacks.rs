//! Who stands in for whom in one operation: where too few of a key's replicas answer, members that hold no copy are asked too. Plain
//! decisions; nothing is sent here.
//!
//! Keeps: each stands in for one replica, of its own data centre, and what it says counts as that one's. As many are asked as the level
//! lacks, no more: each leaves a copy that must be handed over later.

use crate::route::Plan;
use alloc::vec::Vec;
use anser_model::{Need, NodeId};

/// One of them, and the replica that it stands in for.
#[derive(Clone, Copy, Debug)]
struct Fallback {
    node: NodeId,
    replica: NodeId,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Fallbacks(Vec<Fallback>);

impl Fallbacks {
    /// Whether a level's need is met by those who answered.
    pub fn meet(&self, need: &Need, answered: impl Fn(&NodeId) -> bool) -> bool {
        need.met_if(|replica| self.counts(replica, &answered))
    }

    /// Whether a replica answered, or somebody for it.
    fn counts(&self, replica: &NodeId, answered: impl Fn(&NodeId) -> bool) -> bool {
        answered(replica) || self.0.iter().any(|one| one.replica == *replica && answered(&one.node))
    }

    /// How many answered whose replicas did not.
    pub fn count(&self, answered: impl Fn(&NodeId) -> bool) -> usize {
        self.0.iter().filter(|one| answered(&one.node) && !answered(&one.replica)).count()
    }

    /// Has as many more stand in as a need lacks, where `hoped` tells of whom something has come or may yet. Who they are, and whether it can
    /// be met so.
    pub fn call(
        &mut self,
        need: &Need,
        plan: &Plan,
        hoped: impl Fn(&NodeId) -> bool,
        is_there: impl Fn(&NodeId) -> bool,
    ) -> (Vec<NodeId>, bool) {
        let mut called: Vec<NodeId> = Vec::new();
        loop {
            let may_come = |node: &NodeId| hoped(node) || called.contains(node);
            let lacking = need.lacking(|replica| self.counts(replica, may_come));
            if lacking.is_empty() {
                return (called, true);
            }
            let is_free = |node: &NodeId| is_there(node) && self.0.iter().all(|one| one.node != *node);
            let mut free = plan.reserves.iter().filter(|reserve| is_free(&reserve.node));
            let next = free.find_map(|reserve| {
                let replica = reserve.near.iter().find(|near| lacking.contains(near))?;
                Some(Fallback { node: reserve.node, replica: *replica })
            });
            let Some(next) = next else { return (called, false) };
            called.push(next.node);
            self.0.push(next);
        }
    }

    /// A node that is no replica has minted: it stands in for one, best for one that is away.
    pub fn join(&mut self, node: NodeId, plan: &Plan, is_away: impl Fn(&NodeId) -> bool) {
        let is_free = |replica: &&NodeId| self.0.iter().all(|one| one.replica != **replica);
        let own = plan.reserves.iter().find(|reserve| reserve.node == node);
        let near = || own.into_iter().flat_map(|reserve| &reserve.near).filter(is_free);
        if let Some(replica) = near().find(|replica| is_away(replica)).or_else(|| near().next()).copied()
            && self.0.iter().all(|one| one.node != node)
        {
            self.0.push(Fallback { node, replica });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route::Reserve;
    use anser_model::Level;
    use anser_model::level::Site;
    use anser_model::ring::DcName;

    fn node(n: u8) -> NodeId {
        NodeId([n; 16])
    }

    /// Replicas 1 to 3 in one data centre and 4 in another; 5 and 6 stand in for the former, 7 for the latter.
    fn plan() -> (Plan, Vec<Site>) {
        let near: Vec<NodeId> = (1..=3).map(node).collect();
        let reserve = |n, near: &[NodeId]| Reserve { node: node(n), near: near.to_vec() };
        let reserves = vec![reserve(5, &near), reserve(6, &near), reserve(7, &[node(4)])];
        let dc = |name| DcName::new(name).unwrap();
        let sites = (1..=4).map(|n| Site { node: node(n), dc: dc(if n < 4 { "dc1" } else { "dc2" }) });
        (Plan::of_seats(Level::Quorum, Vec::new(), reserves), sites.collect())
    }

    #[test]
    fn as_many_fallback_as_are_lacking_and_near() {
        let (plan, sites) = plan();
        let need = |level: Level| level.need(&sites, &sites[0].dc).unwrap();
        let alive = |up: &'static [u8]| move |node: &NodeId| up.contains(&node.0[0]);
        let call =
            |level, up: &'static [u8]| Fallbacks::default().call(&need(level), &plan, alive(up), |_| true);
        assert_eq!(call(Level::Quorum, &[1, 2, 4]), (vec![], true));
        assert_eq!(call(Level::Quorum, &[1, 4]), (vec![node(5)], true));
        assert_eq!(call(Level::LocalQuorum, &[4]), (vec![node(5), node(6)], true));
        assert_eq!(call(Level::EachQuorum, &[1, 2]), (vec![node(7)], true), "of its own data centre");
        assert_eq!(call(Level::All, &[]), (vec![node(5), node(6), node(7)], false), "one replica has nobody");
    }

    #[test]
    fn one_answer_for_a_replica_counts_beside_none_of_its_own() {
        let (plan, sites) = plan();
        let need = Level::Count(2).need(&sites, &sites[0].dc).unwrap();
        let mut fallbacks = Fallbacks::default();
        fallbacks.join(node(5), &plan, |replica| *replica == node(2));
        let answered = |all: &'static [u8]| move |node: &NodeId| all.contains(&node.0[0]);
        assert!(fallbacks.meet(&need, answered(&[1, 5])) && !fallbacks.meet(&need, answered(&[2, 5])));
        assert!(!fallbacks.meet(&need, answered(&[1, 6])), "it was not asked");
        assert_eq!((fallbacks.count(answered(&[1, 5])), fallbacks.count(answered(&[2, 5]))), (1, 0));
    }
}
