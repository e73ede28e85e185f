//! Single-step tests of quorum reads, hedging and read repair.

use crate::rig::*;
use anser_machine::{Count, Machine, Op};
use anser_model::{GcGeneration, KeyState, KeyspaceId, Level, RingVersion, Token};
use anser_proto::client::{Failure, GetReceipt, GetReply, GetRequest, Outcome};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope, Refusal};

fn got(outcome: Outcome) -> GetReply {
    match outcome {
        Outcome::Get(reply) => reply,
        other => panic!("the get failed: {other:?}"),
    }
}

fn values(reply: &GetReply) -> Vec<&[u8]> {
    reply.versions.iter().map(|version| version.value.as_ref()).collect()
}

/// Starts a get, and returns its requests: one to node 1 for the full state, and one for a digest.
fn asked(rig: &mut Rig, request: GetRequest) -> (Envelope, Envelope) {
    let mut sent = rig.get(request);
    assert_eq!(brief(&sent)[0], (1, "full"));
    assert_eq!((sent.len(), brief(&sent)[1].1), (2, "digest"));
    let digest = sent.remove(1);
    (sent.remove(0), digest)
}

#[test]
fn matching_answers_complete_the_get() {
    let mut rig = Rig::new();
    let (full, digest) = asked(&mut rig, get());
    let state = state(&[(1, "v")]);
    assert!(rig.digest(&digest, &state).is_empty());
    assert!(rig.digest(&digest, &state).is_empty(), "a duplicate");
    let reply = got(outcome(&rig.full(&full, &state)));
    assert_eq!(values(&reply), [b"v"]);
    assert_eq!((reply.versions[0].written_at_ms, reply.versions[0].expires_at_ms), (WALL_MS, None));
    let receipt =
        GetReceipt { replicas: 3, answered: 2, fallbacks: 0, step: RingVersion(1), level: Level::Quorum };
    assert_eq!(reply.receipt, receipt);
    let token = Token::open(&reply.context, &[MAC_KEY], KeyspaceId(1), &key("k")).unwrap();
    assert_eq!(token, Token::of(&state));
    assert_eq!(rig.counts[0], Count::Siblings(1));
    assert_eq!((rig.machine.inflight(), rig.machine.next_timeout()), (0, None));
}

#[test]
fn waiting_gets_hold_large_states_only_within_their_budget() {
    let mut rig = Rig::with_read_budget(50_000);
    let value: &'static str = "v".repeat(100_000).leak();
    let large = state(&[(1, value)]);
    let [first, refused, small, later] = [(); 4].map(|()| asked(&mut rig, get()));
    assert!(rig.full(&first.0, &large).is_empty(), "a sole state always fits");
    assert_eq!(outcome(&rig.full(&refused.0, &large)), Outcome::Failed(Failure::Overloaded));
    assert!(rig.full(&small.0, &state(&[(1, "v")])).is_empty());
    got(outcome(&rig.digest(&first.1, &large)));
    assert!(rig.full(&later.0, &large).is_empty());
}

#[test]
fn missing_key_returns_a_context() {
    for keyspace in ["default", "strict"] {
        let mut rig = Rig::new();
        let (full, digest) = asked(&mut rig, GetRequest { keyspace: name_of(keyspace), ..get() });
        rig.full(&full, &KeyState::default());
        let reply = got(outcome(&rig.digest(&digest, &KeyState::default())));
        assert!(reply.versions.is_empty() && !reply.context.is_empty());
    }
}

#[test]
fn different_answers_are_merged_and_repaired() {
    let mut rig = Rig::new();
    let (full, digest) = asked(&mut rig, get());
    let old = state(&[(1, "a")]);
    let new = state(&[(1, "a"), (2, "b")]);
    rig.full(&full, &old);
    let fetch = rig.digest(&digest, &new);
    assert_eq!(brief(&fetch), [(digest.to.node.0[0], "full")]);
    let sent = rig.full(&fetch[0], &new);
    assert_eq!(brief(&sent), [(1, "store"), (1, "client_reply")], "only the stale replica is repaired");
    let Body::Replicate(ReplicaRequest::StoreState { state: repair, .. }) = &sent[0].body else { panic!() };
    assert_eq!(*repair, new.encode());
    assert_eq!(values(&got(outcome(&sent))), [b"a", b"b"]);
    assert!(rig.counts.contains(&Count::ReadRepair) && rig.counts.contains(&Count::Siblings(2)));
    assert!(rig.durable(&sent[0]).is_empty() && rig.refuse(&sent[0], Refusal::Busy).is_empty());
}

#[test]
fn strict_read_waits_for_read_repair() {
    let mut rig = Rig::new();
    let (full, digest) = asked(&mut rig, GetRequest { keyspace: name_of("strict"), ..get() });
    let a = state(&[(1, "a")]);
    let b = state(&[(2, "b")]);
    rig.full(&full, &a);
    let fetch = rig.digest(&digest, &b);
    let stores = rig.full(&fetch[0], &b);
    assert_eq!(stores.len(), 3, "{:?}", brief(&stores));
    assert!(rig.durable(&stores[0]).is_empty());
    assert!(rig.refuse(&stores[1], Refusal::Busy).is_empty());
    let again = rig.pass(4_000);
    assert_eq!(brief(&again), [(stores[1].to.node.0[0], "store")]);
    assert_eq!(values(&got(outcome(&rig.durable(&again[0])))), [b"a", b"b"]);
}

#[test]
fn strict_read_at_level_one_asks_all_replicas() {
    let mut rig = Rig::new();
    let request = GetRequest { keyspace: name_of("strict"), level: Some(Level::Count(1)), ..get() };
    let sent = rig.get(request);
    assert_eq!(sent.len(), 3);
    let state = state(&[(1, "v")]);
    let stores = rig.full(&sent[0], &state);
    assert_eq!(stores.len(), 2, "the other replicas have not confirmed the state");
    rig.durable(&stores[0]);
    assert_eq!(values(&got(outcome(&rig.durable(&stores[1])))), [b"v"]);
}

#[test]
fn failed_strict_read_repair_reports_its_progress() {
    let mut rig = Rig::new();
    let request = GetRequest { keyspace: name_of("strict"), level: Some(Level::Count(1)), ..get() };
    let sent = rig.get(request);
    rig.full(&sent[0], &state(&[(1, "v")]));
    let failed = rig.peers(&[(2, PeerState::Dead), (3, PeerState::Dead)]);
    assert_eq!(outcome(&failed), Outcome::Failed(Failure::Unknown { acked: 1, needed: 3 }));
}

#[test]
fn slow_replica_is_only_probed_until_it_recovers() {
    let mut rig = Rig::probing();
    let state = state(&[(1, "v")]);
    // Runs a get, and returns the replica in its quorum and the probed one. The probe is answered immediately
    // if `fast`, else after the get.
    let mut next = |fast: bool| {
        // The shortest interval between probes.
        rig.tick = rig.tick.plus_ms(50);
        let sent = rig.get(get());
        let [(1, "full"), (second, "digest"), (beside, "digest")] = brief(&sent)[..] else {
            panic!("{sent:?}")
        };
        let answer_beside = |rig: &mut Rig| assert!(rig.digest(&sent[2], &state).is_empty());
        if fast {
            answer_beside(&mut rig);
        }
        assert!(rig.full(&sent[0], &state).is_empty());
        rig.tick = rig.tick.plus_us(100);
        assert_eq!(
            values(&got(outcome(&rig.digest(&sent[1], &state)))),
            [b"v"],
            "the get waits for two replicas"
        );
        if !fast {
            rig.tick = rig.tick.plus_us(900_000);
            answer_beside(&mut rig);
        }
        (second, beside)
    };
    let (second, beside) = next(false);
    assert!((0..3).all(|_| next(false) == (second, beside)));
    assert!((0..200).any(|_| next(true) == (beside, second)), "the recovered replica rejoins the quorum");
}

#[test]
fn hedged_read_asks_for_the_full_state() {
    let mut rig = Rig::new();
    let (_, digest) = asked(&mut rig, get());
    let state = state(&[(1, "v")]);
    rig.digest(&digest, &state);
    let hedge = rig.pass(3_000);
    assert_eq!(hedge.len(), 1);
    assert_eq!(brief(&hedge)[0].1, "full");
    assert_ne!(hedge[0].to.node, digest.to.node);
    assert!(rig.pass(400_000).is_empty(), "no replica is left to ask");
    assert_eq!(values(&got(outcome(&rig.full(&hedge[0], &state)))), [b"v"]);
}

#[test]
fn without_budget_a_hedge_waits_for_a_quarter_of_the_time() {
    let mut rig = Rig::new();
    let state = state(&[(1, "v")]);
    let mut waits_us = Vec::new();
    for _ in 0..30 {
        // Quick answers in between keep the estimates low.
        for _ in 0..9 {
            let (full, digest) = asked(&mut rig, get());
            rig.digest(&digest, &state);
            rig.full(&full, &state);
        }
        let (full, digest) = asked(&mut rig, get());
        let start = rig.tick;
        rig.digest(&digest, &state);
        while rig.pass(1_000).is_empty() {}
        waits_us.push(rig.tick.since_us(start));
        rig.full(&full, &state);
    }
    let early = waits_us.iter().filter(|us| **us < 100_000).count();
    // The initial budget of 16, plus one per 50 gets.
    assert!((16..=24).contains(&early), "{waits_us:?}");
    assert_eq!(waits_us.iter().max(), Some(&(ANSWER_US / 4).next_multiple_of(1_000)), "{waits_us:?}");
}

#[test]
fn refusing_or_dead_replica_is_replaced_immediately() {
    for dies in [false, true] {
        let mut rig = Rig::new();
        let (full, digest) = asked(&mut rig, get());
        let second = digest.to.node.0[0];
        let sent = if dies {
            rig.peers(&[(second, PeerState::Dead)])
        } else {
            rig.refuse(&digest, Refusal::NotSent)
        };
        assert_eq!(brief(&sent), [(5 - second, "digest")]);
        let state = state(&[(1, "v")]);
        rig.full(&full, &state);
        assert_eq!(got(outcome(&rig.digest(&sent[0], &state))).receipt.answered, 2);
    }
}

#[test]
fn silent_replica_is_avoided_by_the_next_get() {
    let mut rig = Rig::new();
    let state = state(&[(1, "v")]);
    let (full, silent) = asked(&mut rig, get());
    rig.full(&full, &state);
    let hedge = rig.pass(3_000);
    assert_eq!(brief(&hedge), [(5 - silent.to.node.0[0], "digest")], "a full state has already arrived");
    // Slower than the default estimate, but faster than the silent replica.
    assert!(rig.pass(1_000).is_empty());
    got(outcome(&rig.digest(&hedge[0], &state)));
    assert_eq!(asked(&mut rig, get()).1.to.node, hedge[0].to.node);
}

#[test]
fn undecodable_answer_is_replaced_by_another_replica() {
    let mut rig = Rig::new();
    let (full, digest) = asked(&mut rig, get());
    let garbage = ReplicaReply::State { state: b"?".as_slice().into(), gc_generation: GcGeneration(0) };
    let other = rig.answer(&full, Body::Replicated(garbage));
    assert_eq!(brief(&other), [(5 - digest.to.node.0[0], "full")]);
    let state = state(&[(1, "v")]);
    assert!(rig.digest(&digest, &state).is_empty());
    assert_eq!(got(outcome(&rig.full(&other[0], &state))).receipt.answered, 2);
}

#[test]
fn dead_replicas_are_skipped_and_too_few_are_unavailable() {
    let mut rig = Rig::new();
    rig.peers(&[(2, PeerState::Dead)]);
    let (_, digest) = asked(&mut rig, get());
    assert_eq!(digest.to.node, node(3));
    assert_eq!(outcome(&rig.get(GetRequest { level: LEVEL_ALL, ..get() })), unavailable(3, 2));
    assert_eq!(rig.counts, [Count::QuorumShortfall(Op::Get), rig.counts[1].clone()]);
    assert!(rig.peers(&[(3, PeerState::Suspect)]).is_empty());
    let failed = rig.peers(&[(3, PeerState::Dead)]);
    assert_eq!(outcome(&failed), Outcome::Failed(Failure::Unknown { acked: 0, needed: 2 }));
}

fn unavailable(needed: u32, alive: u32) -> Outcome {
    Outcome::Failed(Failure::Unavailable { needed, alive })
}

#[test]
fn refusals_are_retried_before_the_get_fails() {
    let mut rig = Rig::new();
    let mut sent = rig.get(get());
    let mut asked = 0;
    let failure = loop {
        if sent.is_empty() {
            sent = rig.pass(2_000);
            continue;
        }
        let request = sent.remove(0);
        if request.to == session() {
            break outcome(&[request]);
        }
        asked += 1;
        sent.extend(rig.refuse(&request, Refusal::NotSent));
    };
    assert!((4..=15).contains(&asked), "{asked}");
    assert_eq!(failure, unavailable(2, 3));
    assert_eq!(rig.machine.inflight(), 0);
}

#[test]
fn read_is_repeated_in_a_newer_gc_generation() {
    let mut rig = Rig::new();
    let (full, _) = asked(&mut rig, get());
    let again = rig.refuse(&full, Refusal::StaleGcGeneration(GcGeneration(2)));
    let Body::Replicate(ReplicaRequest::ReadState { place, .. }) = &again[0].body else { panic!() };
    assert_eq!((brief(&again), place.gc_generation), (vec![(1, "full")], GcGeneration(2)));
}

#[test]
fn read_that_spans_tombstone_gc_does_not_return_the_deleted_value() {
    let mut rig = Rig::new();
    let (full, digest) = asked(&mut rig, get());
    // The local replica has missed the delete. GC then repairs it, and erases the key everywhere.
    rig.full(&full, &state(&[(1, "deleted")]));
    let gc_generation = GcGeneration(1);
    let erased = KeyState::default();
    let erased_digest = Body::Replicated(ReplicaReply::Digest { digest: erased.digest(), gc_generation });
    let erased_state = Body::Replicated(ReplicaReply::State { state: erased.encode(), gc_generation });
    let again = rig.refuse(&digest, Refusal::StaleGcGeneration(gc_generation));
    let fetch = rig.answer(&again[0], erased_digest.clone());
    let restarted = rig.answer(&fetch[0], erased_state.clone());
    assert_eq!(brief(&restarted)[0], (1, "full"));
    rig.answer(&restarted[0], erased_state);
    assert!(got(outcome(&rig.answer(&restarted[1], erased_digest))).versions.is_empty());
}

#[test]
fn read_repair_uses_the_lowest_gc_generation_read() {
    let mut rig = Rig::new();
    let (earlier, _) = asked(&mut rig, get());
    rig.refuse(&earlier, Refusal::StaleGcGeneration(GcGeneration(4)));
    let (full, digest) = asked(&mut rig, get());
    let old = state(&[(1, "a")]);
    let new = state(&[(1, "a"), (2, "b")]);
    let reply =
        |state: &KeyState, gc_generation| ReplicaReply::State { state: state.encode(), gc_generation };
    rig.answer(&full, Body::Replicated(reply(&old, GcGeneration(4))));
    let fetch = rig.digest(&digest, &new);
    let sent = rig.answer(&fetch[0], Body::Replicated(reply(&new, GcGeneration(3))));
    assert_eq!(stored_at(&sent[0]).gc_generation, GcGeneration(3));
}

#[test]
fn new_epoch_restarts_a_get_but_a_new_ring_version_does_not() {
    let mut rig = Rig::new();
    let (full, digest) = asked(&mut rig, get());
    let old = state(&[(1, "old")]);
    rig.full(&full, &old);
    assert!(rig.refuse(&digest, Refusal::StaleStep(RingVersion(2))).is_empty());
    assert!(rig.change_ring(|_| {}).is_empty());
    let sent = rig.change_epoch();
    assert_eq!(sent.len(), 2);
    assert!(rig.digest(&digest, &old).is_empty(), "an answer from the previous epoch");
    rig.full(&sent[0], &old);
    assert_eq!(got(outcome(&rig.digest(&sent[1], &old))).receipt.step, RingVersion(3));
}

#[test]
fn get_is_unknown_if_the_newer_ring_never_arrives() {
    let mut rig = Rig::new();
    let mut sent = rig.get(get());
    let mut rounds = 0;
    let matters = |envelope: &Envelope| {
        envelope.to == session() || brief(std::slice::from_ref(envelope)) == [(1, "full")]
    };
    while sent[0].to != session() {
        rounds += 1;
        sent = rig.refuse(&sent[0], Refusal::StaleStep(RingVersion(2)));
        while !sent.iter().any(matters) {
            sent = rig.pass(1_000);
        }
        sent.retain(matters);
    }
    assert!((2..=9).contains(&rounds), "{rounds}");
    assert_eq!(outcome(&sent), Outcome::Failed(Failure::Unknown { acked: 0, needed: 2 }));
}

#[test]
fn empty_fallbacks_make_a_get_unavailable_only_if_no_replica_may_still_answer() {
    for replicas_are_slow in [true, false] {
        let mut rig = Rig::with_fallbacks();
        let mut to_replicas = rig.get(get());
        to_replicas.extend(rig.pass(ANSWER_US / 2 - 1));
        let to_fallbacks = rig.pass(1);
        assert_eq!((to_replicas.len(), to_fallbacks.len()), (3, 2));
        if !replicas_are_slow {
            to_replicas.iter().for_each(|request| drop(rig.refuse(request, Refusal::NotAllowed)));
        }
        rig.full(&to_fallbacks[0], &KeyState::default());
        let expected = if replicas_are_slow {
            Failure::Unknown { acked: 0, needed: 2 }
        } else {
            Failure::Unavailable { needed: 2, alive: 3 }
        };
        assert_eq!(outcome(&rig.full(&to_fallbacks[1], &KeyState::default())), Outcome::Failed(expected));
    }
}

/// Runs a get whose first replicas give these refusals after `delay_us`. No other node has the key.
fn get_despite(get: GetRequest, refusals: &[Refusal], delay_us: u64) -> Outcome {
    outcome(&[reply_despite(Rig::with_fallbacks(), get, refusals, delay_us)])
}

/// Like [`get_despite`], in any cluster. Returns the message to the client.
fn reply_despite(mut rig: Rig, get: GetRequest, refusals: &[Refusal], delay_us: u64) -> Envelope {
    let mut sent = rig.get(get);
    let refusing: Vec<_> = sent.iter().take(refusals.len()).map(|request| request.to.node).collect();
    sent.extend(rig.pass(delay_us));
    for _ in 0..1000 {
        for request in std::mem::take(&mut sent) {
            if request.to == session() {
                return request;
            }
            let is_full = brief(std::slice::from_ref(&request))[0].1 == "full";
            sent.extend(match refusing.iter().position(|node| *node == request.to.node) {
                Some(at) => rig.refuse(&request, refusals[at]),
                None if is_full => rig.full(&request, &KeyState::default()),
                None => rig.digest(&request, &KeyState::default()),
            });
        }
        sent.extend(rig.pass(1000));
    }
    panic!("the get was not answered");
}

/// I-198: a read of a value counts no fallback node if several replicas have reported a hole in the key, and
/// its level needs one of them.
#[test]
fn fallbacks_do_not_hide_the_loss_of_a_quorum() {
    for delay_us in [0, ANSWER_US / 2] {
        let reply = reply_despite(Rig::with_fallbacks(), get(), &[Refusal::Lost; 2], delay_us);
        assert_eq!(reply.body, DAMAGED_KEY);
    }
}

#[test]
fn get_of_a_damaged_key_says_so_unless_its_hole_can_be_filled() {
    let table: [(_, &[Refusal], _); 5] = [
        (None, &[Refusal::Lost, Refusal::Lost], true),
        (None, &[Refusal::Lost, Refusal::NotServing], true),
        (None, &[Refusal::Lost, Refusal::Busy], false),
        (None, &[Refusal::NotServing, Refusal::NotServing], false),
        (LEVEL_ALL, &[Refusal::Lost], false),
    ];
    for (level, refusals, is_damaged) in table {
        let reply = reply_despite(Rig::new(), GetRequest { level, ..get() }, refusals, 0);
        assert_eq!(reply.body == DAMAGED_KEY, is_damaged, "{refusals:?}: {reply:?}");
    }

    let mut rig = Rig::new();
    rig.peers(&[(3, PeerState::Dead)]);
    assert_eq!(reply_despite(rig, get(), &[Refusal::Lost], 0).body, DAMAGED_KEY);
}

#[test]
fn fallbacks_bridge_an_outage_beside_a_loss() {
    for first in [Refusal::Lost, Refusal::NotServing] {
        for second in [Refusal::NotSent, Refusal::NotServing] {
            let receipt = got(get_despite(get(), &[first, second], 0)).receipt;
            assert_eq!((receipt.answered, receipt.fallbacks), (1, 1));
        }
    }
}

#[test]
fn fallback_replaces_a_single_lost_replica_at_level_all() {
    let get = GetRequest { level: LEVEL_ALL, ..get() };
    let receipt = got(get_despite(get, &[Refusal::Lost], 0)).receipt;
    assert_eq!((receipt.answered, receipt.fallbacks), (2, 1));
}
