//! Writes whose minter has missed a timestamp from a wrong clock (I-337).

use super::*;
use anser_proto::Version;
use anser_proto::types::update::AdoptMint;

const HOUR_MS: u64 = 3_600_000;

fn issued_ahead(ahead_ms: u64, write: Write) -> Write {
    Write { issued: Hlc::from_ms(WALL_MS + ahead_ms), ..write }
}

fn minted_by(minter: u8, write: &Write) -> KeyState {
    let mut state = KeyState::default();
    state.mint(actor(minter, 77), 1, write).unwrap();
    state
}

/// The state of a replica whose only write was issued so many milliseconds ahead of the clock.
fn written_ahead(minter: u8, ahead_ms: u64) -> KeyState {
    minted_by(minter, &issued_ahead(ahead_ms, write(minter.into(), "v", Supersedes::Older)))
}

fn storing(state: &KeyState, version: Version) -> Bench {
    let mut bench = Bench::new();
    bench.step(Event::Fact(Fact::ClusterProtocol(version)));
    bench.store("k", state);
    bench.sync();
    bench
}

/// Stores a state for another node, and returns the reply after the sync.
fn reply_to_store(bench: &mut Bench, role: Role, state: &KeyState) -> Body {
    let place = bench.place(&key("k"));
    let store = ReplicaRequest::StoreState { place, key: key("k"), state: state.encode() };
    let (_, answers) = bench.ask(Header { from: 3, role, ..Header::default() }, store);
    assert_eq!(answers, []);
    bench.sync().remove(0).1
}

#[test]
fn write_is_hidden_only_by_a_timestamp_far_ahead_of_it_and_the_clock() {
    let table = [
        (HOUR_MS, 0, ReplicaReply::Hidden),
        (HOUR_MS, HOUR_MS - 1_001, ReplicaReply::Hidden),
        (HOUR_MS, HOUR_MS - 1_000, ReplicaReply::Durable),
        (HOUR_MS, HOUR_MS + 1, ReplicaReply::Durable),
        (1_001, 0, ReplicaReply::Hidden),
        (1_001, 900, ReplicaReply::Hidden),
        (1_000, 0, ReplicaReply::Durable),
    ];
    for (stored_ms, sent_ms, expected) in table {
        let mut bench = storing(&written_ahead(2, stored_ms), Version::SEVEN);
        let reply = reply_to_store(&mut bench, Role::Coordinator, &written_ahead(3, sent_ms));
        assert_eq!(reply, Body::Replicated(expected), "{stored_ms} {sent_ms}");
    }
}

#[test]
fn transfers_and_the_previous_release_get_a_plain_acknowledgement() {
    for (role, version) in [(Role::Replica, Version::SEVEN), (Role::Coordinator, Version::SIX)] {
        let mut bench = storing(&written_ahead(2, HOUR_MS), version);
        let reply = reply_to_store(&mut bench, role, &written_ahead(3, 0));
        assert_eq!(reply, Body::Replicated(ReplicaReply::Durable), "{role:?} {version}");
    }
}

#[test]
fn adoption_of_a_hidden_write_returns_no_state_to_replicate() {
    let mut bench = storing(&written_ahead(2, HOUR_MS), Version::SEVEN);
    let place = bench.place(&key("k"));
    let adopt =
        AdoptMint { place, key: key("k"), state: written_ahead(3, 0).encode(), asked_at_us: u64::MAX };
    let (seq, mut answers) = bench.ask(Header::default(), ReplicaRequest::AdoptMint(Box::new(adopt)));
    answers.extend(bench.sync());
    assert_eq!(answers, [(seq, Body::Replicated(ReplicaReply::Hidden))]);
}

#[test]
fn every_write_below_a_future_sibling_is_refused_even_if_a_repair_has_brought_it() {
    let sibling = issued_ahead(HOUR_MS, write(1, "a", Supersedes::Nothing));
    for seen in [Supersedes::Older, Supersedes::Ordered, Supersedes::Nothing] {
        let behind = write(2, "b", seen);
        let mut bench = storing(&minted_by(2, &sibling), Version::SEVEN);
        bench.store("k", &minted_by(3, &behind));
        bench.sync();
        // A repeat under an idempotency key keeps its request ID when it gets a later timestamp.
        let repeat = issued_ahead(HOUR_MS + 1, behind.clone());
        for write in [Write { retry: true, ..behind }, repeat] {
            assert_refused(bench.mint("k", write), Refusal::ClockBehind(sibling.issued));
        }
    }
}
