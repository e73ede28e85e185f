//! Chooses the replicas that a read asks, and their order.

use crate::quorum::fallbacks::FallbackNodes;
use crate::quorum::route::Plan;
use crate::quorum::view::View;
use alloc::vec::Vec;
use anser_model::{NodeId, Requirement};
use anser_proto::Tick;
use anser_proto::quorum::gossip::PeerState;
use smallvec::SmallVec;

/// The nodes that a read may ask. With the usual replication factor, they need no allocation.
pub(crate) type Candidates = SmallVec<[NodeId; 3]>;

/// The live replicas, best first: the local one, then by gossip state, data centre and latency.
pub(crate) fn candidates(view: &View, plan: &Plan) -> Candidates {
    let me = view.config.me;
    let mut ranked = SmallVec::<[_; 6]>::new();
    for replica in &plan.replicas {
        let node = replica.node;
        let peer_state = view.peer_state(&node);
        if peer_state != PeerState::Dead {
            ranked.push(((node != me, peer_state, !replica.local, view.latency.mean_us(&node)), node));
        }
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.iter().map(|(_, node)| *node).collect()
}

/// Occasionally picks a candidate beyond the first `count` for a latency probe.
pub(crate) fn probe_target(
    count: usize,
    candidates: &[NodeId],
    now: Tick,
    view: &mut View,
) -> Option<NodeId> {
    let others = candidates.get(count..).unwrap_or_default();
    let one_in = u64::from(view.config.explore_one_in);
    let is_drawn = !others.is_empty() && one_in > 0 && view.random.below(one_in) == 0;
    if !is_drawn || !view.probes.may_ask(now) || !view.hedges.spend() {
        return None;
    }
    let other = view.random.below(u64::try_from(others.len()).ok()?);
    others.get(usize::try_from(other).ok()?).copied()
}

/// Like [`arrange`], but the set includes `first` if that is a candidate.
pub(crate) fn arrange_from(
    first: Option<NodeId>,
    need: &Requirement,
    fallbacks: &FallbackNodes,
    candidates: &mut [NodeId],
) -> usize {
    let Some(first) = first else { return arrange(need, fallbacks, candidates) };
    candidates.sort_by_key(|node| *node != first);
    let count = arrange(need, fallbacks, candidates);
    candidates.iter().position(|node| *node == first).map_or(count, |at| count.max(at + 1))
}

/// Moves a minimal set of candidates that meets `need` to the front, and returns its size.
pub(crate) fn arrange(need: &Requirement, fallbacks: &FallbackNodes, candidates: &mut [NodeId]) -> usize {
    let meets = |nodes: &[NodeId]| fallbacks.meet(need, |node| nodes.contains(node));
    let Some(mut count) =
        (need.total()..=candidates.len()).find(|count| candidates.get(..*count).is_some_and(meets))
    else {
        return candidates.len();
    };
    // With a quorum per data centre or replica set, some of the first candidates may be redundant.
    for at in (0..count.saturating_sub(1)).rev() {
        if count <= need.total() {
            break;
        }
        let Some(first) = candidates.get(..count) else { break };
        let others: Vec<NodeId> =
            first.iter().enumerate().filter(|(i, _)| *i != at).map(|(_, node)| *node).collect();
        if meets(&others)
            && let Some(rest) = candidates.get_mut(at..count)
        {
            rest.rotate_left(1);
            count -= 1;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::quorum::read::answers::tests::{need, node, sites};
    use crate::quorum::route::RoutedReplica;
    use anser_model::Level;
    use anser_model::ring::DcName;
    use anser_proto::quorum::gossip::PeerState;

    fn view() -> View {
        View::new(Config { explore_one_in: 1, ..Config::new(node(1), DcName::new("dc1").unwrap(), 1, 1) })
    }

    #[test]
    fn candidates_are_ordered_by_locality_liveness_and_latency() {
        let mut view = view();
        let states = (2..=6).map(|n| match n {
            4 => (node(n), PeerState::Suspect),
            5 => (node(n), PeerState::Dead),
            _ => (node(n), PeerState::Alive),
        });
        view.peers = states.collect();
        for (n, us) in [(2, 10), (3, 900), (4, 20), (6, 100)] {
            view.latency.sample(node(n), us);
        }
        let replicas = (1..=6)
            .rev()
            .map(|n| RoutedReplica { node: node(n), local: n != 2, is_incoming: false })
            .collect();
        let plan = Plan::of_replicas(Level::Quorum, replicas, Vec::new());
        assert_eq!(*candidates(&view, &plan), [1, 6, 3, 2, 4].map(node));
    }

    #[test]
    fn latency_probes_respect_interval_and_budget() {
        let mut view = view();
        let candidates = [1, 2, 3].map(node);
        assert_eq!(probe_target(2, &candidates, Tick(0), &mut view), Some(node(3)));
        assert_eq!(
            probe_target(3, &candidates, Tick(0), &mut view),
            None,
            "every candidate is already asked"
        );
        view.probes.ask(node(3), 1, Tick(0));
        assert_eq!(probe_target(2, &candidates, Tick(49_999), &mut view), None, "too soon");
        assert_eq!(probe_target(2, &candidates, Tick(50_000), &mut view), Some(node(3)));
        while view.hedges.spend() {}
        assert_eq!(probe_target(2, &candidates, Tick(50_000), &mut view), None);
    }

    #[test]
    fn asks_the_fewest_replicas_that_meet_the_level() {
        let no_fallbacks = FallbackNodes::default();
        let mut candidates: Vec<NodeId> = (1..=3).map(node).collect();
        assert_eq!(arrange(&need(Level::Count(1)), &no_fallbacks, &mut candidates), 1);
        assert_eq!(arrange(&need(Level::Quorum), &no_fallbacks, &mut candidates), 2);
        assert_eq!(arrange(&need(Level::All), &no_fallbacks, &mut candidates), 3);

        let dc1 = DcName::new("dc1").unwrap();
        let each_quorum =
            Level::EachQuorum.need(&sites(&[("dc1", &[1, 2, 3]), ("dc2", &[4, 5, 6])]), &dc1).unwrap();
        let mut candidates: Vec<NodeId> = (1..=6).map(node).collect();
        let count = arrange(&each_quorum, &no_fallbacks, &mut candidates);
        assert!(count == 4 && each_quorum.met_by(&candidates[..count]), "{candidates:?}");
        assert_eq!(candidates, [1, 2, 4, 5, 3, 6].map(node), "the redundant candidate is the first spare");
        let mut too_few: Vec<NodeId> = (1..=4).map(node).collect();
        assert_eq!(arrange(&each_quorum, &no_fallbacks, &mut too_few), 4);
    }
}
