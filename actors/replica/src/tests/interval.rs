//! Durability `interval`: requests are answered from memory, and never reported as durable too early.

use super::*;
use crate::ShardLimits;

fn bench() -> Bench {
    Bench::interval(config(1), FakeDisk::default())
}

fn dots(state: &[u8]) -> Vec<DotAuthor> {
    let state = KeyState::decode(state).unwrap();
    state.live().iter().flat_map(|(_, version)| version.dots.iter().map(|dot| dot.actor)).collect()
}

#[test]
fn an_unsynced_write_is_acknowledged_as_held_and_a_synced_one_as_durable() {
    let mut bench = bench();
    let (mint, answers) = bench.mint("k", write(1, "a", Supersedes::Present));
    assert_eq!(values(&minted_state(&answers)), ["a"]);
    assert_eq!(answers[1..], [(mint, HELD)]);
    let sent = foreign(2, "b");
    assert_answered(bench.store("j", &sent), HELD);
    assert_answered(bench.store("j", &sent), HELD);
    assert_eq!(bench.disk.unsynced.len(), 2, "the records are still appended");
    assert_eq!(bench.sync(), [], "no second acknowledgement");
    let (retry, answers) = bench.mint("k", write(1, "a", Supersedes::Present));
    assert_eq!(answers[1..], [(retry, DURABLE)]);
    assert_answered(bench.store("j", &sent), DURABLE);
    assert!(bench.replica.shard.log.budget.is_unused());
}

#[test]
fn a_read_returns_unsynced_state() {
    let mut bench = bench();
    let (_, state) = bench.minted("k", write(1, "a", Supersedes::Present));
    let state = KeyState::decode(&state).unwrap();
    assert_answered(bench.read("k", ReadMode::Full), state_reply(&state));
    let (digest, answers) = bench.read("k", ReadMode::Digest);
    let reply = ReplicaReply::Digest { digest: state.digest(), gc_generation: GcGeneration(0) };
    assert_eq!(answers, [(digest, Body::Replicated(reply))]);
}

#[test]
fn transfers_read_and_acknowledge_only_durable_data() {
    let mut bench = bench();
    bench.mint("k", write(1, "a", Supersedes::Present));
    let (page, answers) = bench.ask_page("k", None);
    assert_eq!(answers, []);
    let synced = bench.sync();
    assert!(
        matches!(&synced[..], [(seq, Body::Replicated(ReplicaReply::Page { .. }))] if *seq == page),
        "{synced:?}"
    );

    // A replica merges a page by sending requests to itself.
    let place = bench.place(&key("j"));
    let state = foreign(2, "b").encode();
    let request = ReplicaRequest::StoreState { place, key: key("j"), state };
    let (merge, answers) = bench.ask(Header { role: Role::Replica, ..Header::default() }, request);
    assert_eq!(answers, []);
    assert_eq!(bench.sync(), [(merge, DURABLE)]);
}

#[test]
fn unsynced_writes_are_bounded_too() {
    let limits = ShardLimits { pending_max: 2, ..ShardLimits::default() };
    let mut bench = Bench::interval(ReplicaConfig { limits, ..config(1) }, FakeDisk::default());
    for seq in 1..=2 {
        assert_eq!(bench.mint("k", write(seq, "a", Supersedes::Present)).1.last(), Some(&(seq, HELD)));
    }
    let busy = refused(Refusal::Busy);
    assert_eq!(bench.mint("k", write(3, "a", Supersedes::Present)), (3, vec![(3, busy.clone())]));
    assert_eq!(bench.store("j", &foreign(4, "b")), (4, vec![(4, busy)]));
    assert_eq!(bench.sync(), []);
    assert_eq!(bench.mint("k", write(3, "a", Supersedes::Present)).1.last(), Some(&(5, HELD)));
}

#[test]
fn a_crash_loses_unsynced_writes_but_never_reuses_their_dots() {
    let mut first = bench();
    let (_, kept) = first.minted("k", write(1, "kept", Supersedes::Present));
    first.sync();
    let (_, lost) = first.minted("k", write(2, "lost", Supersedes::Present));
    assert_eq!(values(&lost), ["lost"]);
    first.disk.crash();

    let mut second = Bench::interval(config(2), first.disk);
    let (_, answers) = second.read("k", ReadMode::Full);
    assert_eq!(answers[0].1, state_reply(&KeyState::decode(&kept).unwrap()), "the synced state is intact");
    // The lost write had been replicated. It returns from a peer as a sibling of the new write.
    let (_, newer_write) = second.minted("k", write(3, "newer", Supersedes::Present));
    assert_eq!((dots(&lost), dots(&newer_write)), (vec![actor(1, 1)], vec![actor(1, 2)]));
    assert_eq!(second.store("k", &KeyState::decode(&lost).unwrap()).1.len(), 1);
    let (_, answers) = second.read("k", ReadMode::Full);
    let state = read_state(&answers);
    assert_eq!(values(state), ["lost", "newer"]);
    // Its retry is recognised, and a write that has seen both supersedes them.
    second.minted("k", write(2, "lost", Supersedes::Nothing));
    let (_, superseding) = second.minted("k", write(4, "merged", seen(state)));
    assert_eq!(values(&superseding), ["merged"]);
}
