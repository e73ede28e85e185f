//! Unit tests of minting, merging and encoding key states.

use super::*;
use crate::id::{DotAuthor, InstanceId, NodeId};
use alloc::vec;
use std::format;

fn actor(node: u8) -> DotAuthor {
    DotAuthor { node: NodeId([node; 16]), life: InstanceId(u64::from(node) << 32) }
}

fn rid(seq: u64) -> RequestId {
    RequestId { writer: 7, seq }
}

fn write(seq: u64, value: &str, seen: Supersedes) -> Write {
    let body = VersionBody::Value(Bytes::copy_from_slice(value.as_bytes()));
    Write { rid: rid(seq), issued: Hlc::from_ms(1_000 + seq), expires: None, body, seen, retry: false }
}

fn delete(seq: u64, seen: Supersedes) -> Write {
    Write { body: VersionBody::Tombstone, ..write(seq, "", seen) }
}

/// The state of a new key after its author's first write.
fn minted(author: DotAuthor, write: &Write) -> KeyState {
    let mut state = KeyState::default();
    state.mint(author, 1, write).unwrap();
    state
}

fn values(state: &KeyState) -> Vec<Bytes> {
    let value = |(_, version): &(RequestId, Version)| match &version.body {
        VersionBody::Value(value) => value.clone(),
        VersionBody::Tombstone => unreachable!("reads do not return tombstones"),
    };
    state.visible(0).map(value).collect()
}

fn seen(state: &KeyState) -> Supersedes {
    crate::Token::of(state).into_supersedes()
}

#[test]
fn blind_write_supersedes_the_current_version() {
    let mut state = KeyState::default();
    let first = state.mint(actor(1), 1, &write(1, "a", Supersedes::Present));
    assert_eq!(first, Ok(Minted::New(Dot { actor: actor(1), counter: 1 })));
    state.mint(actor(1), 2, &write(2, "b", Supersedes::Present)).unwrap();
    assert_eq!(values(&state), ["b"]);
    assert_eq!(state.superseded(), [(rid(1).hash64(), Hlc::from_ms(1_001))]);
    assert!(state.knows(&rid(1)) && state.knows(&rid(2)) && !state.knows(&rid(3)));
}

#[test]
fn a_retry_is_not_minted_again() {
    let mut state = minted(actor(1), &write(1, "a", Supersedes::Present));
    let live = state.clone();
    assert_eq!(state.mint(actor(1), 2, &write(1, "a", Supersedes::Present)), Ok(Minted::Known));
    assert_eq!(state, live);
    state.mint(actor(1), 2, &write(2, "b", Supersedes::Present)).unwrap();
    let superseded = state.clone();
    assert_eq!(state.mint(actor(1), 3, &write(1, "a", Supersedes::Nothing)), Ok(Minted::Known));
    assert_eq!(state, superseded);
}

#[test]
fn writes_with_one_context_become_siblings_and_their_joint_context_supersedes_both() {
    let mut state = minted(actor(1), &write(1, "base", Supersedes::Present));
    let context = seen(&state);
    let stale = context.clone();
    state.mint(actor(1), 2, &write(2, "x", context.clone())).unwrap();
    state.mint(actor(1), 3, &write(3, "y", context)).unwrap();
    assert_eq!(values(&state), ["x", "y"]);
    let joint = seen(&state);
    state.mint(actor(1), 4, &write(4, "joined", joint)).unwrap();
    assert_eq!(values(&state), ["joined"]);
    state.mint(actor(1), 5, &write(5, "late", stale)).unwrap();
    assert_eq!(values(&state), ["joined", "late"], "a stale context supersedes nothing newer");
}

#[test]
fn two_mints_of_one_request_are_one_version() {
    let mut a = minted(actor(1), &write(1, "v", Supersedes::Nothing));
    let b = minted(actor(2), &write(1, "v", Supersedes::Nothing));
    let merged = a.merge(&b);
    assert_eq!(merged, MergeOutcome { changed: true, clashes: 0 });
    assert_eq!(a.live()[0].1.dots.len(), 2);
    assert_eq!(a.merge(&b), MergeOutcome::default());
}

#[test]
fn token_supersedes_a_request_that_the_replica_receives_later() {
    let a = minted(actor(1), &write(1, "old", Supersedes::Nothing));
    // A second replica mints the retry, and a third has received neither attempt.
    let mut b = minted(actor(2), &write(1, "old", Supersedes::Nothing));
    let mut c = minted(actor(3), &write(2, "new", seen(&a)));
    c.merge(&b);
    assert_eq!(values(&c), ["new"]);
    b.merge(&c);
    assert_eq!(b, c);
}

#[test]
fn write_is_not_superseded_by_its_own_token() {
    let a = minted(actor(1), &write(1, "v", Supersedes::Nothing));
    let mut b = minted(actor(2), &write(1, "v", seen(&a)));
    assert_eq!(values(&b), ["v"]);
    b.merge(&a);
    assert_eq!(values(&b), ["v"]);
}

#[test]
fn tombstones_and_expired_values_are_not_visible() {
    let expiring = Write { expires: Some(500), ..write(1, "v", Supersedes::Present) };
    let mut state = minted(actor(1), &expiring);
    assert_eq!((state.visible(499).count(), state.visible(500).count()), (1, 0));
    state.mint(actor(1), 2, &delete(2, Supersedes::Present)).unwrap();
    assert_eq!((state.live().len(), state.visible(0).count()), (1, 0));
}

/// A replica that was offline returns with tombstones that the other replicas have garbage-collected. The
/// values that they deleted are gone, and newer writes have later timestamps and dots outside their context.
#[test]
fn returning_tombstones_do_not_delete_newer_writes() {
    let mut dead = minted(actor(1), &write(1, "v", Supersedes::Nothing));
    let token = seen(&dead);
    dead.mint(actor(1), 2, &delete(2, token)).unwrap();
    let mut two = dead.clone();
    two.mint(actor(2), 1, &delete(3, Supersedes::Nothing)).unwrap();
    let mut blind = dead.clone();
    blind.mint(actor(2), 1, &delete(3, Supersedes::Older)).unwrap();
    assert_eq!((two.live().len(), blind.live().len()), (2, 1));
    for returning in [dead, two, blind] {
        for written in [Supersedes::Nothing, Supersedes::Older, Supersedes::Present] {
            let mut replica = KeyState::default();
            replica.mint(actor(1), 3, &write(4, "new", written)).unwrap();
            let mut back = returning.clone();
            back.merge(&replica);
            replica.merge(&returning);
            assert_eq!((&values(&replica), &replica), (&vec![Bytes::from("new")], &back));
        }
    }
}

#[test]
fn a_write_past_the_sibling_limit_changes_nothing() {
    let mut state = KeyState::default();
    let limit = u64::try_from(SIBLINGS_MAX).unwrap();
    for seq in 1..=limit {
        state.mint(actor(1), seq, &write(seq, "v", Supersedes::Nothing)).unwrap();
    }
    let full = state.clone();
    let context = seen(&state);
    let refused = state.mint(actor(1), limit + 1, &write(limit + 1, "v", Supersedes::Nothing));
    assert_eq!(refused, Err(MintError::TooManySiblings));
    assert_eq!(state, full);
    state.mint(actor(1), limit + 1, &write(limit + 1, "one", context)).unwrap();
    assert_eq!(values(&state), ["one"]);
    assert_eq!(state.superseded().len(), SUPERSEDED_MAX);
}

#[test]
fn superseded_set_keeps_the_latest_requests() {
    let mut a = KeyState::default();
    for seq in 1..=200 {
        a.mint(actor(1), seq, &write(seq, "v", Supersedes::Present)).unwrap();
    }
    assert_eq!(a.superseded().len(), SUPERSEDED_MAX);
    assert!(a.superseded().iter().all(|(_, issued)| issued.ms() > 1_000 + 199 - 64));
    let mut b = KeyState::default();
    b.merge(&a);
    assert_eq!(a, b);
}

/// One replica has evicted a superseded request and mints its retry; another still records it as superseded.
/// If the retry had superseded the current version, the merge would lose both.
#[test]
fn retry_of_an_evicted_request_supersedes_nothing() {
    let mut behind = minted(actor(1), &write(1, "early", Supersedes::Present));
    behind.mint(actor(1), 2, &write(2, "later", Supersedes::Present)).unwrap();
    let mut ahead = behind.clone();
    for counter in 3..=100 {
        ahead.mint(actor(1), counter, &write(counter, "latest", Supersedes::Present)).unwrap();
    }
    assert!(behind.knows(&rid(1)) && !ahead.knows(&rid(1)));
    ahead.mint(actor(1), 101, &write(1, "early", Supersedes::Present)).unwrap();
    assert_eq!(values(&ahead), ["early", "latest"], "at worst a duplicate");
    behind.merge(&ahead);
    assert_eq!(values(&behind), ["latest"]);
    ahead.merge(&behind);
    assert_eq!(ahead, behind);
}

/// Only a newer write supersedes a version, so the newer of the two survives.
#[test]
fn two_writes_minted_in_both_orders_never_supersede_each_other() {
    for (retried, left) in [(Supersedes::Present, 1), (Supersedes::Older, 1), (Supersedes::Nothing, 2)] {
        let mint = |actor, first: &Write, second: &Write| {
            let mut state = minted(actor, first);
            state.mint(actor, 2, second).unwrap();
            state
        };
        let mut one = mint(actor(1), &write(1, "a", Supersedes::Present), &write(2, "b", retried.clone()));
        let two = mint(actor(2), &write(2, "b", Supersedes::Present), &write(1, "a", retried));
        one.merge(&two);
        assert_eq!(values(&one).len(), left);
    }
}

#[test]
fn reused_request_id_resolves_equally_in_both_merge_orders() {
    let a = minted(actor(1), &write(1, "one", Supersedes::Nothing));
    let b = minted(actor(2), &write(1, "two", Supersedes::Nothing));
    let mut left = a.clone();
    let mut right = b.clone();
    assert_eq!((left.merge(&b).clashes, right.merge(&a).clashes), (1, 1));
    assert_eq!(left, right);
}

#[test]
fn write_repeated_with_a_later_timestamp_is_one_version_and_no_clash() {
    let old = minted(actor(3), &write(1, "old", Supersedes::Nothing));
    let first = write(2, "new", seen(&old));
    let repeat = Write { issued: Hlc::from_ms(5_000), expires: Some(9_000), ..first.clone() };
    let [a, b] = [(1, first), (2, repeat)].map(|(node, write)| {
        let mut state = old.clone();
        state.mint(actor(node), 1, &write).unwrap();
        state
    });
    let mut left = a.clone();
    let mut right = b.clone();
    assert_eq!((left.merge(&b).clashes, right.merge(&a).clashes), (0, 0));
    assert_eq!(left, right);
    assert_eq!(values(&left), ["new"]);
}

#[test]
#[should_panic(expected = "minted before")]
fn minting_a_known_dot_panics() {
    let mut state = KeyState::default();
    state.mint(actor(1), 2, &write(1, "a", Supersedes::Present)).unwrap();
    let _ = state.mint(actor(1), 2, &write(2, "b", Supersedes::Present));
}

/// A state with two siblings (one with two dots), a superseded request, an expiry and a tombstone.
fn rich() -> KeyState {
    let mut a = minted(actor(1), &write(1, "first", Supersedes::Present));
    a.mint(actor(1), 300, &write(2, "second", Supersedes::Present)).unwrap();
    let mut b = minted(actor(2), &write(2, "second", Supersedes::Nothing));
    let expiring = Write { expires: Some(5_000), ..delete(3, Supersedes::Nothing) };
    b.mint(actor(2), 2, &expiring).unwrap();
    a.merge(&b);
    a
}

#[test]
fn a_state_has_golden_bytes_and_a_golden_digest() {
    let state = rich();
    let hex: String = state.encode().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, GOLDEN_STATE);
    assert_eq!(state.digest(), GOLDEN_DIGEST);
    assert_eq!(KeyState::default().encode().as_ref(), [1, 0, 0, 0]);
    assert_eq!(KeyState::default().digest(), GOLDEN_EMPTY_DIGEST);
    assert_eq!(KeyState::decode(&state.encode()), Ok(state));
}

const GOLDEN_STATE: &str = concat!(
    "0102010101010101010101010101010101010000000001000000ac020202020202020202020202020202020200",
    "00000002000000020207000000000000000000000000000000020200ac0201010000ea03000000000006736563",
    "6f6e6407000000000000000000000000000000030101020000eb030000000003882701d4f70de7437a194f0000",
    "e90300000000",
);
const GOLDEN_DIGEST: u64 = 7_827_247_471_054_375_468;
const GOLDEN_EMPTY_DIGEST: u64 = 16_226_181_191_752_404_715;

#[test]
fn corrupt_bytes_are_rejected() {
    let state = rich();
    let bytes = state.encode();
    assert_eq!(KeyState::decode(&[]), Err(BadState::Malformed));
    assert_eq!(KeyState::decode(&[7, 0, 0, 0]), Err(BadState::UnknownKind(7)));
    for end in 1..bytes.len() {
        assert_eq!(KeyState::decode(&bytes[..end]), Err(BadState::Malformed), "truncated at {end}");
    }
    let longer = [bytes.as_ref(), &[0]].concat();
    assert_eq!(KeyState::decode(&longer), Err(BadState::Malformed));
    // A changed byte is either rejected or gives the canonical encoding of a different state.
    for at in 1..bytes.len() {
        let mut altered = bytes.to_vec();
        altered[at] ^= 0x41;
        assert_eq!(KeyState::decode_shared(&altered.clone().into()), KeyState::decode(&altered));
        if let Ok(other) = KeyState::decode(&altered) {
            assert_ne!(other, state);
            assert_eq!(other.encode().as_ref(), altered);
        }
    }
    let counts: Vec<u8> = vec![1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];
    assert_eq!(KeyState::decode(&counts), Err(BadState::Malformed));
}

#[test]
fn a_dot_on_two_requests_is_refused() {
    let mut state = minted(actor(1), &write(1, "a", Supersedes::Nothing));
    state.mint(actor(1), 2, &write(2, "b", Supersedes::Nothing)).unwrap();
    state.live[1].1.dots = state.live[0].1.dots.clone();
    assert_eq!(KeyState::decode(&state.encode()), Err(BadState::Malformed));
}

#[test]
fn request_superseded_by_a_write_token_is_recorded_by_a_replica_that_never_received_it() {
    // One replica with a full superseded set mints two siblings, so the write's token cannot include its dot.
    let mut state = KeyState::default();
    for seq in 1..=200 {
        state.mint(actor(1), seq, &write(seq, "old", Supersedes::Present)).unwrap();
    }
    state.mint(actor(1), 201, &write(201, "mine", Supersedes::Nothing)).unwrap();
    let seen = crate::Token::of_write(&state, &rid(201)).into_supersedes();
    // A second replica also has a full set, and the writer's clock has gone backwards.
    let mut other = KeyState::default();
    for seq in 1001..=1100 {
        other.mint(actor(2), seq - 1000, &write(seq, "other", Supersedes::Present)).unwrap();
    }
    let late = Write { issued: Hlc::from_ms(1), ..write(2000, "newer", seen) };
    other.mint(actor(2), 101, &late).unwrap();
    assert!(other.knows(&rid(201)));
    state.merge(&other);
    assert!(state.live().iter().all(|(live, _)| *live != rid(201)), "a superseded version is live again");
}

/// A known limitation. The superseded set is bounded, and a context cannot hold a dot without its author's
/// earlier dots. A version that a write's token superseded by request ID alone can therefore return as a
/// sibling, from a replica that missed more writes than the set holds. No data is lost.
#[test]
fn version_superseded_only_by_id_can_return_after_eviction() {
    let mut offline = minted(actor(1), &write(1, "unseen", Supersedes::Nothing));
    offline.mint(actor(1), 2, &write(2, "old", Supersedes::Nothing)).unwrap();
    let receipt = crate::Token::of_write(&offline, &rid(2)).into_supersedes();
    let mut state = minted(actor(2), &write(3, "new", receipt));
    let early = {
        let mut merged = state.clone();
        merged.merge(&offline);
        values(&merged)
    };
    assert_eq!(early, ["unseen", "new"], "the ID has not been evicted yet");
    let last = 3 + SUPERSEDED_MAX as u64 + 1;
    for seq in 4..=last {
        let seen = seen(&state);
        state.mint(actor(2), seq - 2, &write(seq, "newest", seen)).unwrap();
    }
    state.merge(&offline);
    assert_eq!(values(&state), ["unseen", "old", "newest"]);
}
