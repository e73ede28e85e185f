//! Single-step tests of puts whose minter has missed a timestamp from a wrong clock (I-337, I-338).

use super::minted_put;
use crate::rig::*;
use anser_model::state::{Supersedes, Write};
use anser_model::{
    DotAuthor, GcGeneration, Hlc, InstanceId, KeyState, KeyspaceId, Level, RequestId, RingVersion, Token,
    VersionBody,
};
use anser_proto::client::{
    ClientReply, ContextArg, Failure, GetRequest, Outcome, PutReceipt, PutReply, PutRequest,
};
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Envelope, Refusal};

const HOUR_AHEAD_MS: u64 = WALL_MS + 3_600_000;
const HIDDEN: Body = Body::Replicated(ReplicaReply::Hidden);
const HIDDEN_OUTCOME: Outcome = Outcome::Failed(Failure::Hidden { acked: 1, needed: 2 });

/// The state after a blind write of node 2. A later write has a higher dot.
fn written_at(ms: u64) -> KeyState {
    let write = Write {
        rid: RequestId { writer: 2, seq: ms },
        issued: Hlc::from_ms(ms),
        expires: None,
        body: VersionBody::Value("ahead".into()),
        seen: Supersedes::Older,
        retry: false,
    };
    let mut state = KeyState::default();
    state.mint(DotAuthor { node: node(2), life: InstanceId(1) }, ms, &write).unwrap();
    state
}

/// Answers a read of the local replica and another one, whose states differ. Returns the last messages.
fn answer_read(rig: &mut Rig, mut sent: Vec<Envelope>, own: &KeyState, other: &KeyState) -> Vec<Envelope> {
    loop {
        let is_read = |(_, label): &(u8, &str)| ["digest", "full"].contains(label);
        let Some(at) = brief(&sent).iter().position(is_read) else { return sent };
        let (node, label) = brief(&sent)[at];
        let request = sent.remove(at);
        let state = if node == 1 { own } else { other };
        sent.extend(if label == "full" { rig.full(&request, state) } else { rig.digest(&request, state) });
    }
}

/// The outcome that follows a repair of the local replica.
fn outcome_after_repair(sent: &[Envelope]) -> Outcome {
    assert_eq!(brief(sent)[0], (1, "store"));
    outcome(&sent[sent.len() - 1..])
}

#[test]
fn hidden_put_repairs_its_minter_and_is_unknown_whoever_else_acknowledges() {
    let mut rig = Rig::new();
    let (mint, stores) = minted_put(&mut rig);
    assert!(rig.durable(&mint).is_empty());
    let read = rig.answer(&stores[0], HIDDEN);
    assert!(rig.durable(&stores[1]).is_empty());
    let sent = answer_read(&mut rig, read, &KeyState::default(), &written_at(HOUR_AHEAD_MS));
    assert_eq!(outcome_after_repair(&sent), HIDDEN_OUTCOME);
}

#[test]
fn forwarded_put_that_is_hidden_goes_to_no_other_minter() {
    let mut rig = Rig::new();
    let forward = rig.put(put_minted_by(false)).remove(0);
    let reply = ClientReply { clock: Hlc::default(), outcome: HIDDEN_OUTCOME };
    assert_eq!(outcome(&rig.answer(&forward, Body::ForwardPutReply(reply))), HIDDEN_OUTCOME);
}

/// I-368: the retry of a put is not acknowledged if its minter's clock is over two seconds ahead of the
/// coordinator's, or the coordinator's of the SDK's. Also checked by
/// `retried_put_is_not_acknowledged_by_a_node_whose_clock_is_ahead`.
#[test]
fn retry_is_not_acknowledged_by_a_minter_whose_clock_is_ahead() {
    for (retry, clock_ms, is_hidden) in
        [(true, HOUR_AHEAD_MS, true), (true, WALL_MS, false), (false, HOUR_AHEAD_MS, false)]
    {
        let mut rig = Rig::new();
        let forward = rig.put(PutRequest { retry, ..put_minted_by(false) }).remove(0);
        let receipt =
            PutReceipt { replicas: 3, durable: 2, fallbacks: 0, step: RingVersion(1), level: Level::Quorum };
        let done = Outcome::Put(PutReply { context: String::new(), receipt });
        let reply = ClientReply { clock: Hlc::from_ms(clock_ms), outcome: done.clone() };
        let expected =
            if is_hidden { Outcome::Failed(Failure::Hidden { acked: 0, needed: 2 }) } else { done };
        assert_eq!(outcome(&rig.answer(&forward, Body::ForwardPutReply(reply))), expected);
    }
}

#[test]
fn retry_is_hidden_if_its_minted_state_has_a_future_timestamp() {
    let mut rig = Rig::new();
    let mint = rig.put(PutRequest { retry: true, ..put_minted_by(true) }).remove(0);
    let minted = ReplicaReply::Minted {
        state: written_at(HOUR_AHEAD_MS).encode(),
        gc_generation: GcGeneration::default(),
    };
    let stores = rig.answer(&mint, Body::Replicated(minted));
    assert!(rig.durable(&mint).is_empty());
    assert_eq!(outcome(&rig.durable(&stores[0])), HIDDEN_OUTCOME);
}

#[test]
fn refused_put_is_told_the_newest_timestamp_of_its_quorum() {
    let mut rig = Rig::new();
    let mint = rig.put(put_minted_by(true)).remove(0);
    let read = rig.refuse(&mint, Refusal::ClockBehind(Hlc::from_ms(HOUR_AHEAD_MS)));
    let sent = answer_read(&mut rig, read, &written_at(HOUR_AHEAD_MS), &written_at(HOUR_AHEAD_MS + 2));
    assert_eq!(
        outcome_after_repair(&sent),
        Outcome::Failed(Failure::BadClock { node_ms: HOUR_AHEAD_MS + 3 })
    );
}

#[test]
fn put_with_an_outdated_context_is_told_the_newest_timestamp_too() {
    let mut rig = Rig::new();
    let token = Token::of(&written_at(HOUR_AHEAD_MS)).seal(&MAC_KEY, KeyspaceId(1), &key("k"));
    let read = rig.put(PutRequest { context: ContextArg::Token(token), ..put_minted_by(true) });
    let newer = written_at(HOUR_AHEAD_MS + 2);
    let sent = answer_read(&mut rig, read, &newer, &newer);
    assert_eq!(outcome(&sent), Outcome::Failed(Failure::BadClock { node_ms: HOUR_AHEAD_MS + 3 }));
}

#[test]
fn refusal_in_a_strict_keyspace_needs_no_more_replicas_than_the_put() {
    let mut rig = Rig::new();
    let put = PutRequest { keyspace: name_of("strict"), level: Some(Level::Count(1)), ..put_minted_by(true) };
    let mint = rig.put(put).remove(0);
    let read = rig.refuse(&mint, Refusal::ClockBehind(Hlc::from_ms(HOUR_AHEAD_MS)));
    assert_eq!(brief(&read), [(1, "full")]);
    let sent = rig.full(&read[0], &written_at(HOUR_AHEAD_MS));
    assert_eq!(outcome(&sent), Outcome::Failed(Failure::BadClock { node_ms: HOUR_AHEAD_MS + 1 }));
}

#[test]
fn refused_put_fails_without_a_timestamp_if_its_quorum_is_silent() {
    let mut rig = Rig::new();
    let mint = rig.put(put_minted_by(true)).remove(0);
    rig.refuse(&mint, Refusal::ClockBehind(Hlc::from_ms(HOUR_AHEAD_MS)));
    let sent = rig.pass(10_000_000);
    let failure = outcome(&sent[sent.len() - 1..]);
    assert!(matches!(failure, Outcome::Failed(Failure::Unavailable { .. })), "{failure:?}");
}

#[test]
fn put_is_unknown_if_its_reloaded_state_has_a_future_timestamp() {
    let mut rig = Rig::new();
    let (_, stores) = minted_put(&mut rig);
    let reload = rig.refuse(&stores[0], Refusal::StaleGcGeneration(GcGeneration(3))).remove(0);
    let mut reloaded = minted(&put_minted_by(true));
    reloaded.merge(&written_at(HOUR_AHEAD_MS));
    assert_eq!(
        outcome(&rig.full(&reload, &reloaded)),
        Outcome::Failed(Failure::Hidden { acked: 0, needed: 2 })
    );
}

#[test]
fn strict_read_counts_a_replica_that_has_stored_a_hidden_state() {
    let mut rig = Rig::new();
    let read = rig.get(GetRequest { keyspace: name_of("strict"), level: Some(Level::Count(1)), ..get() });
    let stores = rig.full(&read[0], &state(&[(1, "v")]));
    assert_eq!(sorted(&stores), [(2, "store"), (3, "store")]);
    assert!(rig.answer(&stores[0], HIDDEN).is_empty());
    assert!(matches!(outcome(&rig.answer(&stores[1], HIDDEN)), Outcome::Get(_)));
}
