//! A key whose siblings merge to more than 64 MiB is stored, replicated, read and resolved.

use anser_client::{GetError, GetOptions, KeyspaceName, Level};
use anser_testkit::ledger::name;
use anser_testkit::{CommandOutput, Setup, Signal, TestCluster, block_on, signal, wait_for};
use std::time::Duration;

const SIBLING_BYTES: usize = 11 << 20;
const SIBLINGS: u8 = 6;
/// Deadline for an operation on the large key, in a debug build on a busy machine.
const WITHIN: Duration = Duration::from_secs(120);
/// Nodes 0 and 1 are the key's replicas; this one is their fallback node.
const FALLBACK: usize = 2;

/// Three nodes, and a key with two replicas.
struct LargeKey {
    cluster: TestCluster,
    key: String,
}

fn sibling(number: u8) -> Vec<u8> {
    vec![number; SIBLING_BYTES]
}

impl LargeKey {
    /// Writes half of the siblings on each replica while the other is paused. All nodes run when this
    /// returns.
    fn written_in_isolation(settings: &'static [(&str, &str)]) -> LargeKey {
        let cluster =
            TestCluster::start_as(Setup { words: &["--no-restart"], settings, alone: true, confined: false });
        cluster.anser(&["keyspace", "create", "pair", "--replicas", "2"]).exits(0);
        let mut large = LargeKey { cluster, key: String::new() };
        large.run_only(&[0, 1]);
        let has_both_replicas = |key: &String| {
            let probe = large.cluster.anser(&["del", &format!("pair/{key}"), "--w", "2", "--json"]);
            probe.exits(0).json()["receipt"]["durable"] == 2
        };
        large.key = (0..100).map(|number| format!("k{number}")).find(has_both_replicas).unwrap();
        for (node, numbers) in [(0, 0..SIBLINGS / 2), (1, SIBLINGS / 2..SIBLINGS)] {
            large.run_only(&[node]);
            for number in numbers {
                let words = ["put", &large.path(), "--context", "none", "--w", "1"];
                large.cluster.anser_with_input(&words, &sibling(number)).exits(0);
            }
        }
        large.run_only(&[0, 1, FALLBACK]);
        large
    }

    fn path(&self) -> String {
        format!("pair/{}", self.key)
    }

    /// Pauses all other nodes, resumes these, and waits until their failure detectors agree.
    fn run_only(&self, running: &[usize]) {
        let nodes = &self.cluster.nodes;
        let paused = (0..nodes.len()).filter(|node| !running.contains(node));
        paused.for_each(|node| signal(nodes[node].pid(), Signal::STOP));
        running.iter().for_each(|node| signal(nodes[*node].pid(), Signal::CONT));
        for (number, node) in nodes.iter().enumerate() {
            let state = if running.contains(&number) { "alive" } else { "dead" };
            wait_for(&format!("{} is {state}", node.name), WITHIN, || {
                running.iter().all(|observer| nodes[*observer].state_of(&node.name) == state)
            });
        }
    }

    /// Checks that a read returns every sibling intact, and returns its context.
    fn read_siblings(&self, level: Level) -> String {
        let mut read = Err(GetError::NotReady);
        wait_for("the replicas are available", WITHIN, || {
            read = block_on(async {
                let options = GetOptions { level: Some(level), timeout: WITHIN };
                let keyspace = KeyspaceName::new("pair").unwrap();
                self.cluster.client().await.get(&keyspace, &name(&self.key), options).await
            });
            match &read {
                // On a busy machine the fallback node may answer for a slow replica, so the read can be
                // stale.
                Ok(found) => found.receipt.fallbacks == 0 || found.versions.len() == usize::from(SIBLINGS),
                Err(error) => !matches!(error, GetError::Unavailable { .. }),
            }
        });
        let found = read.unwrap();
        assert_eq!(found.versions.len(), usize::from(SIBLINGS));
        for value in (0..SIBLINGS).map(sibling) {
            assert!(found.versions.iter().any(|version| version.value == value), "sibling {}", value[0]);
        }
        found.context
    }

    /// Repeats a command while it ends as unavailable or unknown, as it can on a machine short of CPU.
    fn until_definite(&self, words: &[&str]) -> CommandOutput {
        let mut result = None;
        wait_for("the command has a definite outcome", WITHIN, || {
            !matches!(result.insert(self.cluster.anser(words)).code, 3 | 4)
        });
        result.unwrap()
    }

    fn repair(&self) {
        wait_for("a repair includes every node", WITHIN, || {
            self.until_definite(&["repair", "--json"]).exits(0).json()["away"] == serde_json::json!([])
        });
    }

    fn assert_stored_on(&self, node: usize) {
        self.run_only(&[node]);
        self.read_siblings(Level::Count(1));
        self.run_only(&[0, 1, FALLBACK]);
    }
}

impl Drop for LargeKey {
    fn drop(&mut self) {
        self.cluster.nodes.iter().for_each(|node| signal(node.pid(), Signal::CONT));
    }
}

#[test]
#[ignore = "runs alone, while all other tests wait"]
fn siblings_merged_past_64_mib_are_read_and_resolved_but_cannot_grow() {
    let large = LargeKey::written_in_isolation(&[("ANSER_LIMITS_MEMORY", "2GiB")]);
    let path = &large.path();
    let context = large.read_siblings(Level::All);
    large.repair();
    large.until_definite(&["put", path, "one more", "--context", "none"]).refused(5, &["63 MiB"]);
    // A repeated delete leaves the key absent; the refused value, had it been stored, would remain.
    large.until_definite(&["del", path, "--context", &context]).exits(0);
    large.until_definite(&["get", path, "--consistency", "all"]).exits(1);
}

#[test]
#[ignore = "takes minutes: it waits for failure detection many times"]
fn a_state_past_64_mib_survives_anti_entropy_hinted_handoff_rebuild_and_rebalancing() {
    let mut large = LargeKey::written_in_isolation(&[("ANSER_LIMITS_MEMORY", "128MiB")]);
    large.repair();
    large.assert_stored_on(0);

    // A tombstone sibling adds no bytes, so it is accepted, and the fallback node receives the complete
    // state.
    large.run_only(&[0, FALLBACK]);
    large
        .until_definite(&["del", &large.path(), "--context", "none", "--w", "2", "--timeout", "100s"])
        .exits(0);
    let hints = || large.cluster.nodes[FALLBACK].metric("anser_hints_pending", &[]);
    wait_for("the hint is pending", WITHIN, || hints() > 0.0);
    let received = || large.cluster.nodes[1].metric("anser_wire_bytes_total", &[("direction", "received")]);
    large.run_only(&[1]);
    let complete = received() + f64::from(SIBLINGS) * SIBLING_BYTES as f64;
    large.run_only(&[1, FALLBACK]);
    wait_for("the hint has arrived", WITHIN, || received() > complete);
    large.run_only(&[0, 1, FALLBACK]);
    wait_for("the hint is dropped", WITHIN, || hints() == 0.0);

    large.cluster.stop();
    large.cluster.nodes[0].wipe();
    large.cluster.run_dev();
    large.cluster.wait_healthy();
    large.assert_stored_on(0);

    large.cluster.anser(&["cluster", "drain", "n2", "--fewer-replicas"]).exits(0);
    large.assert_stored_on(FALLBACK);
}
