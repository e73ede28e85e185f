//! The work of one node does not grow with the number of members.

use super::*;
use crate::{GcSchedule, partners};

/// A syncer in a cluster of 120 members and 64 partitions, whose peers are all in `state`.
fn member(me: NodeId, state: PeerState, dead_from_ms: Option<u64>) -> (Syncer, Arc<Record>, Vec<Envelope>) {
    let nodes = || (1..=120).map(|n| NodeId([n; 16]));
    let ring = ring_with(nodes().map(|node| (node, "dc1")).collect(), 64);
    let view = PeerView { address: "127.0.0.1:1".parse().unwrap(), state, incarnation: 1 };
    let holds = |partition: &u16| {
        let mut replicas = ring.placement.replicas(&ring.keyspaces[0].replicas, PartitionId(*partition));
        replicas.any(|member| member.node == me)
    };
    let roots = Arc::new((0..64).filter(holds).map(|partition| (tree(partition), 1)).collect());
    let facts = [
        Fact::PeersChanged(Arc::new(nodes().filter(|node| *node != me).map(|node| (node, view)).collect())),
        Fact::RingAdopted(ring.clone()),
        Fact::RootsChanged { shard: 0, roots, dead_from_ms },
    ];
    let gc_schedule = Some(GcSchedule { every_ms: 30_000, after_ms: 0 });
    let mut syncer = Syncer::new(SyncerConfig { me, shards: 1, gc_schedule }, 3);
    let sent = facts.into_iter().flat_map(|fact| step(&mut syncer, 0, Some(Event::Fact(fact)))).collect();
    (syncer, ring, sent)
}

#[test]
fn only_partners_are_compared() {
    let (_, ring, sent) = member(ME, PeerState::Alive, None);
    assert!((2..=4).contains(&sent.len()), "{sent:?}");
    assert_eq!(sent.iter().map(|sent| sent.to.node).collect::<BTreeSet<_>>(), partners(&ring, ME));
}

#[test]
fn dead_member_that_shares_nothing_causes_no_lag_but_is_reported_by_a_manual_repair() {
    let (mut syncer, ring, _) = member(ME, PeerState::Dead, None);
    let mut out = Outbox::new();
    syncer.handle_timeout(at(5_000), &mut out);
    let lagging = out.drain().filter_map(|effect| match effect {
        Effect::Count(Count::ReplicationLag { peer, ms: 5_000 }) => Some(peer),
        _ => None,
    });
    assert_eq!(lagging.collect::<BTreeSet<_>>(), partners(&ring, ME));
    assert_eq!(repair(&mut syncer, 5_000, true, None).1.away.len(), 119);
}

#[test]
fn gc_runs_are_staggered_and_their_interval_grows_with_the_cluster() {
    let is_fence = |sent: &Envelope| matches!(sent.body, Body::Sync(SyncRequest::Fence { .. }));
    let (mut syncer, _, sent) = member(NodeId([61; 16]), PeerState::Alive, Some(0));
    assert!(!sent.iter().any(is_fence));
    let mut starts = Vec::new();
    for second in 1..150 {
        if let Some(fence) = step(&mut syncer, second * 1_000, None).iter().find(|sent| is_fence(sent)) {
            starts.push(second);
            step(&mut syncer, second * 1_000, answer(fence, Body::Refused(Refusal::NotServing)));
        }
    }
    assert_eq!(starts, [15, 75, 135]);
}
