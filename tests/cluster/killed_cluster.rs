//! Durability: all nodes are repeatedly killed with SIGKILL at the same time, under write load.

use anser_testkit::commit_log::FILES;
use anser_testkit::ledger::{Ledger, Load, Plan};
use anser_testkit::{READY_WITHIN, Signal, TestCluster, is_alive, signal, wait_for};
use std::time::Duration;

/// Every this many rounds, the nodes switch to the file log. They return to sled after the next kill, when
/// `anser dev` rewrites `node.toml`.
const FILE_LOG_EVERY: usize = 4;
/// Minimum number of acknowledged writes before each kill.
const WRITES: u64 = 400;
/// A short timeout, since no node responds after the kill.
const PLAN: Plan =
    Plan { writers: 16, timeout: Duration::from_secs(2), pause: Duration::ZERO, new_keys_max: u64::MAX };

/// Kills every node, and optionally `anser dev`, then waits for the cluster to restart.
fn kill_all(cluster: &mut TestCluster, dev_too: bool) {
    let pids = cluster.pids();
    if dev_too {
        // Kill `anser dev` first, so that it restarts no node. The nodes are killed before they can shut down
        // gracefully.
        cluster.kill_dev();
    }
    for pid in &pids {
        signal(*pid, Signal::KILL);
    }
    wait_for("every process is gone", READY_WITHIN, || !pids.iter().any(|pid| is_alive(*pid)));
    if dev_too {
        cluster.run_dev();
    } else {
        let again = |cluster: &TestCluster| {
            cluster.nodes.iter().zip(&pids).all(|(node, before)| node.pid() != *before && node.is_ready())
        };
        wait_for("every node serves again", READY_WITHIN, || again(cluster));
    }
    cluster.wait_healthy();
}

/// One round with each commit log.
#[test]
fn acknowledged_writes_survive_killing_all_nodes() {
    kill_repeatedly(2);
}

#[test]
#[ignore = "keeps the CPUs busy with a workload"]
fn acknowledged_writes_survive_ten_kills_of_all_nodes() {
    kill_repeatedly(10);
}

fn kill_repeatedly(rounds: usize) {
    let mut cluster = TestCluster::start();
    let mut all = Ledger::default();
    for round in 0..rounds {
        let load = Load::start(cluster.profile(), &format!("round-{round}"), PLAN);
        load.await_writes(WRITES);
        let has_files = cluster.nodes[0].directory.join("data").join(FILES.path).exists();
        assert_eq!(has_files, round > 0, "the default is sled");
        if round % FILE_LOG_EVERY == 0 {
            cluster.nodes.iter().for_each(|node| FILES.configure(node));
        }
        kill_all(&mut cluster, round % 2 == 1);
        let ledger = load.end();
        ledger.assert_valid_reads();
        cluster.assert_holds(&ledger, None);
        all.merge(ledger);
    }
    cluster.assert_holds(&all, None);
    assert!(all.acknowledged() > rounds * 100, "only {} new keys were written", all.acknowledged());
    println!(
        "{} new keys, {} reads, {} operations interrupted",
        all.acknowledged(),
        all.reads,
        all.failures.len()
    );
}
