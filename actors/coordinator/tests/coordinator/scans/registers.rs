//! Single-step tests of the pages of a linearizable keyspace.

use super::{Stored, asked, list, page, request, scan, shown};
use crate::rig::*;
use anser_model::state::register::{Ballot, ProposingReplica, Register, Request, Room};
use anser_model::types::operation::{
    Command, Condition, Entry, Expiry, PieceCommand, Reply, Revision, Value,
};
use anser_model::{Hlc, KeyState, KeyspaceId, Level, RequestId, RingVersion};
use anser_proto::client::{Failure, Outcome};
use anser_proto::consensus::register::{ExecuteReply, RegisterAction, RegisterReply};
use anser_proto::queries::scan::{KeyContent, KeySelection, LARGE_STATE_BYTES, ScanRequest};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope, Refusal};
use bytes::Bytes;

/// The time at which the registers were written.
const WRITTEN: Hlc = Hlc((WALL_MS - 10) << 16);

/// Adopts a ring of `members` nodes in which `strict` is linearizable, and has `version` as its epoch.
fn adopt(rig: &mut Rig, members: u8, version: u64) -> Vec<Envelope> {
    let mut record = record(members);
    record.ring_version = RingVersion(version);
    record.keyspaces[1].since = RingVersion(version);
    record.linearizable.insert(KeyspaceId(2));
    rig.adopt(record)
}

fn rig() -> Rig {
    let mut rig = Rig::new();
    adopt(&mut rig, 3, 2);
    rig
}

/// A request whose level and `all_reachable` must be ignored.
fn bank() -> ScanRequest {
    let keys = KeySelection { keyspace: KeyspaceId(2), ..request().keys };
    ScanRequest {
        keyspace: name_of("strict"),
        keys,
        level: Some(Level::Count(1)),
        all_reachable: true,
        is_typed: false,
    }
}

/// A clean register after one proposal for each command.
fn register(commands: &[Command]) -> Register {
    let proposer = ProposingReplica {
        owner: 7,
        clock: WRITTEN,
        floor: Hlc(0),
        gc_generation: anser_model::GcGeneration(0),
        issued_max: WRITTEN,
        default_ttl_ms: None,
        value_bytes_max: 1 << 20,
        tick_ms: 0,
        confirmed_ms: None,
        reply_silence_ms: 300_000,
        room: Room::Enough,
    };
    let mut register = Register::default();
    register.propose(&proposer, None, &[]);
    for (command, seq) in commands.iter().zip(1..) {
        let rid = RequestId { writer: 1, seq };
        let commands = vec![command.clone()];
        register.propose(
            &proposer,
            Some(register.promised()),
            &[Request { rid, issued: WRITTEN, retry: false, commands, extension: None }],
        );
    }
    register
}

fn write(value: &'static str, expiry: Expiry) -> Command {
    Command::Put { value: Value::Bytes(value.into()), expiry, condition: Condition::None }
}

pub fn value(text: &'static str) -> KeyState {
    register(&[write(text, Expiry::Never)]).into()
}

/// A register with a promise and no proposal.
pub fn promise() -> KeyState {
    register(&[]).into()
}

/// Checks that the only message asks the sender of `listed` to confirm the owner in its listing.
fn confirmation(sent: Vec<Envelope>, listed: &Envelope) -> Envelope {
    let [sent] = sent.try_into().unwrap();
    let Body::Replicate(ReplicaRequest::Register(request)) = &sent.body else { panic!("{sent:?}") };
    let owner = u64::from(listed.to.node.0[0]);
    assert_eq!((sent.to, &request.action), (listed.to, &RegisterAction::Confirm { owner }));
    sent
}

fn confirm(rig: &mut Rig, sent: &Envelope) -> Vec<Envelope> {
    rig.answer(sent, Body::Replicated(ReplicaReply::Register(RegisterReply::Confirmed)))
}

/// Starts a page, and lists two replicas. Returns the request for the confirmation.
fn listed(rig: &mut Rig, first: &[Stored], second: &[Stored]) -> Envelope {
    let sent = scan(rig, bank());
    list_two(rig, sent, first, second)
}

/// Lists the anchor that `sent` asks, and then a second replica. Returns the request for the confirmation.
fn list_two(rig: &mut Rig, sent: Vec<Envelope>, first: &[Stored], second: &[Stored]) -> Envelope {
    let [anchor] = asked(sent, [true]);
    let [other] = asked(list(rig, &anchor, first, None), [true]);
    confirmation(list(rig, &other, second, None), &anchor)
}

/// The key that a message asks the local coordinator to read.
fn read_key(sent: &Envelope) -> String {
    let Body::ForwardExecute(execute) = &sent.body else { panic!("{sent:?}") };
    assert_eq!(sent.to, coordinator_of(1));
    assert!(matches!(execute.request.commands[..], [Command::Piece(PieceCommand::ReadUpTo(_))]));
    execute.key.to_string()
}

fn reply(rig: &mut Rig, read: &Envelope, outcome: Outcome) -> Vec<Envelope> {
    rig.answer_forward(read, WRITTEN, outcome)
}

pub fn decide(rig: &mut Rig, read: &Envelope, value: Option<Bytes>) -> Vec<Envelope> {
    let entry =
        value.map(|value| Entry { value: Value::Bytes(value), revision: Revision(9), expires_at_ms: None });
    let replies = vec![Reply::Value(entry)];
    reply(
        rig,
        read,
        Outcome::Executed(ExecuteReply {
            replies,
            replicas: 3,
            durable: 2,
            fallbacks: 0,
            ring_version: RingVersion(2),
        }),
    )
}

#[test]
fn agreed_keys_are_returned_with_revisions_only_after_the_confirmation() {
    let mut rig = rig();
    let deleted = register(&[write("x", Expiry::Never), Command::Delete { condition: Condition::None }]);
    let keys = [(4, "a", value("1")), (5, "deleted", deleted.into())];
    let asked = listed(&mut rig, &keys, &keys);
    assert_eq!(asked.to.node, node(1));
    let page = page(&confirm(&mut rig, &asked));
    assert_eq!((shown(&page), page.next, &page.unread), (vec!["a=1".into()], None, &vec![]));
    assert!(matches!(&page.entries[0].content, KeyContent::Values(only) if only[0].dot.counter == WRITTEN.0));
    assert_eq!(rig.machine.inflight(), 0);
}

#[test]
fn keys_that_differ_are_challenged_or_expired_are_read_through_consensus() {
    let mut rig = rig();
    let newer = register(&[write("old", Expiry::Never), write("undecided", Expiry::Never)]);
    let mut challenged = register(&[write("undecided", Expiry::Never)]);
    challenged.merge(&Register::promise(Ballot { time: Hlc::from_ms(WALL_MS), owner: 8 }));
    let common = [
        (4, "agreed", value("1")),
        (4, "challenged", challenged.into()),
        (5, "expired", register(&[write("lease", Expiry::AtMs(WALL_MS))]).into()),
        (6, "promised", promise()),
    ];
    let first =
        [&[(1, "differs", value("old")), (2, "first only", value("undecided"))], &common[..]].concat();
    let second =
        [&[(1, "differs", newer.into()), (3, "second only", value("undecided"))], &common[..]].concat();
    let asked = listed(&mut rig, &first, &second);
    let reads = confirm(&mut rig, &asked);
    let keys: Vec<String> = reads.iter().map(read_key).collect();
    assert_eq!(keys, ["differs", "first only", "second only", "challenged", "expired", "promised"]);

    assert_eq!(adopt(&mut rig, 3, 3), [], "the reads follow a new epoch themselves");
    assert_eq!(confirm(&mut rig, &asked), [], "a duplicate");
    for (read, value) in reads[1..].iter().zip([None, Some("2"), Some("3"), Some("renewed"), None]).rev() {
        assert_eq!(decide(&mut rig, read, value.map(Bytes::from)), []);
        assert_eq!(decide(&mut rig, read, Some("duplicate".into())), []);
    }
    let page = page(&decide(&mut rig, &reads[0], Some("old".into())));
    assert_eq!(shown(&page), ["differs=old", "second only=2", "agreed=1", "challenged=3", "expired=renewed"]);
}

#[test]
fn a_page_restarts_unless_its_anchor_confirms() {
    let interruptions: [fn(&mut Rig, &Envelope) -> Vec<Envelope>; 4] = [
        |rig, asked| {
            let changed = Body::Replicated(ReplicaReply::Register(RegisterReply::OwnerChanged));
            [rig.answer(asked, changed), rig.pass(10_000)].concat()
        },
        |rig, asked| [rig.refuse(asked, Refusal::Lost), rig.pass(10_000)].concat(),
        |rig, _| rig.pass(ANSWER_US / 8),
        |rig, _| adopt(rig, 3, 3),
    ];
    for interrupt in interruptions {
        let mut rig = rig();
        let keys = [(4, "lost", value("undecided"))];
        let first = listed(&mut rig, &keys, &keys);
        let restarted = interrupt(&mut rig, &first);
        let second = list_two(&mut rig, restarted, &[], &[]);
        assert_eq!(confirm(&mut rig, &first), [], "the confirmation of the earlier attempt");
        assert_eq!(page(&confirm(&mut rig, &second)).entries, []);
    }
}

#[test]
fn a_listing_requested_before_the_anchor_answered_does_not_count() {
    let mut rig = rig();
    let [late] = asked(scan(&mut rig, bank()), [true]);
    let [anchor] = asked(rig.pass(ANSWER_US / 8), [true]);
    let [third] = asked(list(&mut rig, &anchor, &[], None), [true]);
    assert!(![late.to, anchor.to].contains(&third.to));
    let [again] = asked(rig.refuse(&third, Refusal::NotServing), [true]);
    assert_eq!((again.to, list(&mut rig, &late, &[], None)), (late.to, vec![]));
    confirmation(list(&mut rig, &again, &[], None), &anchor);
}

#[test]
fn a_coordinator_without_a_replica_uses_a_remote_anchor_and_leaves_it_if_it_dies() {
    let mut rig = rig();
    adopt(&mut rig, 6, 3);
    rig.peers(&[4, 5, 6].map(|n| (n, PeerState::Alive)));
    let factor = &rig.record.keyspaces[1].replicas;
    let is_remote =
        |partition: &_| rig.record.placement.replicas(factor, *partition).all(|one| one.node != node(1));
    let partition = (0..16).map(anser_model::PartitionId).find(is_remote).unwrap();
    let request = ScanRequest { keys: KeySelection { partition, ..bank().keys }, ..bank() };
    let keys = [(4, "a", value("1"))];
    let sent = scan(&mut rig, request);
    let first = list_two(&mut rig, sent, &keys, &keys);
    let sent = rig.peers(&[(first.to.node.0[0], PeerState::Dead)]);
    let second = list_two(&mut rig, sent, &keys, &keys);
    assert_eq!(shown(&page(&confirm(&mut rig, &second))), ["a=1"]);
}

#[test]
fn a_page_fails_without_a_majority_or_if_a_read_fails() {
    let mut rig = rig();
    let asked = listed(&mut rig, &[(4, "a", promise())], &[]);
    let reads = confirm(&mut rig, &asked);
    let unavailable = Outcome::Failed(Failure::Unavailable { needed: 2, alive: 1 });
    assert_eq!(outcome(&reply(&mut rig, &reads[0], unavailable.clone())), unavailable);
    rig.peers(&[(2, PeerState::Dead), (3, PeerState::Dead)]);
    assert_eq!(outcome(&scan(&mut rig, bank())), unavailable);
}

#[test]
fn a_page_ends_early_after_many_reads_or_a_value_that_has_grown() {
    for (value, returned) in [(vec![b'x'], 64), (vec![b'x'; LARGE_STATE_BYTES], 1)] {
        let mut rig = rig();
        let undecided = |position| -> Stored { (position, format!("k{position}").leak(), promise()) };
        let mut keys: Vec<Stored> = (1..=70).map(undecided).collect();
        keys.insert(64, (65, "agreed", self::value("1")));
        let asked = listed(&mut rig, &keys, &keys);
        let reads = confirm(&mut rig, &asked);
        assert_eq!(reads.len(), 64);
        let sent: Vec<_> =
            reads.iter().flat_map(|read| decide(&mut rig, read, Some(value.clone().into()))).collect();
        let page = page(&sent);
        assert_eq!((page.entries.len(), page.next), (returned, Some(returned as u32 + 1)));
    }
}
