//! The encoding of states with cells: golden bytes, size, and the rejection of everything else.

use super::concurrent::reachable_states;
use super::{command, heal, replicas};
use crate::KeyState;
use crate::merkle::Fingerprint;
use crate::state::BadState;
use crate::types::operation::{Command, SetCommand};
use proptest::prelude::*;
use proptest::sample::Index;

/// Every kind of cell: all five types, shares that are reset not at all, partly and fully, and deadlines.
fn samples() -> [(&'static str, KeyState); 2] {
    let [mut a, mut b, mut c, mut d] = replicas();
    a.run(10, "SET 5; INCRBY -2; EXPIREAT 500");
    let counter = a.state.clone();
    b.run(20, "HSET e v; HINCRBY f 1; HINCRBY g 1");
    c.merge(&b.state);
    c.run(30, "HDEL f g; EXPIREAT 400; PERSIST");
    b.run(30, "HINCRBY f 1; HSET e w");
    d.run(40, "ZADD 1 m; ZINCRBY 0.5 m");
    for (writer, script) in [(5, "SADD x y"), (6, "RPUSH i")] {
        let [mut other] = replicas();
        other.executor.writer = writer;
        other.run(50, script);
        d.merge(&other.state);
    }
    [b, c, d].iter_mut().for_each(|other| heal(&mut a, other));
    [("counter", counter), ("clash", a.state)]
}

#[test]
fn encodings_digests_and_fingerprints_are_golden() {
    let line = |(name, state): (&str, KeyState)| {
        let hex: String = state.encode().iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{name} {:016x} {:032x} {hex}\n", state.digest(), Fingerprint::of(b"k", &state).0)
    };
    let lines = samples().map(line).concat();
    assert!(lines == include_str!("golden.txt"), "the encoding is now:\n{lines}");
}

#[test]
fn cells_that_break_an_invariant_are_malformed() {
    let writer = |id: u8| [id, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0];
    // No versions, a watermark at timestamp 5, and one writer at timestamp 9.
    let swept = [&[4, 2, 0, 0, 0, 0, 5][..], &[0; 7 + 16 + 1]].concat();
    let decode = |rest: &[u8]| KeyState::decode(&[&swept, &[1][..], &writer(1), rest].concat()).map(drop);
    for (valid, invalid, why) in [
        (&[0, 2, 1, b'a', 4][..], &[0, 2, 1, b'a', 5][..], "an entry below the watermark"),
        (&[1, 0, 4, 0], &[1, 0, 5, 0], "a deadline below the watermark"),
        (&[2, 0, 1, 0, 0, 0, 0], &[2, 0, 0, 0, 0, 1, 0], "unsorted deadlines"),
        (&[0, 2, 0, 0], &[0, 34, 0, 0], "an unknown writer"),
        (&[0, 2, 0, 0], &[0, 5, 0, 0], "an unknown type"),
        (&[0, 2, 0, 1, 18, 0], &[0, 2, 0, 1, 2, 0, 0], "a repeated name"),
        (&[0, 2, 0, 1, 18, 0], &[0, 2, 0, 1, 18, 1], "a repeated dot"),
        (&[0, 2, 0, 1, 18, 0], &[0, 2, 0, 1, 19, 0, 0], "a name shared by two types"),
        (&[0, 2, 0, 0], &[0, 18, 0], "no previous name"),
        (&[0, 2, 1, 1, 0, 2, 1, 2, 0], &[0, 2, 1, 2, 0, 2, 1, 1, 0], "unsorted names"),
        (&[0, 0, 0, 0, 1, 7], &[0, 1, 0, 0, 1, 7], "a short score"),
        (&[0, 3, 0, 0, 0], &[0, 4, 0, 0, 0], "an entry of a string that is no sketch"),
        (&[0, 12, 0, 0, 0, 2, 0], &[0, 12, 1, 7, 0, 0, 2, 0], "a counter with a name"),
        (&[0, 8, 0, 0, 0, 2, 0], &[0, 10, 0, 0, 0, 2, 0], "a share in a set"),
        (&[0, 8, 0, 8, 0, 2, 0], &[0, 8, 0, 9, 0, 2, 0], "the timestamp 0"),
        (&[0, 8, 0, 1, 1, 2, 0], &[0, 8, 0, 1, 2, 2, 0], "an increment before its share"),
        (&[0, 8, 0, 1, 0, 2, 2, 2], &[0, 8, 0, 1, 0, 2, 3, 2], "a reset before its share"),
        (&[0, 8, 0, 0, 0, 0x82, 1, 0], &[0, 8, 0, 0, 0, 0x82, 0, 0], "a padded total"),
    ] {
        assert_eq!((decode(valid), decode(invalid)), (Ok(()), Err(BadState::Malformed)), "{why}");
    }
    for rest in [vec![0, 0], [&[2][..], &writer(2), &writer(1), &[0]].concat()] {
        assert_eq!(KeyState::decode(&[&swept[..], &rest].concat()), Err(BadState::Malformed));
    }
}

#[test]
fn element_of_20_bytes_takes_at_most_30() {
    let [mut a] = replicas();
    let members = (0..10_000).map(|member| format!("{member:020}").into()).collect();
    a.update(1_000, &[vec![Command::Set(SetCommand::Add(members))]]);
    let a_day_later_ms = 24 * 3_600_000;
    let batch: Vec<_> = (0..256).map(|member| vec![command(&format!("SADD {member:019}x"))]).collect();
    a.update(a_day_later_ms, &batch);
    assert_eq!(a.state.cells().count(), 10_256);
    assert!(a.state.encode().len() <= 30 * 10_256);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn altered_bytes_decode_canonically_or_fail(seed: u64, edits: [(Index, u8); 32]) {
        let states = [reachable_states(seed).pop().unwrap(), samples()[1].1.clone()];
        for (valid, (place, byte)) in states.iter().cycle().zip(edits) {
            let mut bytes = valid.encode().to_vec();
            let at = place.index(bytes.len());
            match byte % 4 {
                0 => bytes.truncate(at),
                1 => drop(bytes.remove(at)),
                2 => bytes[at] ^= 1 << (byte >> 5),
                _ => bytes[at] = byte >> 2,
            }
            let dead_from_ms = KeyState::encoded_dead_from_ms(&bytes);
            let Ok(state) = KeyState::decode(&bytes) else { continue };
            prop_assert_eq!(state.encode(), bytes);
            prop_assert_eq!(state.dead_from_ms(), dead_from_ms);
            prop_assert_eq!(state.shown(60).is_empty(), !state.is_visible(60));
            let [mut a] = replicas();
            a.executor.author.life.0 = 0;
            a.state = state;
            a.run(60, "HINCRBY f 1; INCRBY 1; EXPIREAT 999");
            a.state.merge(valid);
        }
    }
}
