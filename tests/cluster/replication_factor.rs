//! Changing a keyspace's replication factor under load loses no acknowledged write, and fails no request.

use anser_client::Level;
use anser_testkit::ledger::{Load, Plan};
use anser_testkit::{CommandOutput, Setup, TestCluster};
use serde_json::{Value, json};

/// The number of partitions of `anser dev`.
const PARTITIONS: u64 = 256;

fn alter(cluster: &TestCluster, replicas: &str, more: &[&str]) -> CommandOutput {
    cluster.anser(&[&["keyspace", "alter", "default", "--replicas", replicas], more].concat())
}

fn setting(cluster: &TestCluster) -> Value {
    cluster.anser(&["keyspace", "show", "default", "--json"]).exits(0).json()["replicas"].clone()
}

/// The number of replicas that a request counts.
fn replicas(cluster: &TestCluster) -> Value {
    cluster.wait_ring_known();
    let put = cluster.anser(&["put", "probe", "1", "--timeout", "30s", "--json"]);
    put.exits(0).json()["receipt"]["replicas"].clone()
}

#[test]
fn a_change_is_planned_guarded_and_can_be_followed_again() {
    let cluster = TestCluster::start();
    cluster.anser(&["put", "key", "value", "--consistency", "all"]).exits(0);
    alter(&cluster, "2", &[]).refused(2, &["--fewer-replicas"]);
    alter(&cluster, "4", &[]).refused(2, &["too few"]);
    let plan = alter(&cluster, "2", &["--fewer-replicas", "--plan", "--json"]).exits(0).json();
    let total = |field: &str| -> u64 {
        plan["members"].as_object().unwrap().values().map(|member| member[field].as_u64().unwrap()).sum()
    };
    assert_eq!((total("gives"), total("takes"), setting(&cluster)), (PARTITIONS, 0, json!(3)));

    // A shrinking replica set needs a majority of the replicas that stay, so some moves must wait.
    let stopped = cluster.nodes[2].pause();
    let begun = alter(&cluster, "2", &["--fewer-replicas", "--no-wait", "--json"]);
    let shown = setting(&cluster);
    drop(stopped);
    let begun = begun.exits(0).json();
    assert!(begun["left"].as_u64() > Some(0), "{begun}");
    assert_eq!((&begun["replicas"], &shown), (&json!(2), &json!(2)));

    assert_eq!(alter(&cluster, "2", &["--json"]).exits(0).json()["left"], 0);
    assert_eq!(replicas(&cluster), 2);
    assert_eq!(cluster.anser(&["get", "key"]).exits(0).text(), "value");
}

#[test]
#[ignore = "moves thousands of replicas between six nodes"]
fn no_acknowledged_write_is_lost_while_a_keyspace_grows_and_changes_data_centre() {
    let words = &["--dcs", "2", "--nodes", "3", "--no-restart"];
    let cluster = TestCluster::start_as(Setup { words, alone: true, ..Setup::default() });
    // This keyspace shares the replica sets that `default` leaves, and later joins again.
    cluster.anser(&["keyspace", "create", "other"]).exits(0);
    cluster.anser(&["put", "other/key", "value"]).exits(0);
    // With strict quorums, every read of the workload must see its earlier writes.
    alter(&cluster, "dc1=1", &["--fewer-replicas", "--quorum", "strict"]).exits(0);
    let load = Load::start(cluster.profile(), "meanwhile", Plan { writers: 4, ..Plan::default() });
    for (factor, flags, shown, count) in [
        ("1", &["--json"][..], json!(1), 2),
        ("3", &["--json"], json!(3), 6),
        ("dc1=3,dc2=2", &["--json", "--fewer-replicas"], json!({"dc1": 3, "dc2": 2}), 5),
        ("dc2=3", &["--json", "--fewer-replicas"], json!({"dc2": 3}), 3),
    ] {
        load.await_writes(500);
        let done = alter(&cluster, factor, flags).exits(0).json();
        println!("{factor}: {done}");
        assert!(done["moved"].as_u64() > Some(0), "{done}");
        assert_eq!((&done["replicas"], &done["left"]), (&shown, &json!(0)));
        assert_eq!(replicas(&cluster), count);
    }
    load.await_writes(500);
    let ledger = load.end();
    ledger.assert_no_errors();
    assert_eq!(cluster.anser(&["get", "other/key"]).exits(0).text(), "value");

    for node in cluster.nodes.iter().take(3) {
        node.kill();
    }
    println!("checking {} acknowledged keys in dc2 alone", ledger.acknowledged());
    cluster.assert_holds(&ledger, Some(Level::Quorum));
}
