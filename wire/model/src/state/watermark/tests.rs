//! Tests of the blind-write watermark, on the minting replica and in merges.

use crate::hlc::Hlc;
use crate::id::{DotAuthor, InstanceId, NodeId, RequestId};
use crate::state::{BadState, KeyState, Minted, SIBLINGS_MAX, Supersedes, TokenClocks, VersionBody, Write};
use alloc::vec::Vec;
use bytes::Bytes;
use std::format;
use std::string::String;

fn actor(node: u8) -> DotAuthor {
    DotAuthor { node: NodeId([node; 16]), life: InstanceId(1) }
}

/// A write whose timestamp equals its sequence number.
fn write(seq: u64, seen: Supersedes) -> Write {
    let rid = RequestId { writer: 7, seq };
    let body = VersionBody::Value(Bytes::from(format!("{seq}")));
    Write { rid, issued: Hlc::from_ms(seq), expires: None, body, seen, retry: false }
}

fn minted(node: u8, writes: &[(u64, Supersedes)]) -> KeyState {
    let mut state = KeyState::default();
    for ((seq, seen), counter) in writes.iter().zip(1..) {
        state.mint(actor(node), counter, &write(*seq, seen.clone())).unwrap();
    }
    state
}

fn live(state: &KeyState) -> Vec<u64> {
    state.live().iter().map(|(rid, _)| rid.seq).collect()
}

#[test]
fn blind_write_supersedes_versions_that_its_minter_missed() {
    let offline = minted(1, &[(1, Supersedes::Older)]);
    let mut there = minted(2, &[(1, Supersedes::Older), (2, Supersedes::Older)]);
    let mut back = offline;
    back.mint(actor(1), 2, &write(3, Supersedes::Older)).unwrap();
    there.merge(&back);
    assert_eq!(live(&there), [3]);
    assert!(there.superseded().is_empty(), "versions below the watermark are not recorded by ID");
    back.merge(&there);
    assert_eq!(back, there);
}

#[test]
fn write_below_the_watermark_counts_as_known() {
    let mut state = minted(1, &[(5, Supersedes::Older)]);
    let before = state.clone();
    for seen in [Supersedes::Older, Supersedes::Nothing, Supersedes::Present] {
        assert_eq!(state.mint(actor(1), 2, &write(4, seen)), Ok(Minted::Known));
    }
    assert!(state.has_seen(&RequestId { writer: 7, seq: 4 }, Hlc::from_ms(4)));
    assert!(!state.has_seen(&RequestId { writer: 7, seq: 6 }, Hlc::from_ms(6)));
    assert_eq!(state, before);
}

#[test]
fn protocol_1_retry_is_a_sibling_only_without_a_watermark() {
    for (first, expected) in [(Supersedes::Present, &[1, 2][..]), (Supersedes::Older, &[2])] {
        let mut state = minted(1, &[(1, first)]);
        state.mint(actor(1), 2, &Write { retry: true, ..write(2, Supersedes::Present) }).unwrap();
        assert_eq!(live(&state), expected);
    }
}

#[test]
fn newer_versions_survive_a_blind_write() {
    let mut state = minted(1, &[(3, Supersedes::Nothing), (5, Supersedes::Nothing), (4, Supersedes::Older)]);
    assert_eq!(live(&state), [4, 5]);
    assert_eq!(state.newest(), Hlc::from_ms(5));
    // Once the state has a watermark, protocol 1 blind writes raise it too.
    state.mint(actor(1), 4, &write(6, Supersedes::Present)).unwrap();
    assert_eq!((live(&state), state.watermark().unwrap().rid.seq), (Vec::from([6]), 6));
}

#[test]
fn key_at_the_sibling_limit_accepts_a_blind_write_that_supersedes_one() {
    let full = u64::try_from(SIBLINGS_MAX).unwrap();
    let writes: Vec<(u64, Supersedes)> = (1..=full).map(|seq| (seq * 2, Supersedes::Nothing)).collect();
    let mut state = minted(1, &writes);
    assert!(state.clone().mint(actor(1), full + 1, &write(1, Supersedes::Older)).is_err());
    state.mint(actor(1), full + 1, &write(3, Supersedes::Older)).unwrap();
    assert_eq!(state.live().len(), SIBLINGS_MAX);
}

fn hex(state: &KeyState) -> String {
    state.encode().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn state_with_a_watermark_matches_golden_bytes() {
    let mut state = minted(1, &[(2, Supersedes::Older)]);
    assert_eq!(hex(&state), GOLDEN_LIVE);
    assert_eq!(KeyState::decode(&state.encode()), Ok(state.clone()));
    let context = state.context().clone();
    let rids = Vec::from([RequestId { writer: 7, seq: 2 }.hash64()]);
    state
        .mint(actor(1), 2, &write(3, Supersedes::Token { context, rids, clocks: TokenClocks::default() }))
        .unwrap();
    assert_eq!(hex(&state), GOLDEN_GONE);
    assert_eq!(KeyState::decode(&state.encode()), Ok(state));
}

const GOLDEN_LIVE: &str = concat!(
    "02010101010101010101010101010101010101000000000000000101070000000000000000000000000000000201",
    "000100000200000000000001320001",
);
const GOLDEN_GONE: &str = concat!(
    "02010101010101010101010101010101010101000000000000000201070000000000000000000000000000000301",
    "00020000030000000000000133012e05a9295ae2b1f8000002000000000000000002000000000007000000000000",
    "00000000000000000002",
);

#[test]
fn live_version_below_the_watermark_is_rejected() {
    let mut state = minted(1, &[(1, Supersedes::Nothing), (2, Supersedes::Nothing)]);
    state.watermark = Some(super::Stamp { issued: Hlc::from_ms(2), rid: RequestId { writer: 7, seq: 2 } });
    assert_eq!(KeyState::decode(&state.encode()), Err(BadState::Malformed));
}

#[test]
fn copy_with_an_earlier_timestamp_leaves_no_version_below_the_watermark() {
    // One request has reached two gateways, before and after a blind write. Its later copy has expired.
    let copy = |issued_ms| Write {
        issued: Hlc::from_ms(issued_ms),
        expires: Some(8),
        ..write(1, Supersedes::Nothing)
    };
    let mut early = KeyState::default();
    early.mint(actor(1), 1, &copy(3)).unwrap();
    let mut late = KeyState::default();
    late.mint(actor(2), 1, &Write { expires: Some(8), ..write(5, Supersedes::Older) }).unwrap();
    late.mint(actor(2), 2, &copy(7)).unwrap();
    assert!(late.shrink(9));
    assert!(late.merge(&early).changed);
    assert_eq!(live(&late), [5]);
    assert_eq!(KeyState::decode(&late.encode()), Ok(late));
}

#[test]
fn copy_above_the_watermark_survives_a_merge_in_either_order() {
    // One request has reached two gateways, before and after a blind write.
    let copy = |issued_ms| Write { issued: Hlc::from_ms(issued_ms), ..write(1, Supersedes::Nothing) };
    let mut early = KeyState::default();
    early.mint(actor(1), 1, &copy(3)).unwrap();
    let mut late = KeyState::default();
    late.mint(actor(2), 1, &write(5, Supersedes::Older)).unwrap();
    late.mint(actor(2), 2, &copy(7)).unwrap();

    let mut merged = early.clone();
    assert!(merged.merge(&late).changed);
    assert_eq!(live(&merged), [1, 5]);
    late.merge(&early);
    assert_eq!(late, merged);
}

#[test]
fn joined_copies_are_superseded_with_the_earlier_one() {
    let merged = |one: &KeyState, other: &KeyState| {
        let mut merged = one.clone();
        merged.merge(other);
        merged
    };
    // One request has reached two gateways, before and after a blind write.
    let copy = |issued_ms| Write { issued: Hlc::from_ms(issued_ms), ..write(1, Supersedes::Nothing) };
    let mut early = KeyState::default();
    early.mint(actor(1), 1, &copy(3)).unwrap();
    let mut late = minted(2, &[(5, Supersedes::Older)]);
    let dropped = merged(&early, &late);
    late.mint(actor(2), 2, &copy(7)).unwrap();
    late.mint(actor(2), 3, &write(8, Supersedes::Nothing)).unwrap();

    // Only the repeated request is removed.
    let joined = merged(&early, &late);
    assert_eq!(live(&joined), [1, 5, 8]);
    let removed = merged(&joined, &dropped);
    assert_eq!(live(&removed), [5, 8]);
    assert_eq!(merged(&dropped, &joined), removed);

    // A repeat at a replica that has the earlier copy has the same result.
    assert_eq!(early.mint(actor(1), 2, &copy(7)), Ok(Minted::Known));
    assert_eq!(live(&dropped), [5]);

    // Another order keeps the later copy, but the replicas converge.
    let kept = merged(&early, &merged(&late, &dropped));
    assert_eq!(live(&kept), [1, 5, 8]);
    assert_eq!(merged(&kept, &removed), removed);
    assert_eq!(merged(&removed, &kept), removed);
}
