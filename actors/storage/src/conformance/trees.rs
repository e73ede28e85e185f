//! Conformance checks for implementations of [`TreeStore`]: sled, the simulator's and the in-memory one.

use crate::store::{StoreError, TreeName, TreeStore, VALUE_BYTES_MAX};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::TableId;
use core::ops::ControlFlow;

/// Creates, kills and reopens the store under test.
pub trait TreeStoreFixture {
    /// The implementation under test.
    type Trees: TreeStore;
    /// Creates an empty store.
    fn fresh(&mut self) -> Self::Trees;
    /// Closes a synced store cleanly and reopens it.
    fn reopened(&mut self, trees: Self::Trees) -> Self::Trees;
    /// Simulates a process kill and reopens the store. A prefix of the unsynced changes may survive.
    fn killed(&mut self, trees: Self::Trees) -> Self::Trees;
}

const TREES: [TreeName; 5] =
    [TreeName::Manifest, TreeName::Slots, TreeName::Log(1), TreeName::Log(300), TreeName::Table(TableId(2))];
/// The length and number of random scenarios.
const SCENARIO_STEPS: usize = 250;
const SCENARIOS: u64 = 4;

/// The contents of a store, without empty trees.
type Content = BTreeMap<TreeName, BTreeMap<Vec<u8>, Vec<u8>>>;

/// Runs all checks.
pub fn check(stand: &mut impl TreeStoreFixture) {
    put_replace_and_remove_work(stand);
    walk_is_ordered_and_can_stop(stand);
    values_up_to_the_limit_are_stored(stand);
    drop_removes_the_entire_tree(stand);
    reading_creates_no_tree(stand);
    synced_data_survives_a_kill(stand);
    (0..SCENARIOS).for_each(|seed| random_scenario_matches_a_map(stand, seed));
}

fn content(trees: &impl TreeStore) -> Content {
    let mut content = Content::new();
    for name in trees.names().unwrap() {
        let mut tree = BTreeMap::new();
        let mut last: Option<Vec<u8>> = None;
        trees
            .walk(name, &mut |key, value| {
                assert!(last.as_deref().is_none_or(|last| last < key), "{name} is walked out of order");
                last = Some(key.to_vec());
                tree.insert(key.to_vec(), value.to_vec());
                ControlFlow::Continue(())
            })
            .unwrap();
        if !tree.is_empty() {
            content.insert(name, tree);
        }
    }
    content
}

/// A valid key for the tree. Log segments accept only sequence numbers.
fn key(tree: TreeName, number: u64) -> Vec<u8> {
    match tree {
        TreeName::Log(_) => number.to_be_bytes().to_vec(),
        TreeName::Manifest | TreeName::Slots | TreeName::Table(_) => {
            // One to three bytes, so that some keys are prefixes of others.
            let bytes = number.to_le_bytes();
            bytes[..1 + usize::try_from(number % 3).unwrap()].to_vec()
        }
    }
}

fn put_replace_and_remove_work(stand: &mut impl TreeStoreFixture) {
    let trees = stand.fresh();
    for tree in TREES {
        let one = key(tree, 4);
        let other = key(tree, 5);
        assert_eq!(trees.get(tree, &one).unwrap(), None, "{tree}");
        trees.put(tree, &one, b"first").unwrap();
        trees.put(tree, &other, b"").unwrap();
        trees.put(tree, &one, b"second").unwrap();
        assert_eq!(trees.get(tree, &one).unwrap().as_deref(), Some(b"second".as_slice()), "{tree}");
        assert_eq!(
            trees.get(tree, &other).unwrap().as_deref(),
            Some(b"".as_slice()),
            "{tree}: an empty value is a value"
        );
        trees.remove(tree, &one).unwrap();
        trees.remove(tree, &one).unwrap();
        assert_eq!(trees.get(tree, &one).unwrap(), None, "{tree}");
        assert!(trees.get(tree, &other).unwrap().is_some(), "{tree}");
    }
    let names = trees.names().unwrap();
    assert!(TREES.iter().all(|tree| names.iter().filter(|name| *name == tree).count() == 1), "{names:?}");
}

fn walk_is_ordered_and_can_stop(stand: &mut impl TreeStoreFixture) {
    let trees = stand.fresh();
    for tree in TREES {
        for number in (0..40).rev() {
            trees.put(tree, &key(tree, number), &number.to_le_bytes()).unwrap();
        }
        let all = content(&trees).remove(&tree).unwrap();
        assert_eq!(all.len(), 40, "{tree}");
        for stop in [1, 7, 40] {
            let mut seen = Vec::new();
            let walked = trees.walk(tree, &mut |key, _| {
                seen.push(key.to_vec());
                if seen.len() < stop { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            walked.expect("stopping early is not an error");
            assert!(seen.iter().eq(all.keys().take(stop)), "{tree}: the first {stop}");
        }
    }
}

fn values_up_to_the_limit_are_stored(stand: &mut impl TreeStoreFixture) {
    let trees = stand.fresh();
    let lengths = [0, 1, 4096, VALUE_BYTES_MAX - 1, VALUE_BYTES_MAX];
    let value = |length: usize| -> Vec<u8> { (0..length).map(|at| (at % 251).to_le_bytes()[0]).collect() };
    let table = TREES[4];
    for (number, length) in (0..).zip(lengths) {
        trees.put(table, &key(table, number), &value(length)).unwrap();
    }
    let too_long = trees.put(table, &key(table, 99), &value(VALUE_BYTES_MAX + 1));
    assert!(matches!(too_long, Err(StoreError::Failed(_))), "{too_long:?}");
    assert_eq!(trees.get(table, &key(table, 99)).unwrap(), None, "a value that is too long is not stored");
    trees.sync().unwrap();
    let trees = stand.reopened(trees);
    for (number, length) in (0..).zip(lengths) {
        assert_eq!(trees.get(table, &key(table, number)).unwrap().as_deref(), Some(value(length).as_slice()));
    }
}

fn drop_removes_the_entire_tree(stand: &mut impl TreeStoreFixture) {
    let trees = stand.fresh();
    for tree in TREES {
        (0..100).for_each(|number| trees.put(tree, &key(tree, number), b"value").unwrap());
    }
    let [.., log, table] = TREES;
    for tree in [log, table] {
        trees.drop_tree(tree).unwrap();
        trees.drop_tree(tree).expect("dropping a missing tree is not an error");
        assert!(!trees.names().unwrap().contains(&tree), "{tree}");
    }
    trees.put(log, &key(log, 3), b"anew").unwrap();
    trees.sync().unwrap();
    let trees = stand.reopened(trees);
    let left = content(&trees);
    assert_eq!(left.len(), 4, "{:?}", left.keys());
    assert_eq!(
        left[&log],
        BTreeMap::from([(key(log, 3), b"anew".to_vec())]),
        "a recreated tree starts empty"
    );
}

fn reading_creates_no_tree(stand: &mut impl TreeStoreFixture) {
    let trees = stand.fresh();
    let before = trees.names().unwrap();
    for tree in TREES {
        assert_eq!(trees.get(tree, &key(tree, 1)).unwrap(), None);
        trees.walk(tree, &mut |_, _| panic!("{tree} has a key")).unwrap();
        trees.remove(tree, &key(tree, 1)).unwrap();
    }
    assert_eq!(trees.names().unwrap(), before);
}

fn synced_data_survives_a_kill(stand: &mut impl TreeStoreFixture) {
    let mut trees = stand.fresh();
    for round in 0..3_u64 {
        for tree in TREES {
            (0..20).for_each(|number| trees.put(tree, &key(tree, number), &round.to_le_bytes()).unwrap());
        }
        trees.sync().unwrap();
        let synced = content(&trees);
        trees = stand.killed(trees);
        assert_eq!(content(&trees), synced, "round {round}");
    }
}

/// A seeded pseudorandom generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

/// Checks random changes, syncs, kills and restarts against a map. After a kill, the store must contain its
/// synced changes and a prefix of the later ones, in order across all its trees.
fn random_scenario_matches_a_map(stand: &mut impl TreeStoreFixture, seed: u64) {
    let mut rng = Rng(seed);
    let mut trees = stand.fresh();
    let mut map = Content::new();
    // The contents at the last sync, and after each later change.
    let mut since = alloc::vec![Content::new()];
    for step in 0..SCENARIO_STEPS {
        let tree = TREES[usize::try_from(rng.below(5)).unwrap()];
        let key = key(tree, rng.below(30));
        match rng.below(40) {
            0..24 => {
                let length = usize::try_from(rng.below(9).pow(4)).unwrap();
                let value = alloc::vec![step.to_le_bytes()[0]; length];
                trees.put(tree, &key, &value).unwrap();
                map.entry(tree).or_default().insert(key, value);
            }
            24..31 => {
                trees.remove(tree, &key).unwrap();
                map.entry(tree).or_default().remove(&key);
            }
            31 => {
                trees.drop_tree(tree).unwrap();
                map.remove(&tree);
            }
            32..38 => {
                trees.sync().unwrap();
                since.clear();
            }
            38 => {
                trees = stand.killed(trees);
                map = content(&trees);
                assert!(since.contains(&map), "seed {seed}, step {step}: not a prefix of the changes");
                since.clear();
            }
            _ => {
                trees.sync().unwrap();
                trees = stand.reopened(trees);
                since.clear();
            }
        }
        map.retain(|_, tree| !tree.is_empty());
        if since.last() != Some(&map) {
            since.push(map.clone());
        }
        assert_eq!(content(&trees), map, "seed {seed}, step {step}");
    }
}
