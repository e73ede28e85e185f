//! Properties of key states over random histories: invariants I-1, I-2, I-4 and I-5.
//!
//! I-5: merging is commutative, associative and idempotent. Equal sets of writes produce equal states. The
//! exception is a request whose copies have different timestamps: replicas converge, but the order of merges
//! decides whether a superseded copy remains as a sibling.

use crate::histories::{History, Rule, Snapshot, ops};
use anser_model::KeyState;
use anser_model::state::SUPERSEDED_MAX;
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::BTreeSet;

fn merged(a: &KeyState, b: &KeyState) -> KeyState {
    let mut merged = a.clone();
    merged.merge(b);
    merged
}

/// Checks the invariants that hold for every state, even after evictions from the superseded set.
fn check_state(history: &History, Snapshot { state, mints }: &Snapshot) {
    let mut dots = BTreeSet::new();
    for (rid, version) in state.live() {
        assert!(!version.dots.is_empty());
        assert!(
            !state.superseded().iter().any(|(hash, _)| *hash == rid.hash64()),
            "both live and superseded"
        );
        for dot in &version.dots {
            assert!(dots.insert(*dot), "a dot is attached to two requests");
            assert!(state.context().contains(dot));
            assert_eq!(history.minted_for(dot), Some(*rid), "a dot is attached to another request");
        }
    }
    let live: BTreeSet<_> = state.live().iter().map(|(rid, _)| *rid).collect();
    for rid in history.live(mints) {
        assert!(live.contains(&rid), "{rid:?} was lost: no write on this replica had seen it");
    }
    assert!(state.superseded().len() <= SUPERSEDED_MAX);
    assert_eq!(KeyState::decode(&state.encode()).as_ref(), Ok(state));
}

pub fn rule() -> impl Strategy<Value = Rule> {
    prop_oneof![Just(Rule::Present), Just(Rule::Older)]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn live_versions_are_exactly_those_not_superseded(rule in rule(), ops in ops(1..60)) {
        let history = History::run(rule, &ops);
        for snapshot in &history.snapshots {
            check_state(&history, snapshot);
            let Snapshot { state, mints } = snapshot;
            let live: BTreeSet<_> = state.live().iter().map(|(rid, _)| *rid).collect();
            prop_assert_eq!(&live, &history.live(mints), "a false sibling");
            for dot in history.dots().filter(|dot| rule == Rule::Present && state.context().contains(dot)) {
                let rid = history.minted_for(dot).unwrap();
                prop_assert!(state.knows(&rid), "the context covers {dot}, which never reached the replica");
            }
        }
    }

    /// The cluster switches to timestamp-based blind writes while writes and their retries are in flight.
    #[test]
    fn switching_blind_write_semantics_loses_no_version(from in 1..30_usize, ops in ops(30..90)) {
        let history = History::run(Rule::OlderFrom(from), &ops);
        for snapshot in &history.snapshots {
            check_state(&history, snapshot);
        }
    }

    #[test]
    fn merging_is_a_join(
        rule in rule(), ops in ops(1..60), picks in prop::collection::vec(any::<[Index; 3]>(), 20),
    ) {
        let history = History::run(rule, &ops);
        for [a, b, c] in picks {
            let pick = |index: Index| &index.get(&history.snapshots).state;
            let a = pick(a);
            let b = pick(b);
            let c = pick(c);
            let ab = merged(a, b);
            prop_assert_eq!(&ab, &merged(b, a));
            prop_assert_eq!(merged(&ab, c), merged(a, &merged(b, c)));
            prop_assert_eq!(&merged(a, a), a);
            prop_assert_eq!(&merged(&ab, a), &ab);
            prop_assert_eq!(ab.encode(), merged(b, a).encode());
            if a.digest() == b.digest() {
                prop_assert_eq!(a.live(), b.live());
            }
        }
    }

    #[test]
    fn merge_order_does_not_matter(
        rule in rule(), ops in ops(1..60), order in any::<u64>(),
    ) {
        let history = History::run(rule, &ops);
        let mut states: Vec<&KeyState> = history.snapshots.iter().map(|snapshot| &snapshot.state).collect();
        let all = |states: &[&KeyState]| states.iter().fold(KeyState::default(), |sum, state| merged(&sum, state));
        let first = all(&states);
        states.sort_by_key(|state| state.digest() ^ order);
        prop_assert_eq!(all(&states), first);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, failure_persistence: None, ..ProptestConfig::default() })]

    /// Once superseded requests are evicted, duplicates may appear, but no version is lost.
    #[test]
    fn eviction_of_superseded_requests_loses_no_version(
        rule in rule(), ops in ops(400..500), picks in prop::collection::vec(any::<[Index; 2]>(), 20),
    ) {
        let history = History::run(rule, &ops);
        for snapshot in &history.snapshots {
            check_state(&history, snapshot);
        }
        for [a, b] in picks {
            let pick = |index: Index| &index.get(&history.snapshots).state;
            let a = pick(a);
            let b = pick(b);
            let ab = merged(a, b);
            prop_assert_eq!(&ab, &merged(b, a));
            prop_assert_eq!(&merged(a, a), a);
            prop_assert_eq!(&merged(&ab, a), &ab);
            prop_assert_eq!(merged(&ab, b).superseded().len(), ab.superseded().len());
        }
    }
}
