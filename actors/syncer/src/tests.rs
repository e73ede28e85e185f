//! Tests of anti-entropy, one event at a time.

mod conditions;
mod cuts;
mod damage;
mod erasure;
mod expiring_clients;
mod full_keyspaces;
mod gc_pause;
mod groups;
mod large_clusters;
mod risks;
mod slow_links;
mod tombstone_gc;
mod wan;

use crate::anti_entropy::inspect::COMPARE_INTERVAL_MS;
use crate::anti_entropy::name_of;
use crate::context::syncer_of;
use crate::{Syncer, SyncerConfig};
use anser_machine::{Count, Effect, Event, Fact, Machine, Now, Outbox, PeerView, SpaceLevel};
use anser_model::merkle::TreeId;
use anser_model::ring::{ClusterSpec, DcName, MemberState, NodeName, Record, RosterEntry, Weight, ZoneName};
use anser_model::{ClusterId, DirectoryId, KeyspaceId, Member, NodeId, PartitionId, RingVersion};
use anser_proto::client::{ClientReply, ClientRequest, Outcome, RepairReply};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::sync::{SyncReply, SyncRequest};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const ME: NodeId = NodeId([1; 16]);
const OTHER: NodeId = NodeId([2; 16]);
const REPAIRED: Body = Body::Synced(SyncReply::TreeRepaired { keys: 1, bytes: 9 });
const FRUITLESS: Body = Body::Synced(SyncReply::TreeRepaired { keys: 0, bytes: 0 });

fn tree(partition: u16) -> TreeId {
    TreeId { partition: PartitionId(partition), keyspace: KeyspaceId(1) }
}

fn at(ms: u64) -> Now {
    Now { tick: Tick(1 + ms * 1000), wall_ms: ms }
}

fn ring() -> Arc<Record> {
    ring_of(8)
}

fn ring_of(partitions: u16) -> Arc<Record> {
    ring_with(vec![(ME, "dc1"), (OTHER, "dc1")], partitions)
}

/// A ring of these nodes, each with its data centre.
fn ring_with(members: Vec<(NodeId, &str)>, partitions: u16) -> Arc<Record> {
    let entry = |(node, dc): (NodeId, &str)| RosterEntry {
        member: Member { node, folder: DirectoryId(node.0) },
        name: NodeName::new(format!("n{}", node.0[0])).unwrap(),
        dc: DcName::new(dc).unwrap(),
        zone: ZoneName::new("z").unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    };
    let founding = ClusterSpec {
        cluster: ClusterId([7; 16]),
        cluster_name: "test".into(),
        roster: members.into_iter().map(entry).collect(),
        partitions,
        seed: 1,
        mac_key: [0; 32],
    };
    Arc::new(Record::genesis(founding).unwrap())
}

/// Delivers an event and any due timeout at `ms`, and returns the messages that are sent.
fn step(syncer: &mut Syncer, ms: u64, event: Option<Event>) -> Vec<Envelope> {
    let mut out = Outbox::new();
    if let Some(event) = event {
        syncer.handle(at(ms), event, &mut out);
    }
    if syncer.next_timeout().is_some_and(|(due, _)| due <= at(ms).tick) {
        syncer.handle_timeout(at(ms), &mut out);
    }
    let sent = |effect| match effect {
        Effect::Send(envelope) => Some(envelope),
        Effect::Disk(_) | Effect::Publish(_) | Effect::Count(_) => None,
    };
    out.drain().filter_map(sent).collect()
}

fn peers(state: PeerState) -> Event {
    let view = PeerView { address: "127.0.0.1:1".parse().unwrap(), state, incarnation: 1 };
    Event::Fact(Fact::PeersChanged(Arc::new(BTreeMap::from([(OTHER, view)]))))
}

fn roots(of: &[(u16, u64)]) -> Event {
    let roots = of.iter().map(|(partition, root)| (tree(*partition), *root)).collect();
    Event::Fact(Fact::RootsChanged { shard: 0, roots: Arc::new(roots), dead_from_ms: None })
}

/// A syncer that shares two trees with a live peer, and the comparison that it has just sent.
fn comparing() -> (Syncer, Envelope) {
    comparing_in(ring(), &[(0, 5), (1, 6)])
}

/// Like `comparing`, with the given record and roots.
fn comparing_in(ring: Arc<Record>, of: &[(u16, u64)]) -> (Syncer, Envelope) {
    let mut syncer = Syncer::new(SyncerConfig { me: ME, shards: 1, gc_schedule: None }, 3);
    assert!(step(&mut syncer, 0, Some(Event::Fact(Fact::RingAdopted(ring)))).is_empty());
    assert!(step(&mut syncer, 0, Some(peers(PeerState::Alive))).is_empty());
    let sent = step(&mut syncer, 0, Some(roots(of)));
    let [request] = <[Envelope; 1]>::try_from(sent).unwrap();
    (syncer, request)
}

/// Like `comparing`, after the peer has answered at 1 ms that these partitions differ.
fn compared(differing: &[u16]) -> Syncer {
    let (mut syncer, request) = comparing();
    step(&mut syncer, 1, differ(&request, differing));
    syncer
}

/// Answers the comparison that is due at `ms` immediately, and returns the messages that follow.
fn compare(syncer: &mut Syncer, ms: u64, differing: &[u16]) -> Vec<Envelope> {
    let request = step(syncer, ms, None).remove(0);
    step(syncer, ms, differ(&request, differing))
}

fn answer(request: &Envelope, body: Body) -> Option<Event> {
    let Envelope { from, to, .. } = *request;
    Some(Event::Message(Envelope { from: to, to: from, body, ..request.clone() }))
}

fn differ(request: &Envelope, partitions: &[u16]) -> Option<Event> {
    let trees = partitions.iter().map(|partition| name_of(tree(*partition))).collect();
    answer(request, Body::Synced(SyncReply::DifferingTrees { trees }))
}

#[test]
fn tree_is_repaired_after_differing_twice_and_equal_trees_cost_one_message() {
    let (mut syncer, request) = comparing();
    let roots = vec![(name_of(tree(0)), 5), (name_of(tree(1)), 6)];
    assert_eq!(request.body, Body::Sync(SyncRequest::CompareRoots { roots }));
    assert!(step(&mut syncer, 1, differ(&request, &[1])).is_empty(), "a write may be in flight");
    let again = step(&mut syncer, 2000, None).remove(0);
    let sent = step(&mut syncer, 2001, differ(&again, &[1]));
    let repair_request = SyncRequest::RepairTree { tree: name_of(tree(1)), with: OTHER };
    assert_eq!(sent.iter().map(|sent| &sent.body).collect::<Vec<_>>(), [&Body::Sync(repair_request)]);
    assert_eq!(sent[0].to, Address { node: ME, role: Role::Replica, slot: 1 });
    let done = Body::Synced(SyncReply::TreeRepaired { keys: 4, bytes: 100 });
    assert!(step(&mut syncer, 2100, answer(&sent[0], done)).is_empty());
    let again = step(&mut syncer, 4000, None).remove(0);
    assert!(step(&mut syncer, 4001, differ(&again, &[])).is_empty());
    assert!(step(&mut syncer, 9000, None).is_empty(), "equal trees are compared less often");
    assert_eq!(step(&mut syncer, 15_000, None).len(), 1);
}

#[test]
fn returning_peer_is_compared_immediately() {
    let mut syncer = compared(&[]);
    assert!(step(&mut syncer, 500, Some(peers(PeerState::Dead))).is_empty());
    assert!(step(&mut syncer, 60_000, None).is_empty(), "a dead peer is not compared");
    assert_eq!(step(&mut syncer, 60_001, Some(peers(PeerState::Alive))).len(), 1);
}

#[test]
fn repairs_from_a_returning_peer_are_throttled_until_one_fetches_keys() {
    let (mut syncer, request) = comparing_in(ring(), &[(0, 5), (1, 6), (2, 7), (3, 8)]);
    step(&mut syncer, 1, differ(&request, &[]));
    step(&mut syncer, 500, Some(peers(PeerState::Dead)));
    let request = step(&mut syncer, 600, Some(peers(PeerState::Alive))).remove(0);
    let all = [0, 1, 2, 3];
    assert!(step(&mut syncer, 601, differ(&request, &all)).is_empty());
    let request = step(&mut syncer, 2_200, None).remove(0);
    let started = step(&mut syncer, 2_201, differ(&request, &all));
    assert_eq!(started.len(), 1, "throttled while the peer repairs its own replicas");
    assert!(step(&mut syncer, 2_210, answer(&started[0], FRUITLESS)).is_empty());
    let started = step(&mut syncer, 3_300, None);
    assert_eq!(started.len(), 1);
    assert_eq!(
        step(&mut syncer, 3_310, answer(&started[0], REPAIRED)).len(),
        2,
        "fetching a key lifts the throttle"
    );
}

#[test]
fn fruitless_repairs_back_off_exponentially() {
    let (mut syncer, mut request) = comparing();
    let mut ms = 1;
    let mut repairs = 0;
    for _ in 0..40 {
        for sent in step(&mut syncer, ms, differ(&request, &[1])) {
            repairs += 1;
            assert!(step(&mut syncer, ms, answer(&sent, FRUITLESS)).is_empty());
        }
        ms += 1500;
        request = step(&mut syncer, ms, None).remove(0);
    }
    assert!((3..8).contains(&repairs), "{repairs}");
}

#[test]
fn comparison_reply_lists_the_differing_trees_of_serving_replicas() {
    let (mut syncer, _) = comparing();
    let ask = |from: NodeId, roots: &[(u16, u64)]| {
        let roots = roots.iter().map(|(partition, root)| (name_of(tree(*partition)), *root)).collect();
        Some(Event::Message(Envelope {
            from: syncer_of(from),
            to: syncer_of(ME),
            op: OpId { generation: 9, seq: 9 },
            ring_version: RingVersion(1),
            deadline: Tick(u64::MAX),
            body: Body::Sync(SyncRequest::CompareRoots { roots }),
        }))
    };
    let sent = step(&mut syncer, 1, ask(OTHER, &[(0, 5), (1, 7), (2, 8)]));
    assert_eq!(sent[0].body, Body::Synced(SyncReply::DifferingTrees { trees: vec![name_of(tree(1))] }));
    let sent = step(&mut syncer, 1, ask(NodeId([9; 16]), &[(1, 7)]));
    assert_eq!(sent[0].body, Body::Refused(Refusal::NotServing), "the sender is not a member");
}

/// Starts or polls a manual repair. Returns the other messages that are sent, and the client's reply.
fn repair(syncer: &mut Syncer, ms: u64, begin: bool, event: Option<Event>) -> (Vec<Envelope>, RepairReply) {
    let mut sent = step(syncer, ms, event);
    let address = |role| Address { node: ME, role, slot: 0 };
    let request = Envelope {
        from: address(Role::Session),
        to: address(Role::Syncer),
        op: OpId { generation: 9, seq: 9 },
        ring_version: RingVersion(0),
        deadline: Tick(u64::MAX),
        body: Body::Client(ClientRequest::Repair { begin, keyspace: None }),
    };
    sent.extend(step(syncer, ms, Some(Event::Message(request))));
    let is_reply = |sent: &mut Envelope| matches!(sent.body, Body::ClientReply(_));
    let reply = sent.extract_if(.., is_reply).next();
    match reply.map(|sent| sent.body) {
        Some(Body::ClientReply(ClientReply { outcome: Outcome::Repair(reply), .. })) => (sent, *reply),
        other => panic!("{other:?}"),
    }
}

#[test]
fn manual_repair_reports_progress() {
    let mut syncer = compared(&[]);
    let mut repair = |ms, begin, event: Option<Event>| repair(&mut syncer, ms, begin, event);
    let (_, started) = repair(10, true, None);
    assert_eq!(started.left, [OTHER]);
    let (sent, reply) = repair(2000, false, None);
    assert_eq!(reply.left, [OTHER], "the peer has not answered yet");
    let (_, reply) = repair(2001, false, differ(&sent[0], &[]));
    assert_eq!((reply.left, reply.compared - started.compared), (vec![], 2));
    let (_, reply) = repair(2002, true, Some(peers(PeerState::Dead)));
    assert_eq!((reply.left, reply.away), (vec![], vec![OTHER]));
}

#[test]
fn manual_repair_ends_when_a_peer_shares_no_tree() {
    let mut syncer = Syncer::new(SyncerConfig { me: ME, shards: 1, gc_schedule: None }, 3);
    step(&mut syncer, 0, Some(Event::Fact(Fact::RingAdopted(ring()))));
    step(&mut syncer, 0, Some(peers(PeerState::Alive)));
    assert_eq!(repair(&mut syncer, 10, true, None).1.left, [OTHER]);
    assert_eq!(repair(&mut syncer, 2000, false, None).1.left, [OTHER], "no shard has reported its roots yet");
    step(&mut syncer, 2000, Some(roots(&[])));
    assert_eq!(repair(&mut syncer, 2001, false, None).1.left, []);
}

#[test]
fn manual_repair_ignores_comparisons_that_started_before_it() {
    let (mut syncer, request) = comparing();
    assert_eq!(repair(&mut syncer, 10, true, None).1.left, [OTHER]);
    assert_eq!(
        repair(&mut syncer, 20, false, differ(&request, &[])).1.left,
        [OTHER],
        "the reply concerns older roots"
    );
    let again = step(&mut syncer, 1600, None).remove(0);
    assert_eq!(repair(&mut syncer, 1601, false, differ(&again, &[])).1.left, []);
}

#[test]
fn manual_repair_repeats_a_repair_that_started_before_it() {
    let mut syncer = compared(&[1]);
    let earlier = compare(&mut syncer, 2_000, &[1]).remove(0);
    repair(&mut syncer, 2_100, true, None);
    for ms in [4_000, 6_000] {
        assert_eq!(compare(&mut syncer, ms, &[1]), []);
    }
    let (sent, reply) = repair(&mut syncer, 6_100, false, answer(&earlier, REPAIRED));
    assert_eq!(reply.left, [OTHER], "the earlier repair may have passed a key before it was written");
    assert_eq!(repair(&mut syncer, 6_200, false, answer(&sent[0], REPAIRED)).1.left, []);
}

#[test]
fn repeated_manual_repairs_do_not_starve_anti_entropy() {
    let (mut syncer, request) = comparing();
    let mut sent = step(&mut syncer, 1, differ(&request, &[1]));
    let mut repairs = 0;
    for ms in (500..10_000).step_by(500) {
        sent.extend(repair(&mut syncer, ms, true, None).0);
        for request in core::mem::take(&mut sent) {
            match request.body {
                Body::Sync(SyncRequest::RepairTree { .. }) => repairs += 1,
                _ => sent.extend(step(&mut syncer, ms, differ(&request, &[1]))),
            }
        }
    }
    assert!(repairs > 0);
}

#[test]
fn manual_repair_waits_for_a_busy_replica() {
    let mut syncer = compared(&[]);
    let mut ms = 10;
    let mut refused = 0;
    let (mut sent, _) = repair(&mut syncer, ms, true, None);
    while ms < 60_000 {
        ms += 100;
        let (more, reply) = repair(&mut syncer, ms, false, None);
        sent.extend(more);
        if reply.left.is_empty() {
            break;
        }
        for request in core::mem::take(&mut sent) {
            let answer = match request.body {
                Body::Sync(SyncRequest::RepairTree { .. }) if refused < 3 => {
                    refused += 1;
                    answer(&request, Body::Refused(Refusal::Busy))
                }
                Body::Sync(SyncRequest::RepairTree { .. }) => {
                    refused += 1;
                    answer(&request, REPAIRED)
                }
                _ => differ(&request, if refused > 3 { &[] } else { &[1] }),
            };
            sent.extend(step(&mut syncer, ms, answer));
        }
    }
    assert_eq!((refused, ms < 60_000), (4, true));
}

#[test]
fn repair_completion_from_another_node_is_ignored() {
    let (mut syncer, request) = comparing();
    step(&mut syncer, 1, differ(&request, &[1]));
    let again = step(&mut syncer, 2000, None).remove(0);
    let repair_request = step(&mut syncer, 2001, differ(&again, &[1])).remove(0);
    let done = Body::Synced(SyncReply::TreeRepaired { keys: u64::MAX, bytes: u64::MAX });
    let from_other = Envelope { to: request.to, ..repair_request };
    step(&mut syncer, 2002, answer(&from_other, done));
    assert!(!syncer.anti_entropy().has_repaired_keys());
    assert_eq!(syncer.anti_entropy().repairs_in_flight(), 1);
}

#[test]
fn batch_is_compared_again_after_a_lost_reply() {
    let many: Vec<(u16, u64)> = (0..8192).map(|partition| (partition, 1)).collect();
    let (mut syncer, request) = comparing_in(ring_of(8192), &many);
    let first = |request: &Envelope| match &request.body {
        Body::Sync(SyncRequest::CompareRoots { roots }) => roots[0].0.partition.0,
        other => panic!("{other:?}"),
    };
    assert_eq!(first(&request), 0);
    assert!(step(&mut syncer, 2000, None).is_empty(), "the comparison times out");
    let request = step(&mut syncer, 4000, None).remove(0);
    assert_eq!(first(&request), 0);
    let next = step(&mut syncer, 4001, differ(&request, &[])).remove(0);
    assert_eq!(first(&next), 4096);
    assert!(step(&mut syncer, 4002, differ(&next, &[])).is_empty());
}

#[test]
fn repair_status_reports_a_full_disk_until_it_has_space() {
    let (mut syncer, _) = comparing();
    for (level, is_full) in [(SpaceLevel::Low, true), (SpaceLevel::Full, true), (SpaceLevel::Enough, false)] {
        let room = Event::Fact(Fact::DiskSpaceChanged(anser_machine::DiskSpace {
            level,
            free_bytes: 0,
            writable_bytes: 0,
        }));
        assert_eq!(repair(&mut syncer, 1, false, Some(room)).1.is_full, is_full);
    }
}
