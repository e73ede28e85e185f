//! Tests of timed counters, and of the context entries that a state may and may not forget.

use crate::context::{TIMED_COUNTER_MIN, next_counter};
use crate::state::{Outline, SIBLINGS_MAX, Supersedes, VersionBody, Write};
use crate::{DotAuthor, Hlc, InstanceId, KeyState, NodeId, RequestId, Token};
use alloc::vec::Vec;

const START_MS: u64 = 1_800_000_000_000;

fn author(life: u64) -> DotAuthor {
    DotAuthor { node: NodeId([1; 16]), life: InstanceId(life) }
}

fn time(ms: u64) -> Hlc {
    Hlc::from_ms(START_MS + ms)
}

/// A write that is issued `seq` milliseconds after the start.
fn write(seq: u64, seen: Supersedes) -> Write {
    let rid = RequestId { writer: 7, seq };
    Write { rid, issued: time(seq), expires: None, body: VersionBody::Value("v".into()), seen, retry: false }
}

/// Mints the first write of an author, as a replica does.
fn mint(state: &mut KeyState, life: u64, write: &Write) {
    state.mint(author(life), next_counter(TIMED_COUNTER_MIN, write.issued), write).unwrap();
    state.prune_context();
}

fn merged(one: &KeyState, other: &KeyState) -> KeyState {
    let mut merged = one.clone();
    merged.merge(other);
    merged.prune_context();
    merged
}

fn live(state: &KeyState) -> Vec<u64> {
    state.live().iter().map(|(rid, _)| rid.seq).collect()
}

fn authors(state: &KeyState) -> Vec<u64> {
    state.context().entries().iter().map(|(author, _)| author.life.0).collect()
}

#[test]
fn only_a_timed_counter_follows_timestamps() {
    for (last, issued, next) in [
        (0, time(5), 1),
        (TIMED_COUNTER_MIN, time(5), time(5).0),
        (time(5).0, time(5), time(5).0 + 1),
        (time(5).0, time(4), time(5).0 + 1),
        (TIMED_COUNTER_MIN, Hlc(3), TIMED_COUNTER_MIN + 1),
    ] {
        assert_eq!(next_counter(last, issued), next);
    }
}

#[test]
#[should_panic(expected = "is below its timestamp")]
fn timed_counter_below_its_timestamp_is_not_minted() {
    KeyState::default().mint(author(1), time(4).0, &write(5, Supersedes::Older)).unwrap();
}

#[test]
fn blind_write_forgets_the_authors_of_older_versions() {
    let mut state = KeyState::default();
    mint(&mut state, 1, &write(1, Supersedes::Older));
    let stale = state.clone();
    for life in 2..=200 {
        mint(&mut state, life, &write(life, Supersedes::Older));
    }
    assert_eq!(authors(&state), [200]);
    assert_eq!(state.encode().len(), stale.encode().len() + 1, "only the request's number is longer");
    assert_eq!(merged(&stale, &state), state);
    assert_eq!(merged(&state, &stale), state);
}

#[test]
fn entry_at_the_watermark_stays() {
    // A token's watermark has no request ID, and so spares the blind write itself.
    let mut blind = KeyState::default();
    mint(&mut blind, 1, &write(1, Supersedes::Older));
    let mut state = KeyState::default();
    mint(&mut state, 2, &write(2, Token::of(&blind).into_supersedes()));
    assert_eq!(authors(&state), [1, 2]);
}

#[test]
fn counter_of_an_older_release_stays() {
    let mut old = KeyState::default();
    old.mint(author(1), 1, &write(5, Supersedes::Nothing)).unwrap();
    let mut state = old.clone();
    mint(&mut state, 2, &write(3, Supersedes::Older));
    assert_eq!((live(&state), authors(&state)), ([3, 5].into(), [1, 2].into()));
    let token = Token::of(&state).into_supersedes();
    mint(&mut state, 3, &write(6, token));
    assert_eq!(authors(&state), [1, 2, 3], "the superseded version is above the watermark");
}

#[test]
fn live_dot_below_the_watermark_keeps_its_entry() {
    // One request has reached two gateways, before and after a blind write.
    let copy = |ms| Write { issued: time(ms), ..write(1, Supersedes::Nothing) };
    let mut early = KeyState::default();
    mint(&mut early, 1, &copy(3));
    let mut late = KeyState::default();
    mint(&mut late, 2, &write(5, Supersedes::Older));
    mint(&mut late, 3, &copy(7));
    let joined = merged(&early, &late);
    assert_eq!((live(&joined), authors(&joined)), ([1, 5].into(), [1, 2, 3].into()));
    assert_eq!(KeyState::decode(&joined.encode()), Ok(joined));
}

#[test]
fn pruned_state_replaces_its_predecessor_without_being_decoded() {
    let replaces = |newer: &KeyState, older: &KeyState| {
        let encodings = [newer, older].map(KeyState::encode);
        Outline::read(&encodings[0]).unwrap().replaces(&Outline::read(&encodings[1]).unwrap())
    };
    for (old_counter, is_replaced) in [(time(1).0, true), (time(2).0, false), (1, false)] {
        for (old_life, new_life) in [(1, 2), (2, 1)] {
            let mut older = KeyState::default();
            older.mint(author(old_life), old_counter, &write(1, Supersedes::Older)).unwrap();
            let mut newer = KeyState::default();
            mint(&mut newer, new_life, &write(2, Supersedes::Older));
            assert_eq!(replaces(&newer, &older), is_replaced);
            assert_eq!(merged(&older, &newer) == newer, is_replaced);
        }
    }
}

#[test]
fn watermark_of_a_token_makes_room_among_too_many_siblings() {
    let full = u64::try_from(SIBLINGS_MAX).unwrap();
    let mut stale = KeyState::default();
    (1..=full).for_each(|seq| mint(&mut stale, seq, &write(seq, Supersedes::Nothing)));
    let mut current = stale.clone();
    mint(&mut current, 100, &write(100, Supersedes::Older));
    mint(&mut stale, 101, &write(101, Token::of(&current).into_supersedes()));
    assert_eq!(live(&stale), [101]);
}

#[test]
fn receipt_without_the_watermark_leaves_an_old_version_until_the_next_merge() {
    let mut stale = KeyState::default();
    mint(&mut stale, 1, &write(1, Supersedes::Older));
    let mut current = stale.clone();
    mint(&mut current, 2, &write(2, Supersedes::Older));
    let sibling = write(3, Supersedes::Nothing);
    mint(&mut current, 3, &sibling);
    mint(&mut stale, 4, &write(4, Token::of_write(&current, &sibling.rid).into_supersedes()));
    assert_eq!(live(&stale), [1, 4]);
    assert_eq!(live(&merged(&stale, &current)), [2, 4]);
}

#[test]
fn state_that_has_forgotten_an_author_still_includes_its_write() {
    let mut sent = KeyState::default();
    mint(&mut sent, 1, &write(1, Supersedes::Older));
    let mut later = sent.clone();
    mint(&mut later, 2, &write(2, Supersedes::Older));
    assert_eq!(authors(&later), [2]);
    assert!(later.clone().includes_writes_of(&sent));
    assert!(!sent.includes_writes_of(&later));
    assert!(!KeyState::default().includes_writes_of(&later));
}

#[test]
fn counter_that_another_key_has_raised_does_not_delay_a_trim() {
    let mut state = KeyState::default();
    for life in 1..=2 {
        state.mint(author(life), time(1_000_000).0, &write(life, Supersedes::Older)).unwrap();
    }
    assert!(!state.prune_context());
    assert_eq!(state.stale_from_ms(0), Some(0));
}

#[test]
fn trimming_removes_only_the_given_entries_of_authors_without_a_live_version() {
    let mut state = KeyState::default();
    for life in 1..=4 {
        let token = Token::of(&state).into_supersedes();
        mint(&mut state, life, &write(life, token));
    }
    let times = [0, 2, 3].map(|count| state.stale_from_ms(count));
    assert_eq!(times, [Some(START_MS + 1), Some(START_MS + 3), None]);
    let extinct = state.stale_entries();
    assert_eq!(extinct.len(), 3);

    // The second author writes again, and is superseded by a version that not every replica may have.
    for (life, seq) in [(2, 5), (5, 6)] {
        let token = Token::of(&state).into_supersedes();
        mint(&mut state, life, &write(seq, token));
    }
    assert!(state.trim_context(&extinct));
    assert_eq!((live(&state), authors(&state)), ([6].into(), [2, 4, 5].into()));
    assert!(!state.trim_context(&extinct));
}
