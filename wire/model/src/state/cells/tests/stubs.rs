//! Tests of shrinking, with and without cells.

use super::*;
use crate::merkle::Fingerprint;
use crate::state::{BadState, MergeOutcome};
use proptest::prelude::*;
use proptest::sample::Index;

fn shrunk(state: &KeyState, due_by_ms: u64) -> KeyState {
    let mut shrunk = state.clone();
    let is_changed = shrunk.shrink(due_by_ms);
    assert_eq!(is_changed, shrunk != *state);
    let metadata = state.clone().without_values().encode();
    assert_eq!(KeyState::encoded_shrunk(&metadata, due_by_ms), is_changed.then(|| shrunk.encode()));
    shrunk
}

fn merged(a: &KeyState, b: &KeyState) -> KeyState {
    let mut merged = a.clone();
    let outcome = merged.merge(b);
    assert_eq!(outcome, MergeOutcome { changed: merged != *a, clashes: 0 });
    merged
}

#[test]
fn state_is_due_once_it_is_dead_and_holds_data() {
    for (script, due_from_ms) in [
        ("SET v", None),
        ("SET v 500", Some(500)),
        ("SET v; EXPIREAT 500", Some(500)),
        ("SET v 500; PERSIST", None),
        ("SET v 500; DEL", None),
        ("SADD a; EXPIREAT 500", Some(500)),
        ("SADD a; EXPIREAT 500; SREM a", None),
    ] {
        let [replica] = replicas_after(100, script);
        assert_eq!(replica.state.due_from_ms(), due_from_ms, "{script}");
        assert_eq!(shrunk(&replica.state, 499), replica.state, "{script}");
    }
}

#[test]
fn siblings_shrink_only_when_all_have_expired() {
    let [mut replica] = replicas();
    replica.put(Hlc::from_ms(100), Some("long"), Some(900), Supersedes::Nothing);
    replica.put(Hlc::from_ms(101), Some("short"), Some(500), Supersedes::Nothing);
    replica.put(Hlc::from_ms(102), None, None, Supersedes::Nothing);
    assert!(!replica.state.shrink(899));
    assert!(replica.state.shrink(900));
    let stubs: Vec<bool> = replica.state.live().iter().map(|(_, version)| version.is_stub).collect();
    assert_eq!(stubs, [true, true, false]);
    assert_eq!(replica.state.dead_from_ms(), Some(900));
    assert_eq!(replica.state.due_from_ms(), None, "nothing is left to free");
}

#[test]
fn reads_never_return_a_stub() {
    for script in ["SET v 500", "SET v; EXPIREAT 500"] {
        let [mut replica] = replicas_after(100, script);
        assert!(replica.state.shrink(500));
        assert_eq!(replica.state.shown(200), [], "{script}");
        assert_eq!(replica.state.view(200), None, "{script}");
        assert!(!replica.state.is_visible(200), "{script}");
        assert_eq!(replica.state.dead_from_ms(), Some(500), "{script}");
    }
}

#[test]
fn renewal_brings_back_the_bytes_of_a_premature_stub() {
    let [mut renewed, mut stale] = replicas_after(100, "SET v 500");
    let value = stale.state.clone();
    renewed.run(200, "PERSIST");
    assert!(stale.state.shrink(500));
    assert_ne!(stale.state.digest(), value.digest());
    assert_ne!(Fingerprint::of(b"k", &stale.state), Fingerprint::of(b"k", &value));
    heal(&mut renewed, &mut stale);
    assert_eq!(stale.get(9_000), "v");
    assert!(!stale.state.shrink(9_000));
}

#[test]
fn dead_state_with_a_late_renewal_is_not_due() {
    let [mut late, mut early] = replicas_after(100, "SET v 500");
    early.run(200, "EXPIREAT 800");
    // Another replica's renewal reaches `late` without the one that kept the key alive until then.
    let [_, _, mut other] = replicas();
    other.run(600, "SADD a; EXPIREAT 700; PERSIST; SREM a");
    late.merge(&other.state);
    assert_eq!(late.get(9_000), "");
    assert!(late.state.dead_from_ms().is_some() && early.state.dead_from_ms().is_some());
    assert!(!late.state.shrink(9_000));
    assert!(early.state.shrink(9_000));
    heal(&mut late, &mut early);
    assert_eq!(late.get(9_000), "v", "two dead states have merged into a live one");
}

#[test]
fn stub_still_expires_older_data() {
    let [mut older, mut newer] = replicas();
    older.run(100, "SADD a");
    newer.put(Hlc::from_ms(200), Some("v"), Some(500), Supersedes::Nothing);
    assert!(newer.state.shrink(500));
    heal(&mut older, &mut newer);
    assert_eq!(older.get(500), "");
}

#[test]
fn shrinking_leaves_cells_to_a_purge() {
    let [mut replica] = replicas_after(100, "SET 5 500; INCRBY 1");
    let before = replica.state.clone();
    assert!(replica.state.shrink(500));
    assert!(replica.state.has_same_cells(&before) && replica.state.needs_purge());
    assert!(replica.purge(600));
    assert!(!replica.state.has_stubs() && !replica.state.needs_purge());
}

#[test]
fn stubs_have_golden_bytes_and_digests() {
    let [mut sibling] = replicas();
    sibling.put(Hlc::from_ms(100), Some("v"), Some(500), Supersedes::Nothing);
    let [blind] = replicas_after(100, "SET v 500");
    let [with_cells] = replicas_after(100, "SET v; EXPIREAT 500");
    let line = |replica: Replica| {
        let state = shrunk(&replica.state, 500);
        let hex: String = state.encode().iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{hex} {:016x}\n", state.digest())
    };
    assert_eq!([sibling, blind, with_cells].map(line).concat(), include_str!("stubs.txt"));
}

#[test]
fn kind_and_flags_must_agree_on_stubs() {
    let [mut replica] = replicas();
    replica.put(Hlc::from_ms(100), Some("v"), Some(100), Supersedes::Nothing);
    let value = replica.state.encode();
    let stub = shrunk(&replica.state, 100).encode();
    // The flags precede the expiry and the count of superseded requests.
    let flags_at = stub.len() - 3;
    for (bytes, at, byte) in [(&value, 0, 5), (&stub, 0, 1), (&stub, flags_at, stub[flags_at] | 1)] {
        let mut altered = bytes.to_vec();
        altered[at] = byte;
        assert_eq!(KeyState::decode(&altered), Err(BadState::Malformed), "{at}: {byte}");
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// Runs a request. `{}` stands for a time this many milliseconds ahead.
    Run(&'static str, u64),
    /// Mints a sibling that expires in this many milliseconds.
    Sibling(u64),
    /// Merges any earlier state of any replica.
    Merge(Index),
    /// Shrinks by a clock that is this many milliseconds ahead.
    Shrink(u64),
}

const SCRIPTS: [&str; 9] = [
    "SET 1 {}",
    "SET 2",
    "EXPIREAT {}",
    "PERSIST",
    "DEL",
    "INCRBY 1",
    "SADD a",
    "SREM a",
    "SET 3; EXPIREAT {}",
];
const STEP_MS: u64 = 10;

fn steps() -> impl Strategy<Value = Vec<(usize, Step)>> {
    let step = prop_oneof![
        4 => (prop::sample::select(&SCRIPTS[..]), 1..60_u64).prop_map(|(script, ms)| Step::Run(script, ms)),
        1 => (1..60_u64).prop_map(Step::Sibling),
        4 => any::<Index>().prop_map(Step::Merge),
        3 => prop_oneof![Just(0), Just(1_000)].prop_map(Step::Shrink),
    ];
    prop::collection::vec((0..3_usize, step), 1..50)
}

/// Every state that one of three replicas has had.
fn history(steps: &[(usize, Step)]) -> Vec<KeyState> {
    let mut all = replicas::<3>();
    let mut states = vec![KeyState::default()];
    for (number, (at, step)) in (1..).zip(steps) {
        let now_ms = number * STEP_MS;
        let replica = &mut all[*at];
        match step {
            Step::Run(script, ms) => {
                _ = replica.run(now_ms, &script.replace("{}", &(now_ms + ms).to_string()))
            }
            Step::Sibling(ms) => {
                replica.put(Hlc::from_ms(now_ms), Some("4"), Some(now_ms + ms), Supersedes::Nothing);
            }
            Step::Merge(index) => replica.merge(index.get(&states)),
            Step::Shrink(ahead_ms) => replica.state = shrunk(&replica.state, now_ms + ahead_ms),
        }
        replica.store();
        states.push(replica.state.clone());
    }
    states
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn merging_with_stubs_is_a_join(steps in steps(), picks in prop::collection::vec(any::<[Index; 3]>(), 20)) {
        let states = history(&steps);
        for pick in picks {
            let [a, b, c] = pick.map(|index| index.get(&states));
            let ab = merged(a, b);
            prop_assert_eq!(&ab, &merged(b, a));
            prop_assert_eq!(merged(&ab, c), merged(a, &merged(b, c)));
            prop_assert_eq!(&merged(&ab, a), &ab);
        }
    }

    #[test]
    fn equal_digests_give_equal_reads(steps in steps(), now_ms in 0..600_u64) {
        let mut states = history(&steps);
        states.extend(states.clone().iter().map(|state| shrunk(state, u64::MAX)));
        states.sort_by_key(KeyState::digest);
        for pair in states.windows(2).filter(|pair| pair[0].digest() == pair[1].digest()) {
            prop_assert_eq!(pair[0].shown(now_ms), pair[1].shown(now_ms));
            prop_assert_eq!(pair[0].view(now_ms), pair[1].view(now_ms));
        }
    }

    #[test]
    fn shrinking_removes_only_expired_bytes(steps in steps(), due_by_ms in 0..600_u64) {
        for state in history(&steps) {
            let small = shrunk(&state, due_by_ms);
            prop_assert_eq!(&merged(&small, &state), &state);
            prop_assert_eq!(Token::of_read(&small, due_by_ms), Token::of_read(&state, due_by_ms));
            prop_assert_eq!(small.shown(due_by_ms), state.shown(due_by_ms));
            prop_assert_eq!(small.dead_from_ms(), state.dead_from_ms());
            prop_assert_eq!(KeyState::encoded_dead_from_ms(&small.encode()), state.dead_from_ms());
            prop_assert_eq!(KeyState::encoded_has_stubs(&small.encode()), small.has_stubs());
        }
    }
}
