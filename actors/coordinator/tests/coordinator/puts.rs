//! Single-step tests of minting, replication and the outcome of puts.

mod expiry;
mod future_timestamps;
mod replacing;
mod timelines;

use crate::rig::*;
use anser_machine::{Count, Event, Fact, Machine, Op, OutcomeKind, ReplicaSummary};
use anser_model::state::Supersedes;
use anser_model::{
    GcGeneration, Hlc, KeyspaceId, Level, NodeId, RingVersion, Token, VersionBody, minter_order,
};
use anser_proto::client::{ClientReply, ClientRequest, ContextArg, Failure, Outcome, PutReply, PutRequest};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Address, Body, Envelope, Refusal, Role};
use std::sync::Arc;

const UNKNOWN: fn(u32) -> Outcome = |acked| Outcome::Failed(Failure::Unknown { acked, needed: 2 });

fn forward_reply(outcome: Outcome) -> Body {
    Body::ForwardPutReply(ClientReply { clock: anser_model::Hlc(0), outcome })
}

fn done(outcome: Outcome) -> PutReply {
    match outcome {
        Outcome::Put(reply) => reply,
        other => panic!("the put failed: {other:?}"),
    }
}

/// Mints a put at node 1, and returns the mint request and the store requests.
fn minted_put(rig: &mut Rig) -> (Envelope, Vec<Envelope>) {
    let request = put_minted_by(true);
    let mint = rig.put(request.clone()).remove(0);
    let stores = rig.minted(&mint, &minted(&request));
    (mint, stores)
}

#[test]
fn put_succeeds_once_a_quorum_is_durable() {
    let mut rig = Rig::new();
    let request = put_minted_by(true);
    let sent = rig.put(request.clone());
    assert_eq!(brief(&sent), [(1, "mint")]);
    let Body::Replicate(ReplicaRequest::MintVersion { place, write, .. }) = &sent[0].body else { panic!() };
    assert_eq!((sent[0].to.role, sent[0].to.slot), (Role::Replica, u32::from(place.partition.0)));
    assert_eq!((place.keyspace, write.rid, sent[0].op.generation), (KeyspaceId(1), request.rid, 4));

    let state = minted(&request);
    let stores = rig.minted(&sent[0], &state);
    assert_eq!(sorted(&stores), [(2, "store"), (3, "store")]);
    assert!(rig.durable(&stores[0]).is_empty(), "one is not enough");
    assert!(rig.durable(&stores[0]).is_empty(), "a duplicate does not count");
    rig.tick = rig.tick.plus_us(200);
    let reply = done(outcome(&rig.durable(&sent[0])));
    assert_eq!(reply.receipt, majority_receipt(Level::Quorum));
    let token = Token::open(&reply.context, &[MAC_KEY], KeyspaceId(1), &request.key).unwrap();
    assert_eq!(token, Token::of(&state));
    assert!(rig.durable(&stores[1]).is_empty(), "late");
    assert_eq!((rig.machine.inflight(), rig.pass(TIMEOUT_US).len()), (0, 0));
    let count = Count::Request {
        op: Op::Put,
        keyspace: Some(KeyspaceId(1)),
        outcome: OutcomeKind::Ok,
        us: 200,
        request_bytes: request.payload_bytes(),
        reply_bytes: reply.context.len(),
    };
    assert_eq!(rig.counts, [count]);
}

#[test]
fn returned_context_does_not_cover_unseen_siblings() {
    let mut rig = Rig::new();
    let request = PutRequest { context: ContextArg::Sibling, ..put_minted_by(true) };
    let mint = rig.put(request.clone()).remove(0);
    let mut state = minted(&request);
    state.merge(&super::rig::state(&[(2, "other")]));
    let stores = rig.minted(&mint, &state);
    rig.durable(&mint);
    let reply = done(outcome(&rig.durable(&stores[0])));
    let token = Token::open(&reply.context, &[MAC_KEY], KeyspaceId(1), &request.key).unwrap();
    assert_eq!(token, Token::of(&minted(&request)), "the context omits the sibling");
}

#[test]
fn one_message_acknowledges_several_puts() {
    let mut rig = Rig::new();
    let [(mint, _), (other, _)] = [(); 2].map(|()| minted_put(&mut rig));
    let seqs = vec![mint.op.seq, other.op.seq, u64::MAX];
    let all = Body::Replicated(ReplicaReply::DurableAll { seqs });
    assert!(rig.answer(&mint, all.clone()).is_empty(), "one replica is not enough");
    let second = Envelope { to: Address { node: node(2), ..mint.to }, ..mint.clone() };
    let answers = rig.answer(&second, all);
    assert_eq!(answers.len(), 2);
    assert!(answers.iter().all(|answer| matches!(&answer.body, Body::ClientReply(_))));
    assert_eq!(rig.machine.inflight(), 0);
}

#[test]
fn ack_that_overtakes_the_mint_reply_counts() {
    let mut rig = Rig::new();
    let request = put_minted_by(true);
    let mint = rig.put(request.clone()).remove(0);
    assert!(rig.durable(&mint).is_empty());
    let stores = rig.minted(&mint, &minted(&request));
    assert_eq!(done(outcome(&rig.durable(&stores[0]))).receipt.durable, 2);
}

#[test]
fn invalid_put_is_refused_before_any_replica_is_asked() {
    let asks = |request| {
        let mut rig = Rig::new();
        let sent = rig.put(request);
        assert_eq!((sent.len(), rig.machine.inflight()), (1, 0));
        outcome(&sent)
    };
    let long = VersionBody::Value(bytes::Bytes::from_static(&[0; 11]));
    let table = [
        (PutRequest { keyspace: name_of("other"), ..put(1, "v") }, Failure::UnknownKeyspace),
        (PutRequest { body: long, ..put(1, "v") }, Failure::ValueTooLarge { limit: 10 }),
        (
            PutRequest { level: Some(Level::Count(4)), ..put(1, "v") },
            Failure::UnmeetableLevel { asked: 4, there: 3 },
        ),
        (PutRequest { keyspace: name_of("careful"), ..put(1, "v") }, Failure::ContextNeeded),
    ];
    for (request, failure) in table {
        assert_eq!(asks(request), Outcome::Failed(failure));
    }
    let forged = Token::of(&state(&[(1, "a")])).seal(&[8; 32], KeyspaceId(1), &key("k"));
    for text in [forged, "rubbish".to_owned()] {
        let request = PutRequest { context: ContextArg::Token(text), ..put(1, "v") };
        let Outcome::Failed(Failure::BadContext(text)) = asks(request) else { panic!() };
        assert!(text.contains("context"), "{text}");
    }
    assert_eq!(outcome(&Rig::without_ring().put(put(1, "v"))), Outcome::Failed(Failure::NotReady));
}

#[test]
fn operations_in_flight_are_bounded() {
    let mut rig = Rig::new();
    for _ in 0..4 {
        assert_eq!(rig.put(put_minted_by(true)).len(), 1);
    }
    assert_eq!(outcome(&rig.put(put_minted_by(true))), Outcome::Failed(Failure::Overloaded));
    assert_eq!(outcome(&rig.get(get())), Outcome::Failed(Failure::Overloaded));
    assert_eq!(brief(&rig.pass(TIMEOUT_US)).iter().filter(|(_, what)| *what == "client_reply").count(), 4);
    assert_eq!((rig.machine.inflight(), rig.machine.next_timeout()), (0, None));
}

#[test]
fn unavailable_level_sends_nothing_and_suspects_still_count() {
    let mut rig = Rig::new();
    rig.peers(&[(2, PeerState::Dead), (3, PeerState::Dead)]);
    let sent = rig.put(put_minted_by(true));
    assert_eq!(outcome(&sent), Outcome::Failed(Failure::Unavailable { needed: 2, alive: 1 }));
    assert_eq!(rig.counts[0], Count::QuorumShortfall(Op::Put));
    rig.peers(&[(3, PeerState::Suspect)]);
    let (mint, stores) = minted_put(&mut rig);
    assert_eq!(brief(&stores), [(3, "store")], "dead replicas are skipped");
    rig.durable(&mint);
    assert_eq!(done(outcome(&rig.durable(&stores[0]))).receipt.durable, 2);
}

#[test]
fn losing_the_quorum_after_minting_is_immediately_unknown() {
    let mut rig = Rig::new();
    let (mint, stores) = minted_put(&mut rig);
    let dead = stores[0].to.node.0[0];
    assert!(rig.peers(&[(dead, PeerState::Dead)]).is_empty(), "two are left");
    let other = stores[1].to.node.0[0];
    assert_eq!(outcome(&rig.peers(&[(other, PeerState::Dead)])), UNKNOWN(0));
    assert!(rig.durable(&mint).is_empty());
}

#[test]
fn silence_becomes_unknown_shortly_before_the_deadline() {
    let mut rig = Rig::new();
    let (mint, _) = minted_put(&mut rig);
    rig.durable(&mint);
    assert!(rig.pass(ANSWER_US - 1).is_empty());
    assert_eq!(outcome(&rig.pass(1)), UNKNOWN(1));
    assert_eq!(rig.counts[0], Count::QuorumShortfall(Op::Put));
}

#[test]
fn a_busy_replica_is_asked_again_and_a_failed_one_is_not() {
    let mut rig = Rig::new();
    let (_, stores) = minted_put(&mut rig);
    assert!(rig.refuse(&stores[0], Refusal::Busy).is_empty());
    let again = rig.pass(4_000);
    assert_eq!(brief(&again), [(stores[0].to.node.0[0], "store")]);
    assert!(rig.refuse(&again[0], Refusal::DiskFailed).is_empty());
    assert_eq!(outcome(&rig.refuse(&stores[1], Refusal::DiskFailed)), UNKNOWN(0));
}

#[test]
fn newer_gc_generation_reloads_and_resends_the_state() {
    let mut rig = Rig::new();
    let (mint, stores) = minted_put(&mut rig);
    rig.durable(&mint);
    let reload = rig.refuse(&stores[0], Refusal::StaleGcGeneration(GcGeneration(3)));
    assert_eq!(brief(&reload), [(1, "full")]);
    assert!(rig.refuse(&stores[1], Refusal::StaleGcGeneration(GcGeneration(3))).is_empty(), "once");
    let state = minted(&put_minted_by(true)).encode();
    let again = rig
        .answer(&reload[0], Body::Replicated(ReplicaReply::State { state, gc_generation: GcGeneration(3) }));
    assert_eq!(again.len(), 2);
    for store in &again {
        assert_eq!(stored_at(store).gc_generation, GcGeneration(3));
    }
    assert_eq!(done(outcome(&rig.durable(&again[1]))).receipt.durable, 2);
}

#[test]
fn state_is_replicated_in_the_gc_generation_of_its_mint() {
    let mut rig = Rig::new();
    let request = put_minted_by(true);
    let mint = rig.put(request.clone()).remove(0);
    let read = rig.get(get()).remove(0);
    let ahead = ReplicaReply::State { state: state(&[]).encode(), gc_generation: GcGeneration(4) };
    rig.answer(&read, Body::Replicated(ahead));
    let reply = ReplicaReply::Minted { state: minted(&request).encode(), gc_generation: GcGeneration(3) };
    let stores = rig.answer(&mint, Body::Replicated(reply));
    assert_eq!(stores.len(), 2);
    for store in stores {
        assert_eq!(stored_at(&store).gc_generation, GcGeneration(3));
    }
}

#[test]
fn reloaded_state_without_the_write_makes_the_put_unknown() {
    let mut rig = Rig::new();
    let (_, stores) = minted_put(&mut rig);
    let reload = rig.refuse(&stores[0], Refusal::StaleGcGeneration(GcGeneration(1)));
    assert_eq!(outcome(&rig.full(&reload[0], &state(&[(2, "other")]))), UNKNOWN(0));
}

/// Otherwise the quorum would include a replica that no longer has the write.
#[test]
fn local_data_loss_requires_a_new_local_ack() {
    let mut rig = Rig::new();
    let (mint, stores) = minted_put(&mut rig);
    assert!(rig.durable(&mint).is_empty());
    let Body::Replicate(ReplicaRequest::MintVersion { place, .. }) = &mint.body else { panic!() };
    let hole_partitions = [place.partition].into();
    let copies = Arc::new(ReplicaSummary { hole_partitions, holes_found: 1, ..ReplicaSummary::default() });
    let again = rig.handle(Event::Fact(Fact::ReplicasChanged { shard: 0, copies }));
    assert_eq!(brief(&again), [(1, "store")]);
    assert!(rig.durable(&mint).is_empty(), "an acknowledgement from before the loss");
    assert!(rig.durable(&stores[0]).is_empty(), "one remote replica is not enough");
    assert_eq!(done(outcome(&rig.durable(&again[0]))).receipt.durable, 2);
}

#[test]
fn another_minter_takes_over_with_the_same_request_id() {
    let mut rig = Rig::new();
    let request = put_minted_by(false);
    let nodes: Vec<NodeId> = (1..=3).map(node).collect();
    let order = minter_order(request.rid, &nodes);
    let forward = rig.put(request.clone());
    let expected = [(order[0].0[0], "forward_put")];
    assert_eq!(brief(&forward), expected);
    let Body::ForwardPut(first) = &forward[0].body else { panic!() };
    assert!(!first.retry && first.level == Some(Level::Quorum));

    // The first attempt may still mint, so the second is marked as a retry.
    let next = rig.pass(ANSWER_US / 3);
    assert_eq!(next[0].to.node, order[1]);
    match &next[0].body {
        Body::ForwardPut(second) => assert!(second.retry && second.rid == request.rid),
        Body::Replicate(ReplicaRequest::MintVersion { write, .. }) => assert_eq!(write.rid, request.rid),
        other => panic!("{other:?}"),
    }
    // A late success of the first attempt still completes the put.
    let reply = PutReply { context: "c".into(), receipt: majority_receipt(Level::Quorum) };
    let sent = rig.answer(&forward[0], forward_reply(Outcome::Put(reply.clone())));
    assert_eq!(outcome(&sent), Outcome::Put(reply));
}

#[test]
fn mint_reply_from_an_unasked_node_is_ignored() {
    let mut rig = Rig::new();
    let request = put_minted_by(false);
    let forward = rig.put(request.clone()).remove(0);
    let receipt = majority_receipt(Level::Quorum);
    let reply = forward_reply(Outcome::Put(PutReply { context: "c".into(), receipt }));
    let other = Envelope { to: coordinator_of(5 - forward.to.node.0[0]), ..forward.clone() };
    assert!(rig.answer(&other, reply.clone()).is_empty());
    let own = Address { node: node(1), role: Role::Replica, slot: 0 };
    assert!(rig.minted(&Envelope { to: own, ..forward.clone() }, &minted(&request)).is_empty());
    assert_eq!(rig.answer(&forward, reply).len(), 1);
}

#[test]
fn blind_write_supersedes_by_age() {
    for retry in [false, true] {
        let mut rig = Rig::new();
        let sent = rig.put(PutRequest { retry, ..put_minted_by(true) });
        let write = write_of(&sent[0]);
        assert_eq!((&write.seen, write.retry), (&Supersedes::Older, retry));
    }
}

#[test]
fn write_must_be_newer_than_its_context() {
    let shown = state(&[(1, "a")]);
    let context = ContextArg::Token(Token::of(&shown).seal(&MAC_KEY, KeyspaceId(1), &key("k")));
    let node_ms = shown.newest().ms() + 1;
    for (issued, expected) in [(shown.newest(), true), (Hlc::from_ms(node_ms), false)] {
        let request = PutRequest { issued, context: context.clone(), ..put_minted_by(true) };
        let sent = Rig::new().put(request);
        let refused = brief(&sent)[0].1 == "client_reply"
            && outcome(&sent) == Outcome::Failed(Failure::BadClock { node_ms });
        assert_eq!(refused, expected, "{issued:?}");
    }
}

#[test]
fn definite_refusals_end_as_failed_and_an_open_attempt_as_unknown() {
    for open in [false, true] {
        let mut rig = Rig::new();
        let mut sent = rig.put(put_minted_by(false));
        let mut asked = 0;
        while !brief(&sent).iter().any(|(_, what)| *what == "client_reply") {
            asked += 1;
            let own = sent[0].to.role == Role::Replica;
            let refusal = if open && asked == 1 { Refusal::Crashed } else { Refusal::Busy };
            let body = forward_reply(Outcome::Failed(Failure::Overloaded));
            sent = if own || refusal != Refusal::Busy {
                rig.refuse(&sent[0], refusal)
            } else {
                rig.answer(&sent[0], body)
            };
            if sent.is_empty() {
                sent = rig.pass(1_000_000);
            }
        }
        if open {
            assert_eq!(outcome(&sent), UNKNOWN(0));
        } else {
            assert_eq!((asked, outcome(&sent)), (3, Outcome::Failed(Failure::Overloaded)));
        }
        assert_eq!(rig.machine.inflight(), 0);
    }
}

#[test]
fn replica_refusal_fails_a_first_attempt_and_leaves_a_retry_unknown() {
    let table = [
        (Refusal::TooOld, Failure::TooOld),
        (Refusal::BadClock, Failure::BadClock { node_ms: WALL_MS }),
        (Refusal::ClockBehind(Hlc::from_ms(7)), Failure::BadClock { node_ms: 8 }),
        (Refusal::TooManySiblings, Failure::TooManySiblings),
    ];
    for (refusal, failure) in table {
        for retry in [false, true] {
            let mut rig = Rig::new();
            let request = PutRequest { retry, ..put_minted_by(true) };
            let mint = rig.put(request).remove(0);
            let expected = if retry { UNKNOWN(0) } else { Outcome::Failed(failure.clone()) };
            assert_eq!(outcome(&rig.refuse(&mint, refusal)), expected, "{refusal:?} {retry}");
        }
    }
}

#[test]
fn a_forwarded_put_is_minted_here_or_nowhere() {
    let mut rig = Rig::new();
    let request = put_minted_by(false);
    let sent = rig.forwarded(request.clone());
    assert_eq!(brief(&sent), [(1, "mint")]);
    let stores = rig.minted(&sent[0], &minted(&request));
    rig.durable(&stores[0]);
    let reply = rig.durable(&stores[1]);
    assert_eq!((reply[0].to, done(outcome(&reply)).receipt.durable), (coordinator_of(2), 2));
    assert!(rig.counts.is_empty(), "only the client's coordinator counts the request");

    let sent = rig.forwarded(put(99, "v"));
    assert_eq!(outcome(&rig.refuse(&sent[0], Refusal::NotServing)), Outcome::Failed(Failure::NotReady));
}

#[test]
fn requests_for_other_actors_are_refused() {
    let mut rig = Rig::new();
    for request in [ClientRequest::DescribeRing, ClientRequest::DescribeCluster] {
        let sent = rig.client(request);
        assert_eq!(sent[0].body, Body::Refused(Refusal::NotAllowed));
    }
}

#[test]
fn ring_change_with_the_same_epoch_keeps_acks() {
    let mut rig = Rig::new();
    let (mint, stores) = minted_put(&mut rig);
    rig.durable(&mint);
    assert!(rig.change_ring(|_| {}).is_empty());
    assert_eq!(done(outcome(&rig.durable(&stores[0]))).receipt.durable, 2);
}

#[test]
fn another_epoch_drops_acks() {
    let mut rig = Rig::new();
    let (mint, stores) = minted_put(&mut rig);
    rig.durable(&mint);
    let sent = rig.change_epoch();
    assert_eq!(
        (sent.len(), sent[0].to.node),
        (1, sent[0].from.node),
        "the local replica stores the state first"
    );
    assert!(rig.durable(&stores[0]).is_empty(), "an acknowledgement from the previous epoch");
    let sent = rig.durable(&sent[0]);
    assert_eq!(sent.len(), 2);
    assert!(sent.iter().all(|envelope| envelope.ring_version == RingVersion(2)));
    assert_eq!(done(outcome(&rig.durable(&sent[1]))).receipt.durable, 2);
}

#[test]
fn a_put_past_the_sibling_limits_fails_definitely_only_if_every_attempt_was_refused() {
    let refused = Outcome::Failed(Failure::TooManySiblings);
    for (retry, slow_minter, expected) in [
        (false, Refusal::TooManySiblings, refused),
        (false, Refusal::Crashed, UNKNOWN(0)),
        (true, Refusal::TooManySiblings, UNKNOWN(0)),
    ] {
        let mut entry = Rig::new();
        let mut second = Rig::new();
        let slow_mint = entry.put(PutRequest { retry, ..put_minted_by(true) }).remove(0);
        let forward = entry.pass(ANSWER_US / 3).remove(0);
        let Body::ForwardPut(request) = forward.body.clone() else { panic!("{forward:?}") };
        let mint = second.forwarded(*request).remove(0);
        let reply = outcome(&second.refuse(&mint, Refusal::TooManySiblings));
        assert_eq!(entry.answer(&forward, forward_reply(reply)), [], "the first attempt may still mint");
        assert_eq!(outcome(&entry.refuse(&slow_mint, slow_minter)), expected);
    }
}
