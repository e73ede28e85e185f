//! The command line on linearizable keyspaces: modes, conditions, revisions, benchmarks and warnings.

use anser_testkit::{SOON, TestCluster, wait_for};
use serde_json::{Value, json};

/// Creates the linearizable keyspace `bank`, as soon as the members have agreed on a protocol version.
pub fn create_bank(cluster: &TestCluster) {
    let create = || cluster.cli("keyspace create bank --mode linearizable");
    wait_for("the keyspace is created", SOON, || match create() {
        refused if refused.code == 3 => false,
        created => created.exits(0).text().contains("mode=linearizable"),
    });
}

fn revision(document: &Value) -> u64 {
    document["revision"].as_str().unwrap_or_else(|| panic!("no revision in {document}")).parse().unwrap()
}

#[test]
fn commands_work_on_a_linearizable_keyspace() {
    let cluster = TestCluster::start();
    create_bank(&cluster);
    mode_is_shown_and_immutable(&cluster);
    conditions_guard_writes(&cluster);
    contexts_are_conditions(&cluster);
    conditions_need_a_linearizable_keyspace(&cluster);
    bench_verifies_its_writes(&cluster);

    cluster.cli("keyspace drop bank").exits(0);
    assert_eq!(cluster.cli("keyspace create bank --json").exits(0).json()["mode"], "available");
}

fn mode_is_shown_and_immutable(cluster: &TestCluster) {
    let listed = cluster.cli("keyspace list --json").exits(0).json();
    assert_eq!([&listed[0]["mode"], &listed[1]["mode"]], ["available", "linearizable"]);
    assert_eq!(
        cluster.cli("keyspace alter bank --compression off").exits(0).text(),
        "bank: compression=off durability=fsync mode=linearizable quorum=strict read=quorum replicas=3 \
         write=quorum\n"
    );
    assert_eq!(cluster.cli("keyspace show bank --json").exits(0).json()["mode"], "linearizable");
    cluster.cli("keyspace create bank --mode linearizable").refused(5, &["already exists"]);
    cluster
        .cli("keyspace create fast --mode linearizable --durability interval")
        .refused(2, &["`durability`", "omit"]);
    cluster.cli("keyspace alter bank --mode available").refused(2, &["`mode` cannot be changed"]);
    cluster
        .cli("keyspace alter bank --read local_quorum")
        .refused(2, &["`read`", "linearizable keyspace bank"]);
    cluster
        .cli("keyspace alter bank --replicas 3 --quorum sloppy --plan")
        .refused(2, &["`quorum`", "strict"]);
}

fn conditions_guard_writes(cluster: &TestCluster) {
    cluster.cli("put bank/ada 0 --if-revision 7").refused(5, &["does not exist"]);
    let created = cluster.cli("put bank/ada 10 --if-absent --json").exits(0).json();
    assert_eq!(created.get("context"), None);
    let first = revision(&created);
    cluster.cli("put bank/ada 20 --if-absent").refused(5, &[&first.to_string()]);
    let found = cluster.cli("get bank/ada --json").exits(0).json();
    assert_eq!((revision(&found), &found["versions"][0]["value"]), (first, &json!("10")));

    let stored = cluster.cli(&format!("put bank/ada 30 --if-revision {first}")).exits(0).text();
    let second = revision(&cluster.cli("get bank/ada --json").exits(0).json());
    assert!(
        second > first && stored.starts_with(&format!("stored at revision {second}, durable")),
        "{stored}"
    );
    for stale in ["put bank/ada 40", "del bank/ada"] {
        cluster.cli(&format!("{stale} --if-revision {first}")).refused(5, &[&second.to_string()]);
    }
    assert_eq!(cluster.cli("get bank/ada").exits(0).text(), "30");

    cluster.cli(&format!("del bank/ada --if-revision {second}")).exits(0);
    assert_eq!(cluster.cli("get bank/ada --json").exits(1).json().get("revision"), None);
    assert!(revision(&cluster.cli("put bank/ada 50 --json").exits(0).json()) > second);
}

fn contexts_are_conditions(cluster: &TestCluster) {
    let context = |document: Value| document["context"].as_str().unwrap().to_owned();
    let absent = context(cluster.cli("get bank/bob --json").exits(1).json());
    let written = cluster.cli(&format!("put bank/bob 1 --context {absent} --json")).exits(0).json();
    for stale in ["put bank/bob 2", "del bank/bob"] {
        cluster.cli(&format!("{stale} --context {absent}")).refused(5, &[&revision(&written).to_string()]);
    }
    cluster.cli("put bank/bob 2 --context none").refused(2, &["no siblings"]);
    cluster.cli("put bank/bob 2 --context nonsense").refused(2, &["malformed"]);
    cluster.cli(&format!("put bank/bob 3 --context {}", context(written))).exits(0);
    assert_eq!(cluster.cli("get bank/bob").exits(0).text(), "3");
}

fn conditions_need_a_linearizable_keyspace(cluster: &TestCluster) {
    assert_eq!(cluster.cli("put k 1 --json").exits(0).json().get("revision"), None);
    for command in ["put k 2 --if-absent", "put k 2 --if-revision 7", "del k --if-revision 7"] {
        cluster.cli(command).refused(2, &["--mode linearizable"]);
    }
    for usage in ["--if-revision x", "--if-absent --if-revision 7", "--if-absent --context none"] {
        cluster.cli(&format!("put bank/new 2 {usage}")).exits(2);
    }
    let found = cluster.cli("get k --json").exits(0).json();
    assert_eq!((&found["versions"][0]["value"], found.get("revision")), (&json!("1"), None));
}

fn bench_verifies_its_writes(cluster: &TestCluster) {
    // All workers start by reading the same revision of the only key.
    let bench = "bench --keyspace bank --workload f --keys 1 --load --concurrency 32 --seconds 0.5 --json";
    let report = cluster.cli(bench).exits(0).json();
    assert_eq!((&report["errors"], &report["verified"]), (&json!(0), &json!(1)), "{report}");
    assert!(report["conditions_failed"].as_u64() > Some(0), "{report}");
    let counted = cluster.metric("anser_linearizable_conditions_failed_total", &[]);
    assert!(counted >= report["conditions_failed"].as_f64().unwrap());
}

#[test]
fn losing_most_replicas_is_reported_as_voiding_the_guarantees() {
    let mut cluster = TestCluster::start_with(&["--no-restart"]);
    create_bank(&cluster);
    cluster.cli("put bank/ada 10 --if-absent").exits(0);
    // The surviving replica must hold the write.
    cluster.cli("repair bank").exits(0);
    assert_eq!(cluster.cli("cluster accept-loss --json").exits(0).json().get("linearizable"), None);

    cluster.nodes[1..].iter().for_each(|node| _ = node.kill());
    let plan = || cluster.cli("cluster plan remove-dead=n2 remove-dead=n3 --fewer-replicas --json");
    wait_for("the nodes count as dead", SOON, || plan().code == 0);
    let warning = &plan().exits(0).json()["warnings"][0];
    assert_eq!([&warning["kind"], &warning["keyspace"]], ["linearizability_lost", "bank"]);

    cluster.stop();
    for node in &cluster.nodes[1..] {
        node.wipe();
    }
    cluster.run_dev();
    let losses = || cluster.cli("cluster accept-loss --json").exits(0).json();
    wait_for("both rebuilds wait for each other", SOON, || {
        losses()["waiting"] == json!([{"whole": ["n1"], "partitions": 256}])
    });
    assert_eq!(losses()["linearizable"], json!(["bank"]));
    let warning = "voids the guarantees of linearizable keyspace bank";
    assert!(cluster.cli("cluster accept-loss").exits(0).text().contains(warning));
    assert!(cluster.cli("cluster accept-loss --yes").exits(0).err.contains(warning));
    cluster.wait_healthy();
    assert_eq!(cluster.cli("get bank/ada").exits(0).text(), "10");
    cluster.cli("put bank/ada 20 --if-absent").exits(5);
}

#[test]
fn local_quorum_is_not_suggested_for_a_linearizable_keyspace() {
    let cluster = TestCluster::start_with(&["--dcs", "2", "--nodes", "1", "--no-restart"]);
    create_bank(&cluster);
    let note = cluster.cli("keyspace create locks --mode linearizable").exits(0).err;
    assert!(note.contains("locks needs a majority") && !note.contains("local_quorum"), "{note}");

    cluster.nodes[1].kill();
    let suggests = |key| cluster.cli(&format!("get {key} --timeout 300ms")).err.contains("local_quorum");
    wait_for("an available keyspace gets the suggestion", SOON, || suggests("default/k"));
    let refused = cluster.cli("get bank/k --timeout 300ms");
    assert!([3, 4].contains(&refused.code) && !refused.err.contains("local_quorum"), "{refused:?}");
}
