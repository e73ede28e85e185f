//! No write is acknowledged, and no state returned, before the sync that covers it.

use super::*;

#[test]
fn a_minted_state_is_returned_immediately_and_acknowledged_after_its_sync() {
    let mut bench = Bench::new();
    let (first, answers) = bench.mint("k", write(1, "a", Supersedes::Present));
    assert_eq!(values(&minted_state(&answers)), ["a"]);
    assert_eq!(answers.len(), 1);
    let (second, state) = bench.minted("k", write(2, "b", Supersedes::Present));
    assert_eq!(values(&state), ["b"]);
    assert_eq!(bench.sync(), [(first, DURABLE), (second, DURABLE)]);
    assert_eq!(bench.sync(), []);
    assert!(bench.replica.shard.log.budget.is_unused());
}

#[test]
fn acknowledgements_are_batched() {
    let all = |seqs: &[u64]| Body::Replicated(ReplicaReply::DurableAll { seqs: seqs.to_vec() });
    let mut bench = Bench::new();
    let (first, _) = bench.mint("k", write(1, "a", Supersedes::Present));
    let (second, _) = bench.mint("j", write(2, "b", Supersedes::Present));
    let (others, answers) = bench.store("i", &KeyState::default());
    assert_eq!(answers, [(others, DURABLE)], "nothing had to be written");
    assert_eq!(bench.sync_batched(), [(first, all(&[first, second]))]);
    let (alone, _) = bench.mint("k", write(3, "c", Supersedes::Present));
    assert_eq!(bench.sync_batched(), [(alone, DURABLE)]);

    // A batch is bounded, since its receiver handles it in one step.
    let many = u64::try_from(DURABLE_ALL_MAX).unwrap() + 2;
    (0..many).for_each(|n| drop(bench.mint("k", write(10 + n, "d", Supersedes::Present))));
    let sent = bench.sync_batched().into_iter().map(|(_, body)| match body {
        Body::Replicated(ReplicaReply::DurableAll { seqs }) => seqs.len(),
        other => panic!("{other:?}"),
    });
    assert_eq!(sent.collect::<Vec<_>>(), [DURABLE_ALL_MAX, 2]);
    assert!(bench.replica.shard.log.budget.is_unused());
}

#[test]
fn a_sync_acknowledges_only_the_writes_that_it_covers() {
    let mut bench = Bench::new();
    let (first, _) = bench.mint("k", write(1, "a", Supersedes::Present));
    let through = bench.disk.sync().unwrap();
    let (second, _) = bench.mint("j", write(2, "b", Supersedes::Present));
    assert_eq!(bench.own(through), [(first, DURABLE)]);
    assert_eq!(bench.sync(), [(second, DURABLE)]);
}

#[test]
fn a_read_waits_only_for_the_state_that_it_returns() {
    let mut bench = Bench::new();
    let (_, state) = bench.minted("k", write(1, "a", Supersedes::Present));
    let state = KeyState::decode(&state).unwrap();
    let (full, answers) = bench.read("k", ReadMode::Full);
    assert_eq!(answers, []);
    let (digest, answers) = bench.read("k", ReadMode::Digest);
    assert_eq!(answers, []);
    let through = bench.disk.sync().unwrap();
    bench.mint("k", write(2, "b", Supersedes::Present));
    let answers = bench.own(through);
    let digest_reply =
        Body::Replicated(ReplicaReply::Digest { digest: state.digest(), gc_generation: GcGeneration(0) });
    assert_eq!(answers[..2], [(full, state_reply(&state)), (digest, digest_reply)]);

    // An unsynced write to another key does not delay a read.
    assert_answered(bench.read("never", ReadMode::Full), state_reply(&KeyState::default()));
}

#[test]
fn a_retry_mints_nothing_and_waits_for_the_same_sync() {
    let mut bench = Bench::new();
    let (first, state) = bench.minted("k", write(1, "a", Supersedes::Present));
    let (retry, again) = bench.minted("k", write(1, "a", Supersedes::Present));
    assert_eq!(state, again);
    assert_eq!(bench.counts.iter().filter(|count| **count == Count::RetryKnown).count(), 1);
    assert_eq!(bench.sync(), [(first, DURABLE), (retry, DURABLE)]);

    // A retry of a durable write gets both replies immediately, even if it has been superseded.
    bench.mint("k", write(2, "b", Supersedes::Present));
    bench.sync();
    let (late, answers) = bench.mint("k", write(1, "a", Supersedes::Present));
    assert_eq!(values(&minted_state(&answers)), ["b"]);
    assert_eq!(answers[1..], [(late, DURABLE)]);
    assert_eq!(bench.disk.unsynced.len(), 0);
}

#[test]
fn a_known_retry_succeeds_whatever_the_clock() {
    let mut bench = Bench::new();
    bench.mint("k", write(1, "a", Supersedes::Present));
    bench.now.wall_ms = 0;
    assert_eq!(values(&bench.minted("k", write(1, "a", Supersedes::Present)).1), ["a"]);
}

#[test]
fn a_new_state_is_acknowledged_after_its_sync_and_a_durable_one_immediately() {
    let mut bench = Bench::new();
    let sent = foreign(1, "a");
    let (first, answers) = bench.store("k", &sent);
    assert_eq!(answers, []);
    let (again, answers) = bench.store("k", &sent);
    assert_eq!(answers, []);
    assert_eq!(bench.disk.unsynced.len(), 1, "a known state is not appended again");
    assert_eq!(bench.sync(), [(first, DURABLE), (again, DURABLE)]);
    assert_answered(bench.store("k", &sent), DURABLE);
    assert_answered(bench.read("k", ReadMode::Full), state_reply(&sent));
}

#[test]
fn writes_with_one_context_become_siblings_and_a_stale_context_supersedes_nothing_newer() {
    let mut bench = Bench::new();
    let base = bench.minted("k", write(1, "base", Supersedes::Present)).1;
    bench.mint("k", write(2, "x", seen(&base)));
    let both = bench.minted("k", write(3, "y", seen(&base))).1;
    assert_eq!(values(&both), ["x", "y"]);
    let one = bench.minted("k", write(4, "joined", seen(&both))).1;
    assert_eq!(values(&one), ["joined"]);
    let stale = bench.minted("k", write(5, "late", seen(&base))).1;
    assert_eq!(values(&stale), ["joined", "late"]);
}

#[test]
fn concurrent_writes_of_two_replicas_become_siblings() {
    let mut bench = Bench::new();
    bench.mint("k", write(1, "here", Supersedes::Present));
    bench.store("k", &foreign(2, "there"));
    let (read, _) = bench.read("k", ReadMode::Full);
    let answers = bench.sync();
    let Some((seq, Body::Replicated(ReplicaReply::State { state, .. }))) = answers.first() else {
        panic!("{answers:?}")
    };
    assert_eq!((*seq, values(state)), (read, vec!["here".to_string(), "there".to_string()]));
}

#[test]
fn two_bodies_with_one_request_id_are_counted() {
    let mut bench = Bench::new();
    bench.mint("k", write(1, "one", Supersedes::Present));
    bench.store("k", &foreign(1, "two"));
    assert!(bench.counts.contains(&Count::BodyClash));
}

#[test]
fn a_write_stays_although_its_expired_reply_is_dropped() {
    let mut bench = Bench::new();
    let place = bench.place(&key("k"));
    let request = |seq| ReplicaRequest::MintVersion {
        place,
        key: key("k"),
        write: Box::new(write(seq, "late", Supersedes::Present)),
    };
    let soon = || Header { deadline: Tick(20), ..Header::default() };
    assert_eq!(bench.ask(soon(), request(1)).1.len(), 1);
    bench.now.tick = Tick(21);
    assert_eq!(bench.ask(soon(), request(2)), (2, vec![]));
    assert_eq!(bench.sync(), []);
    assert!(bench.replica.shard.log.budget.is_unused());
    let (_, answers) = bench.read("k", ReadMode::Full);
    let [(_, Body::Replicated(ReplicaReply::State { state, .. }))] = &answers[..] else {
        panic!("{answers:?}")
    };
    assert_eq!(values(state), ["late"]);
}
