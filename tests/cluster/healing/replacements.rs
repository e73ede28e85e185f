//! Every machine of a cluster under load is replaced twice, and bits rot all the time.
//!
//! Single bits flip during each replacement, which parity restores. Damage beyond parity occurs between the
//! replacements, since a hole beside a dead replica needs an operator.
//!
//! Once the cluster is set up, the only command is `anser join`. No acknowledged write may be lost, and no
//! deleted key may return.

use super::bit_rot::{
    Damage, HOLES_FOUND, HOLES_REPAIRED, damage_first, has_damaged_copy, sort_as_stored, value,
};
use super::keys::{Keys, VALUE_BYTES, Workload};
use crate::linearizable::KEYSPACE;
use crate::linearizable::nodes::Nodes;
use anser_client::Client;
use anser_testkit::{Signal, block_on, wait_for};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const MEMBERS: u16 = 6;
const REPLACEMENTS: u16 = 2 * MEMBERS;
/// An available and a linearizable keyspace.
const KEYSPACES: [&str; 2] = ["default", KEYSPACE];
/// With the smallest memory target, this many keys per keyspace make every node flush.
const STORED_KEYS: usize = 2400;
const SETTINGS: &[(&str, &str)] = &[
    ("ANSER_CLUSTER_REPLACE_AFTER", "5s"),
    ("ANSER_CLUSTER_REMOVE_AFTER", "10s"),
    ("ANSER_LIMITS_SCRUB", "5s"),
    ("ANSER_LIMITS_MEMORY", "128MiB"),
];
/// The number of nodes that have a bad bit at the same time.
const ROTTING_NODES: usize = 3;
/// The keys among which a node's bad bit is placed. A node has about half of any run of partitions.
const CANDIDATES: usize = 600;
/// A compaction can replace a table between its last read and the flip, so a bit that no scrub has found
/// within this time is flipped again.
const FLIP_AGAIN_AFTER: Duration = Duration::from_secs(60);
const HEALED_WITHIN: Duration = Duration::from_secs(300);
/// Fewest acknowledged writes per keyspace and replacement.
const WRITES_MIN: u32 = 50;

/// The unchanged keys of a keyspace, in the order of the tables.
type Sorted = Vec<String>;

#[test]
#[ignore = "takes up to half an hour"]
fn every_machine_is_replaced_twice_while_bits_rot() {
    let mut nodes = Nodes::start_with(MEMBERS, REPLACEMENTS, SETTINGS);
    let (stored, sorted) = with_client(&nodes, store_keys);
    let mut changed = Vec::from(KEYSPACES.map(Keys::new));
    for round in 0..REPLACEMENTS {
        let started = Instant::now();
        let before = Vec::from_iter(changed.iter().map(|keys| keys.acknowledged));
        let workloads =
            Vec::from_iter(changed.into_iter().map(|keys| Workload::start(nodes.profile(), keys)));
        rot_and_scrub(&nodes, &sorted, round.into());
        let mut rot = Rot { sorted: &sorted, flips: 0, unrestored: BTreeMap::new() };
        replace_oldest(&mut nodes, MEMBERS + round + 1, &mut rot);
        let flips = rot.end(&nodes);
        changed = workloads.into_iter().map(Workload::end).collect();

        with_client(&nodes, async |client| {
            for keys in stored.iter().chain(&changed) {
                keys.assert_intact(client).await;
            }
        });
        let writes =
            Vec::from_iter(changed.iter().zip(before).map(|(keys, before)| keys.acknowledged - before));
        assert!(writes.iter().all(|writes| *writes >= WRITES_MIN), "the load stalled: {writes:?}");
        let took = started.elapsed();
        println!(
            "replacement {}: {took:.0?}, with {flips} flips and {writes:?} acknowledged writes",
            round + 1
        );
    }
    nodes.assert_no_panics();
}

fn with_client<T>(nodes: &Nodes, work: impl AsyncFnOnce(&Client) -> T) -> T {
    block_on(async {
        let client = Client::connect(nodes.profile()).await.unwrap();
        let result = work(&client).await;
        client.close().await;
        result
    })
}

/// Fills both keyspaces. The deletes come last, so that the deleted values are already in tables.
async fn store_keys(client: &Client) -> (Vec<Keys>, Vec<Sorted>) {
    let mut stored = Vec::new();
    for keyspace in KEYSPACES {
        stored.push(Keys::fill(client, keyspace, STORED_KEYS).await);
    }
    let mut sorted = Vec::new();
    for keys in &mut stored {
        keys.delete_some(client).await;
        let mut unchanged = keys.unchanged();
        sort_as_stored(client, keys.keyspace, &mut unchanged).await;
        sorted.push(unchanged);
    }
    (stored, sorted)
}

/// Flips a bit on several nodes, and waits until their scrubs have found and repaired it. No client reads the
/// damaged keys. They are far apart, since the same range on two of three replicas needs an operator.
fn rot_and_scrub(nodes: &Nodes, sorted: &[Sorted], round: usize) {
    let victims =
        Vec::from_iter(nodes.members.iter().copied().skip(round % 2).step_by(2).take(ROTTING_NODES));
    let found = |node: u16| nodes.metric_at(node, HOLES_FOUND);
    let found_before = Vec::from_iter(victims.iter().map(|node| found(*node)));
    let mut flipped_at: [Option<Instant>; ROTTING_NODES] = [None; ROTTING_NODES];
    wait_for("each scrub has found its bad bit", HEALED_WITHIN, || {
        let unfound =
            Vec::from_iter((0..ROTTING_NODES).filter(|at| found(victims[*at]) == found_before[*at]));
        for at in unfound.iter().copied() {
            if flipped_at[at].is_none_or(|flipped| flipped.elapsed() > FLIP_AGAIN_AFTER) {
                let keys = &sorted[(round + at) % sorted.len()];
                let third = &keys[keys.len() * at / ROTTING_NODES..];
                if flip(nodes, victims[at], &third[round..CANDIDATES], Damage::BeyondParity).is_some() {
                    flipped_at[at] = Some(Instant::now());
                }
            }
        }
        std::thread::park_timeout(Duration::from_millis(500));
        unfound.is_empty()
    });
    // A value can be in several tables. A hole that opens while a replica is dead would need an operator.
    let scrubbed = |node: u16| nodes.metric_at(node, "anser_scrub_bytes_total");
    let two_passes =
        |node: &u16| (*node, scrubbed(*node) + 2.0 * nodes.metric_at(*node, "anser_table_bytes"));
    let goals = BTreeMap::from_iter(victims.iter().map(two_passes));
    wait_for("every table is scrubbed", HEALED_WITHIN, || {
        goals.iter().all(|(node, goal)| scrubbed(*node) >= *goal)
    });
    wait_for("every hole is repaired", HEALED_WITHIN, || {
        nodes.members.iter().all(|node| nodes.metric_at(*node, HOLES_REPAIRED) == found(*node))
    });
}

/// The single flips of one replacement.
struct Rot<'a> {
    sorted: &'a [Sorted],
    flips: usize,
    /// The damaged value of each node. A node has one at a time, since two may share columns of a volume.
    unrestored: BTreeMap<u16, Vec<u8>>,
}

impl Rot<'_> {
    fn forget_restored(&mut self, nodes: &Nodes) {
        self.unrestored.retain(|node, value| has_damaged_copy(&nodes.data_directory(*node), value));
    }

    /// Flips a bit on every member whose last one is restored, even in the same key.
    fn flip_all(&mut self, nodes: &Nodes) {
        self.forget_restored(nodes);
        let keys = &self.sorted[self.flips % self.sorted.len()];
        let candidates = &keys[self.flips * 97 % (keys.len() - CANDIDATES)..][..CANDIDATES];
        let intact = Vec::from_iter(nodes.members.iter().filter(|node| !self.unrestored.contains_key(node)));
        for node in intact {
            if let Some(value) = flip(nodes, *node, candidates, Damage::OneBit) {
                self.unrestored.insert(*node, value);
                self.flips += 1;
            }
        }
    }

    /// Waits until all bits are restored, and returns their number.
    fn end(mut self, nodes: &Nodes) -> usize {
        wait_for("every flipped bit is restored", HEALED_WITHIN, || {
            self.forget_restored(nodes);
            self.unrestored.is_empty()
        });
        assert!(self.flips >= ROTTING_NODES, "only {} bits were flipped", self.flips);
        self.flips
    }
}

/// Returns the damaged value, if the node's tables had one of the keys.
fn flip(nodes: &Nodes, node: u16, keys: &[String], damage: Damage) -> Option<Vec<u8>> {
    let values = Vec::from_iter(keys.iter().step_by(10).map(|key| value(key, 0, VALUE_BYTES)));
    nodes.signal(node, Signal::STOP);
    let flipped = damage_first(&nodes.data_directory(node), values.clone(), damage);
    nodes.signal(node, Signal::CONT);
    flipped.map(|index| values[index].clone())
}

/// Kills the oldest member for good, and adds a new node: alternately at once, and after the cluster has
/// healed without it.
fn replace_oldest(nodes: &mut Nodes, new: u16, rot: &mut Rot<'_>) {
    let oldest = nodes.members.pop_first().unwrap();
    nodes.kill(oldest);
    std::fs::remove_dir_all(nodes.data_directory(oldest)).unwrap();
    if new.is_multiple_of(2) {
        wait_healed(nodes, rot);
    }
    nodes.run(new);
    nodes.change(&["join", &nodes.address(new), "--no-wait"]);
    nodes.members.insert(new);
    wait_healed(nodes, rot);
}

/// Waits until the ring has exactly the running nodes, and all their replicas are in place. Flips bits
/// meanwhile.
fn wait_healed(nodes: &Nodes, rot: &mut Rot<'_>) {
    let deadline = Instant::now() + HEALED_WITHIN;
    with_client(nodes, async |client| {
        loop {
            rot.flip_all(nodes);
            let ring = client.ring().await;
            let state = ring.map(|ring| (ring.members().len(), ring.is_settled()));
            if state == Ok((nodes.members.len(), true)) {
                return;
            }
            assert!(Instant::now() < deadline, "the ring has not healed; members and settled: {state:?}");
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    });
    nodes.wait_ready();
}
