//! What the syncer does, step by step.

mod slow_links;

use super::*;
use anser_machine::{Effect, PeerView};
use anser_model::ring::{DcName, Founding, MemberState, NodeName, RosterEntry, Weight, ZoneName};
use anser_model::{ClusterId, DirectoryId, KeyspaceId, Member, PartitionId};

const ME: NodeId = NodeId([1; 16]);
const OTHER: NodeId = NodeId([2; 16]);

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
    let entry = |node: NodeId| RosterEntry {
        member: Member { node, directory: DirectoryId(node.0) },
        name: NodeName::new(format!("n{}", node.0[0])).unwrap(),
        dc: DcName::new("dc1").unwrap(),
        zone: ZoneName::new("z").unwrap(),
        weight: Weight::default(),
        state: MemberState::Member,
    };
    let founding = Founding {
        cluster: ClusterId([7; 16]),
        cluster_name: "test".into(),
        roster: vec![entry(ME), entry(OTHER)],
        partitions,
        seed: 1,
        mac_key: [0; 32],
    };
    Arc::new(Record::genesis(founding).unwrap())
}

/// What it says at a moment, after an event.
fn step(syncer: &mut Syncer, ms: u64, event: Option<Event>) -> Vec<Envelope> {
    let mut out = Outbox::new();
    if let Some(event) = event {
        syncer.handle(at(ms), event, &mut out);
    }
    if syncer.next_timeout().is_some_and(|(due, _)| due <= at(ms).tick) {
        syncer.handle_timeout(at(ms), &mut out);
    }
    let said = |effect| match effect {
        Effect::Send(envelope) => Some(envelope),
        Effect::Disk(_) | Effect::Publish(_) | Effect::Count(_) => None,
    };
    out.drain().filter_map(said).collect()
}

fn peers(state: PeerState) -> Event {
    let view = PeerView { address: "127.0.0.1:1".parse().unwrap(), state, incarnation: 1 };
    Event::Fact(Fact::PeersChanged(Arc::new(BTreeMap::from([(OTHER, view)]))))
}

fn roots(of: &[(u16, u64)]) -> Event {
    let roots = of.iter().map(|(partition, root)| (tree(*partition), *root)).collect();
    Event::Fact(Fact::RootsChanged { shard: 0, roots: Arc::new(roots), graves: 0 })
}

/// One that has two trees in common with a member that seems alive, and has just asked about them.
fn asking() -> (Syncer, Envelope) {
    asking_in(ring(), &[(0, 5), (1, 6)])
}

/// The same, with these trees.
fn asking_in(ring: Arc<Record>, of: &[(u16, u64)]) -> (Syncer, Envelope) {
    let mut syncer = Syncer::new(SyncerConfig { me: ME, shards: 1, forgetting: None }, 3);
    assert!(step(&mut syncer, 0, Some(Event::Fact(Fact::RingAdopted(ring)))).is_empty());
    assert!(step(&mut syncer, 0, Some(peers(PeerState::Alive))).is_empty());
    assert!(step(&mut syncer, 0, Some(roots(of))).is_empty(), "not before all speak of it");
    let said = step(&mut syncer, 0, Some(Event::Fact(Fact::ClusterSpeaks(Version::TWO))));
    let [asked] = <[Envelope; 1]>::try_from(said).unwrap();
    (syncer, asked)
}

fn answer(asked: &Envelope, body: Body) -> Option<Event> {
    let Envelope { from, to, .. } = *asked;
    Some(Event::Message(Envelope { from: to, to: from, body, ..asked.clone() }))
}

fn differ(asked: &Envelope, partitions: &[u16]) -> Option<Event> {
    let trees = partitions.iter().map(|partition| name_of(tree(*partition))).collect();
    answer(asked, Body::Synced(SyncReply::Differ { trees }))
}

#[test]
fn what_differs_twice_catches_up_and_equal_copies_cost_one_message() {
    let (mut syncer, asked) = asking();
    let roots = vec![(name_of(tree(0)), 5), (name_of(tree(1)), 6)];
    assert_eq!(asked.body, Body::Sync(SyncRequest::CompareRoots { roots }));
    assert!(step(&mut syncer, 1, differ(&asked, &[1])).is_empty(), "a write may be under way");
    let again = step(&mut syncer, 2000, None).remove(0);
    let said = step(&mut syncer, 2001, differ(&again, &[1]));
    let catch_up = SyncRequest::CatchUp { tree: name_of(tree(1)), with: OTHER };
    assert_eq!(said.iter().map(|said| &said.body).collect::<Vec<_>>(), [&Body::Sync(catch_up)]);
    assert_eq!(said[0].to, Address { node: ME, role: Role::Replica, slot: 1 });
    let done = Body::Synced(SyncReply::CaughtUp { keys: 4, bytes: 100 });
    assert!(step(&mut syncer, 2100, answer(&said[0], done)).is_empty());
    let again = step(&mut syncer, 4000, None).remove(0);
    assert!(step(&mut syncer, 4001, differ(&again, &[])).is_empty());
    assert!(step(&mut syncer, 9000, None).is_empty(), "equal copies are let be for a while");
    assert_eq!(step(&mut syncer, 15_000, None).len(), 1);
}

#[test]
fn a_member_that_comes_back_is_compared_at_once() {
    let (mut syncer, asked) = asking();
    step(&mut syncer, 1, differ(&asked, &[]));
    assert!(step(&mut syncer, 500, Some(peers(PeerState::Dead))).is_empty());
    assert!(step(&mut syncer, 60_000, None).is_empty(), "nobody asks the dead");
    assert_eq!(step(&mut syncer, 60_001, Some(peers(PeerState::Alive))).len(), 1);
}

#[test]
fn who_has_come_back_is_read_from_now_and_then_until_something_is_found() {
    let (mut syncer, asked) = asking_in(ring(), &[(0, 5), (1, 6), (2, 7), (3, 8)]);
    step(&mut syncer, 1, differ(&asked, &[]));
    step(&mut syncer, 500, Some(peers(PeerState::Dead)));
    let asked = step(&mut syncer, 600, Some(peers(PeerState::Alive))).remove(0);
    let all = [0, 1, 2, 3];
    assert!(step(&mut syncer, 601, differ(&asked, &all)).is_empty());
    let asked = step(&mut syncer, 2_200, None).remove(0);
    let begun = step(&mut syncer, 2_201, differ(&asked, &all));
    assert_eq!(begun.len(), 1, "it reads what it lacks meanwhile");
    let vain = Body::Synced(SyncReply::CaughtUp { keys: 0, bytes: 0 });
    assert!(step(&mut syncer, 2_210, answer(&begun[0], vain)).is_empty());
    let begun = step(&mut syncer, 3_300, None);
    assert_eq!(begun.len(), 1);
    let some = Body::Synced(SyncReply::CaughtUp { keys: 1, bytes: 9 });
    assert_eq!(step(&mut syncer, 3_310, answer(&begun[0], some)).len(), 2, "this node lacks things too");
}

#[test]
fn a_copy_that_lacks_nothing_is_let_be_longer_each_time() {
    let (mut syncer, mut asked) = asking();
    let (mut ms, mut caught_up) = (1, 0);
    for _ in 0..40 {
        for said in step(&mut syncer, ms, differ(&asked, &[1])) {
            caught_up += 1;
            let vain = Body::Synced(SyncReply::CaughtUp { keys: 0, bytes: 0 });
            assert!(step(&mut syncer, ms, answer(&said, vain)).is_empty());
        }
        ms += 1500;
        asked = step(&mut syncer, ms, None).remove(0);
    }
    assert!((3..8).contains(&caught_up), "{caught_up}");
}

#[test]
fn others_are_told_what_differs_of_copies_that_answer() {
    let (mut syncer, _) = asking();
    let ask = |from: NodeId, roots: &[(u16, u64)]| {
        let address = |node| Address { node, role: Role::Syncer, slot: 0 };
        let roots = roots.iter().map(|(partition, root)| (name_of(tree(*partition)), *root)).collect();
        Some(Event::Message(Envelope {
            from: address(from),
            to: address(ME),
            op: OpId { generation: 9, seq: 9 },
            step: RingVersion(1),
            deadline: Tick(u64::MAX),
            body: Body::Sync(SyncRequest::CompareRoots { roots }),
        }))
    };
    let said = step(&mut syncer, 1, ask(OTHER, &[(0, 5), (1, 7), (2, 8)]));
    assert_eq!(said[0].body, Body::Synced(SyncReply::Differ { trees: vec![name_of(tree(1))] }));
    let said = step(&mut syncer, 1, ask(NodeId([9; 16]), &[(1, 7)]));
    assert_eq!(said[0].body, Body::Refused(Refusal::NotServing), "it is no member");
}

/// What a client hears that asks for a repair, or how far that is; and what is said beside.
fn repair(syncer: &mut Syncer, ms: u64, begin: bool, event: Option<Event>) -> (Vec<Envelope>, RepairReply) {
    let mut said = step(syncer, ms, event);
    let address = |role| Address { node: ME, role, slot: 0 };
    let request = Envelope {
        from: address(Role::Session),
        to: address(Role::Syncer),
        op: OpId { generation: 9, seq: 9 },
        step: RingVersion(0),
        deadline: Tick(u64::MAX),
        body: Body::Client(ClientRequest::Repair { begin, keyspace: None }),
    };
    said.extend(step(syncer, ms, Some(Event::Message(request))));
    let is_reply = |said: &mut Envelope| matches!(said.body, Body::ClientReply(_));
    let reply = said.extract_if(.., is_reply).next();
    match reply.map(|said| said.body) {
        Some(Body::ClientReply(ClientReply { outcome: Outcome::Repair(reply), .. })) => (said, reply),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_client_hears_how_far_all_is_compared() {
    let (mut syncer, asked) = asking();
    step(&mut syncer, 1, differ(&asked, &[]));
    let mut repair = |ms, begin, event: Option<Event>| repair(&mut syncer, ms, begin, event);
    let (_, begun) = repair(10, true, None);
    assert_eq!(begun.left, [OTHER]);
    let (said, reply) = repair(2000, false, None);
    assert_eq!(reply.left, [OTHER], "it has not answered yet");
    let (_, reply) = repair(2001, false, differ(&said[0], &[]));
    assert_eq!((reply.left, reply.compared - begun.compared), (vec![], 2));
    let (_, reply) = repair(2002, true, Some(peers(PeerState::Dead)));
    assert_eq!((reply.left, reply.away), (vec![], vec![OTHER]));
}

#[test]
fn a_repair_ends_though_a_member_has_nothing_in_common() {
    let mut syncer = Syncer::new(SyncerConfig { me: ME, shards: 1, forgetting: None }, 3);
    step(&mut syncer, 0, Some(Event::Fact(Fact::RingAdopted(ring()))));
    step(&mut syncer, 0, Some(peers(PeerState::Alive)));
    step(&mut syncer, 0, Some(Event::Fact(Fact::ClusterSpeaks(Version::TWO))));
    assert_eq!(repair(&mut syncer, 10, true, None).1.left, [OTHER]);
    assert_eq!(repair(&mut syncer, 2000, false, None).1.left, [OTHER], "its copies do not answer yet");
    step(&mut syncer, 2000, Some(roots(&[])));
    assert_eq!(repair(&mut syncer, 2001, false, None).1.left, []);
}

#[test]
fn a_repair_does_not_count_what_was_asked_before_it() {
    let (mut syncer, asked) = asking();
    assert_eq!(repair(&mut syncer, 10, true, None).1.left, [OTHER]);
    assert_eq!(repair(&mut syncer, 20, false, differ(&asked, &[])).1.left, [OTHER], "of roots from before");
    let again = step(&mut syncer, 1600, None).remove(0);
    assert_eq!(repair(&mut syncer, 1601, false, differ(&again, &[])).1.left, []);
}

#[test]
fn copies_catch_up_however_often_a_repair_is_asked_for() {
    let (mut syncer, asked) = asking();
    let mut said = step(&mut syncer, 1, differ(&asked, &[1]));
    let mut caught_up = 0;
    for ms in (500..10_000).step_by(500) {
        said.extend(repair(&mut syncer, ms, true, None).0);
        for asked in core::mem::take(&mut said) {
            match asked.body {
                Body::Sync(SyncRequest::CatchUp { .. }) => caught_up += 1,
                _ => said.extend(step(&mut syncer, ms, differ(&asked, &[1]))),
            }
        }
    }
    assert!(caught_up > 0);
}

#[test]
fn a_repair_waits_for_a_copy_that_could_not_catch_up_at_once() {
    let (mut syncer, asked) = asking();
    step(&mut syncer, 1, differ(&asked, &[]));
    let (mut ms, mut refused) = (10, 0);
    let (mut said, _) = repair(&mut syncer, ms, true, None);
    while ms < 60_000 {
        ms += 100;
        let (more, reply) = repair(&mut syncer, ms, false, None);
        said.extend(more);
        if reply.left.is_empty() {
            break;
        }
        for asked in core::mem::take(&mut said) {
            let answer = match asked.body {
                Body::Sync(SyncRequest::CatchUp { .. }) if refused < 3 => {
                    refused += 1;
                    answer(&asked, Body::Refused(Refusal::Busy))
                }
                Body::Sync(SyncRequest::CatchUp { .. }) => {
                    refused += 1;
                    answer(&asked, Body::Synced(SyncReply::CaughtUp { keys: 1, bytes: 9 }))
                }
                _ => differ(&asked, if refused > 3 { &[] } else { &[1] }),
            };
            said.extend(step(&mut syncer, ms, answer));
        }
    }
    assert_eq!((refused, ms < 60_000), (4, true));
}

#[test]
fn only_its_own_node_says_that_a_copy_has_caught_up() {
    let (mut syncer, asked) = asking();
    step(&mut syncer, 1, differ(&asked, &[1]));
    let again = step(&mut syncer, 2000, None).remove(0);
    let catch_up = step(&mut syncer, 2001, differ(&again, &[1])).remove(0);
    let done = Body::Synced(SyncReply::CaughtUp { keys: u64::MAX, bytes: u64::MAX });
    let from_other = Envelope { to: asked.to, ..catch_up };
    step(&mut syncer, 2002, answer(&from_other, done));
    assert!(syncer.repaired.values().all(|repaired| repaired.keys == 0));
    assert_eq!(syncer.catching_up.len(), 1);
}

#[test]
fn trees_that_an_answer_was_lost_about_are_asked_about_again() {
    let many: Vec<(u16, u64)> = (0..8192).map(|partition| (partition, 1)).collect();
    let (mut syncer, asked) = asking_in(ring_of(8192), &many);
    let first = |asked: &Envelope| match &asked.body {
        Body::Sync(SyncRequest::CompareRoots { roots }) => roots[0].0.partition.0,
        other => panic!("{other:?}"),
    };
    assert_eq!(first(&asked), 0);
    assert!(step(&mut syncer, 2000, None).is_empty(), "it gives up on the answer");
    let asked = step(&mut syncer, 4000, None).remove(0);
    assert_eq!(first(&asked), 0);
    let next = step(&mut syncer, 4001, differ(&asked, &[])).remove(0);
    assert_eq!(first(&next), 4096);
    assert!(step(&mut syncer, 4002, differ(&next, &[])).is_empty());
}

#[test]
fn repair_status_reports_a_full_disk_until_it_has_space() {
    let (mut syncer, _) = asking();
    for (level, is_full) in [(RoomLevel::Low, true), (RoomLevel::Full, true), (RoomLevel::Enough, false)] {
        let room = Event::Fact(Fact::RoomChanged(anser_machine::Room { level, free_bytes: 0 }));
        assert_eq!(repair(&mut syncer, 1, false, Some(room)).1.is_full, is_full);
    }
}
