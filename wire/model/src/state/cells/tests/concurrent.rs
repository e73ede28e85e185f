//! Replicas that write without reading each other: the merge laws (I-40), and the fate of each update (I-42,
//! I-44, I-46).

use super::random::Random;
use super::{command, replicas};
use crate::merkle::Fingerprint;
use crate::state::{CellBody, Supersedes};
use crate::types::operation::{Value, decimal};
use crate::{Hlc, KeyState};

/// The states that three replicas with skewed clocks pass through.
pub(super) fn reachable_states(seed: u64) -> Vec<KeyState> {
    let mut random = Random(seed);
    let mut replicas = replicas::<3>();
    let mut states = vec![KeyState::default()];
    let kind = random.kind();
    for step in 0..40 {
        let replica = &mut replicas[random.below(3)];
        let now_ms = 1_000 + 2 * step + random.below(9) as u64;
        match random.below(12) {
            0..4 => replica.merge(&random.pick(&states[states.len().saturating_sub(6)..])),
            4 => {
                let context = replica.context(now_ms).unwrap_or(Supersedes::Present);
                let issued = replica.state.newest().tick(now_ms);
                let (issued, seen) = random.pick(&[
                    (issued, context),
                    (Hlc::from_ms(now_ms), Supersedes::Older),
                    (Hlc::from_ms(now_ms), Supersedes::Nothing),
                ]);
                let text = random.text();
                let time = random.time(now_ms);
                // Without a watermark, `Present` has laws of its own.
                if seen != Supersedes::Present || replica.state.has_cells() {
                    replica.put(
                        issued,
                        random.pick(&[None, Some(text)]),
                        random.pick(&[None, Some(time)]),
                        seen,
                    );
                }
            }
            5 => {
                replica.purge(now_ms);
                replica.restart();
            }
            _ => drop(replica.update(now_ms, &random.batch(kind, now_ms))),
        }
        states.push(replica.state.clone());
    }
    assert!(states.iter().any(|state| !state.is_empty()));
    states
}

fn merged(a: &KeyState, b: &KeyState) -> KeyState {
    let mut merged = a.clone();
    assert_eq!(merged.merge(b).changed, merged != *a);
    merged
}

#[test]
fn merge_is_commutative_associative_and_idempotent() {
    for seed in 0..60 {
        let states = reachable_states(seed);
        let mut random = Random(!seed);
        for _ in 0..20 {
            let [a, b, c] = [(); 3].map(|()| random.pick(&states));
            let both = merged(&a, &b);
            assert_eq!(both, merged(&b, &a), "seed {seed}");
            assert_eq!(merged(&both, &c), merged(&a, &merged(&b, &c)), "seed {seed}");
            assert_eq!(
                [merged(&both, &a), merged(&both, &both)],
                [both.clone(), both.clone()],
                "seed {seed}"
            );
            assert_eq!(KeyState::decode(&both.encode()), Ok(both), "seed {seed}");
        }
    }
}

#[test]
fn digests_and_fingerprints_differ_if_cells_do() {
    for seed in 0..40 {
        let states = reachable_states(seed);
        let hashes = |state: &KeyState| (state.digest(), Fingerprint::of(b"k", state));
        let hashed: Vec<_> = states.iter().map(|state| (state, hashes(state))).collect();
        for (a, (digest, fingerprint)) in hashed.iter().filter(|(state, _)| state.has_cells()) {
            assert_ne!(*fingerprint, Fingerprint::NONE);
            assert_eq!(
                hashes(&KeyState::decode_without_values(&a.encode()).unwrap()),
                (*digest, *fingerprint)
            );
            for (_, other) in hashed.iter().filter(|(b, _)| !a.has_same_cells(b)) {
                assert!(*digest != other.0 && *fingerprint != other.1, "seed {seed}");
            }
        }
    }
}

#[test]
fn key_is_dead_exactly_when_it_is_absent() {
    for state in (0..40).flat_map(reachable_states).filter(KeyState::has_cells) {
        let dead_from_ms = KeyState::encoded_dead_from_ms(&state.encode());
        assert_eq!(dead_from_ms, state.dead_from_ms());
        for now_ms in (state.newest().ms()..).take(45).step_by(2) {
            let is_dead = dead_from_ms.is_some_and(|from_ms| from_ms <= now_ms);
            assert_eq!([state.view(now_ms).is_none(), state.shown(now_ms).is_empty()], [is_dead; 2]);
            assert_ne!(state.is_visible(now_ms), is_dead);
        }
    }
}

/// An update of a map. Event `n` writes the value `n` to the field `entry`, or adds 2^n to `counter`.
#[derive(Clone, Copy, Debug)]
struct Event {
    action: Action,
    /// The timestamp and the writer.
    dot: (Hlc, u64),
    /// The events that the executor had received, as a bit set.
    past: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Put,
    RemoveEntry,
    Count,
    RemoveCounter,
    Delete,
}

/// Checks a state against the causal history of the events that it has received.
fn check(state: &KeyState, events: &[Event], received: u64) {
    let known = || events.iter().zip(0..).filter(|(_, index)| received >> index & 1 == 1);
    let swept = known().filter(|(event, _)| event.action == Action::Delete).map(|(it, _)| it.dot.0).max();
    let unremoved = |action, removals: &'static [Action]| {
        known().filter(move |(event, index)| {
            event.action == action
                && !known().any(|(later, _)| removals.contains(&later.action) && later.past >> index & 1 == 1)
        })
    };
    let is_unswept = |(event, _): &(&Event, u64)| Some(event.dot.0) >= swept;
    let field = |name: &[u8]| match state.view(0)?.value {
        Value::Paged(_) => unreachable!("only registers are paged"),
        Value::Collection(map) => decimal::integer(map.get(name)?).map(i64::cast_unsigned),
        Value::Bytes(_) => panic!("not a map"),
    };

    let entries = || unremoved(Action::Put, &[Action::Put, Action::RemoveEntry]).filter(is_unswept);
    assert_eq!(field(b"entry"), entries().max_by_key(|(event, _)| event.dot).map(|(_, index)| index));
    assert_eq!(
        state.cells().filter(|cell| matches!(cell.body, CellBody::Entry(_))).count(),
        entries().count()
    );

    // An increment that a later delete has not seen may stay, if its writer adds to the share again.
    let increments = || unremoved(Action::Count, &[Action::RemoveCounter, Action::Delete]);
    let allowed: u64 = increments().map(|(_, index)| 1 << index).sum();
    let required: u64 = increments().filter(is_unswept).map(|(_, index)| 1 << index).sum();
    let sum = field(b"counter").unwrap_or(0);
    assert_eq!((required & !sum, sum & !allowed), (0, 0), "(lost, returned)");

    let shares = state.cells().filter(|cell| matches!(cell.body, CellBody::Share { .. }));
    assert!(state.seen().len() <= 3 && shares.count() <= 3 && state.context().len() <= 3);
}

#[test]
fn every_concurrent_update_stays_until_it_is_removed() {
    use Action::{Count, Delete, Put, RemoveCounter, RemoveEntry};
    for seed in 0..80 {
        println!("seed {seed}");
        let mut random = Random(seed);
        let mut replicas = replicas::<3>();
        let mut received = [0_u64; 3];
        let mut events = Vec::new();
        let mut sent = vec![(KeyState::default(), 0)];
        for step in 0..60 {
            let at = random.below(3);
            let index = events.len();
            let replica = &mut replicas[at];
            let received = &mut received[at];
            if random.below(3) == 0 {
                let (state, its_events) = random.pick(&sent[sent.len().saturating_sub(8)..]);
                replica.merge(&state);
                replica.restart();
                *received |= its_events;
            } else {
                let action =
                    random.pick(&[Put, Put, RemoveEntry, Count, Count, Count, RemoveCounter, Delete]);
                if matches!(action, Delete) && !replica.state.has_cells() {
                    // That is a plain tombstone, whose author changes with every restart.
                    continue;
                }
                let line = match action {
                    Put => format!("HSET entry {index}"),
                    RemoveEntry => "HDEL entry".into(),
                    Count => format!("HINCRBY counter {}", 1_u64 << index),
                    RemoveCounter => "HDEL counter".into(),
                    Delete => "DEL".into(),
                };
                let updated = replica.update(1 + step / 2 + random.below(4) as u64, &[vec![command(&line)]]);
                let Some(batch) = updated.batch else { continue };
                events.push(Event { action, dot: (batch.stamp, batch.writer), past: *received });
                *received |= 1 << index;
            }
            check(&replica.state, &events, *received);
            sent.push((replica.state.clone(), *received));
        }
    }
}
