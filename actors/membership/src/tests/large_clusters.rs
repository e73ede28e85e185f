//! The rules that keep the work of a node bounded in a large cluster. `cargo scale` measures their effect.

use super::harness::{Cluster, genesis, member, probe};
use super::single_node::{SingleNode, rumour, sent_gossip};
use super::steps::RING;
use crate::consensus::inspect::recipients;
use anser_machine::{Effect, Fact};
use anser_model::ring::Record;
use anser_model::{NodeId, RingVersion};
use anser_proto::quorum::gossip::{Gossip, PeerState};
use std::collections::BTreeSet;

/// Enough for a record that is sent as a delta.
const MEMBERS: usize = 250;

fn second_record() -> Record {
    let first = genesis(MEMBERS);
    Record { ring_version: RingVersion(2), prev: first.hash(), ..first }
}

fn messages(effects: &[Effect]) -> Vec<Gossip> {
    sent_gossip(effects).into_iter().map(|(_, _, gossip)| gossip).collect()
}

#[test]
fn tree_reaches_every_live_member_once() {
    for (members, one_down_in) in [(33, usize::MAX), (257, usize::MAX), (1000, usize::MAX), (300, 3)] {
        let record = genesis(members);
        let down: BTreeSet<NodeId> =
            (1..members).filter(|n| n % one_down_in == 0).map(|n| member(n).node).collect();
        let mut reached = BTreeSet::from([member(0).node]);
        let mut next = vec![member(0).node];
        while let Some(node) = next.pop() {
            let children = recipients(&record, node, node == member(0).node, |node| !down.contains(node));
            assert!(children.len() <= 32 || !down.is_empty(), "{} of {members}", children.len());
            for child in children.into_iter().filter(|child| *child != member(0).node) {
                assert!(reached.insert(child), "a member of {members} was reached twice");
                next.extend((!down.contains(&child)).then_some(child));
            }
        }
        assert_eq!(reached.len(), members);
    }
}

#[test]
fn pushed_record_is_not_pulled_again() {
    let mut alone = SingleNode::active(MEMBERS);
    let push = Gossip::PushRing { records: vec![second_record().encode()] };
    assert_eq!(messages(&alone.receive_at(1, RingVersion(2), push)), []);
}

#[test]
fn delta_is_applied_only_to_its_base() {
    let complete = Gossip::PushRing { records: vec![second_record().encode()] };
    let mut sender = SingleNode::active(MEMBERS);
    sender.receive_at(1, RingVersion(2), complete.clone());
    let forwarded = messages(&sender.own(RING));
    assert!(matches!(forwarded[..], [Gossip::Probe { .. }]), "the record is only acknowledged");
    let pull = |sender: &mut SingleNode, have| {
        messages(&sender.receive(2, Gossip::PullRing { have: RingVersion(have) })).remove(0)
    };
    assert_eq!(pull(&mut sender, 0), complete);
    let Gossip::PushRingDelta { base, delta } = pull(&mut sender, 1) else { panic!("no delta") };
    assert!(delta.size_bytes() < complete.record_bytes() / 20, "{} bytes", delta.size_bytes());

    let mut receiver = SingleNode::active(MEMBERS);
    let misfit = Gossip::PushRingDelta { base: RingVersion(7), delta: delta.clone() };
    assert_eq!(messages(&receiver.receive_at(1, RingVersion(8), misfit)), [Gossip::PullRing { have: base }]);
    receiver.receive_at(1, RingVersion(2), Gossip::PushRingDelta { base, delta });
    let is_adoption = |effect: &Effect| matches!(effect, Effect::Publish(Fact::RingAdopted(record)) if **record == second_record());
    assert!(receiver.own(RING).iter().any(is_adoption));
}

#[test]
fn news_of_many_members_is_published_together_and_starts_few_exchanges() {
    let mut alone = SingleNode::active(MEMBERS);
    // No peer answers, so all of them die.
    for n in 1..MEMBERS {
        alone.receive(1, probe(vec![rumour(n, 1, PeerState::Suspect)]));
    }
    alone.run_ms(1300);
    assert_eq!(alone.machine.swim().peers().dead().len(), MEMBERS - 1);
    let mut effects = Vec::new();
    for n in 1..MEMBERS {
        effects.extend(alone.receive(n, probe(vec![rumour(n, 2, PeerState::Alive)])));
    }
    effects.extend(alone.run_ms(20));
    let snapshots = effects.iter().filter_map(|effect| match effect {
        Effect::Publish(Fact::PeersChanged(peers)) => Some(peers),
        _ => None,
    });
    let snapshots: Vec<_> = snapshots.collect();
    assert!(snapshots.len() <= 3, "{} snapshots", snapshots.len());
    assert!(snapshots.last().unwrap().values().all(|peer| peer.incarnation == 2), "the last one is complete");
    let mut exchanges = 0;
    for n in 1..MEMBERS {
        alone.now_ms += 100;
        let sent = messages(&alone.receive(n, probe(vec![])));
        exchanges += sent.iter().filter(|gossip| matches!(gossip, Gossip::PushPull { .. })).count();
    }
    assert!((1..=32).contains(&exchanges), "{exchanges} exchanges");
}

#[test]
fn member_that_was_dead_when_the_probe_rounds_began_is_probed_after_its_return() {
    let mut cluster = Cluster::initialized(40, 1);
    let victim = cluster.ids[7];
    cluster.stop(victim);
    // All members begin their second round of 15 s in this time.
    cluster.run_ms(14_000);
    cluster.resume(victim);
    assert!(cluster.run_until(2000, Cluster::all_alive));
    cluster.stop(victim);
    assert!(cluster.run_until(5000, |c| c.all_agree(PeerState::Dead, &[victim])));
}
