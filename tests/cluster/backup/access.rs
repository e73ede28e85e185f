//! Grants and revocations return with a restore, which never widens access or locks out its operator.

use super::{ONE_NODE, path_in};
use crate::access::{issue, run_as};
use anser_testkit::TestCluster;
use serde_json::{Value, json};

/// A backup from release 0.4.0. Its keyspace `payroll` has the key `ada`, which `reports` may read and `web`
/// may write. The name `leaked` is revoked.
const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/0.4.0/access.anser");

fn rules(cluster: &TestCluster) -> Value {
    cluster.cli("access list --json").exits(0).json()["names"].clone()
}

#[test]
fn saved_rules_are_enforced_before_the_first_key_is_written() {
    let cluster = TestCluster::start_as(ONE_NODE);
    for holder in ["leaked", "reports", "web"] {
        issue(&cluster, "client", holder);
    }
    let file = std::fs::read(RELEASED).unwrap();
    cluster
        .anser_with_input(&["restore", "-"], &file[..file.len() - 1])
        .exits(2)
        .reports(&["incomplete after 0 keys"]);
    run_as(&cluster, "leaked", "get payroll/ada").exits(6);

    let restored = cluster.anser(&["restore", RELEASED]).exits(0);
    assert!(restored.text().contains("of 3 of 3 names") && restored.warnings().is_empty(), "{restored:?}");
    assert_eq!(run_as(&cluster, "reports", "get payroll/ada").exits(0).text(), "100");
    run_as(&cluster, "reports", "put payroll/ada 999").exits(6);
    run_as(&cluster, "web", "put payroll/ada 101").exits(0);
    run_as(&cluster, "web", "put other 1").exits(6);
}

/// Backs up a cluster with rules for the names that [`restore_reports_the_rules_that_it_leaves_out`] uses.
fn back_up_rules(file: &str) {
    let source = TestCluster::start_as(ONE_NODE);
    issue(&source, "client", "job");
    for command in [
        "keyspace create payroll",
        "keyspace create logs",
        "put payroll/ada 100",
        "access revoke alice",
        "access revoke leaked",
        "access grant fired payroll write",
        "access grant demoted payroll write",
        "access grant reports payroll read",
        "access grant web payroll write",
        "access grant web logs write",
    ] {
        source.cli(command).exits(0);
    }
    let without = run_as(&source, "job", &format!("backup {file} --json"))
        .exits(0)
        .reports(&["revocations were not saved: that needs an operator's"]);
    assert!(without.json()["access"]["omitted"].is_string());
    let with = source.cli(&format!("backup {file} --keyspace payroll --json")).exits(0);
    assert_eq!(with.json()["access"], json!({ "revoked": 2, "restricted": 4, "omitted": null }));
}

#[test]
fn restore_reports_the_rules_that_it_leaves_out() {
    let directory = tempfile::tempdir().unwrap();
    let file = path_in(directory.path(), "payroll.anser");
    back_up_rules(&file);
    let target = TestCluster::start_as(ONE_NODE);
    issue(&target, "operator", "alice");
    issue(&target, "client", "job");
    for command in ["keyspace create payroll", "access revoke fired", "access grant demoted payroll read"] {
        target.cli(command).exits(0);
    }
    let before = rules(&target);
    for (holder, options, reason) in [
        ("job", "", "an operator's certificate"),
        ("alice", " --no-access", "--no-access"),
        ("alice", " --keyspace payroll", "without --access"),
    ] {
        run_as(&target, holder, &format!("restore {file} --overwrite{options}"))
            .exits(0)
            .reports(&["not restored", reason]);
        assert_eq!(rules(&target), before);
    }

    let restore = format!("restore {file} --overwrite --keyspace payroll --access --json");
    let kept = "it keeps the rights that it has in this cluster";
    assert_eq!(
        run_as(&target, "alice", &restore).exits(0).json()["access"],
        json!({
            "restored": ["leaked", "reports"],
            "not_restored": [
                { "name": "alice", "reason": "it is the name of the operator who restores" },
                { "name": "demoted", "reason": kept },
                { "name": "fired", "reason": kept },
                { "name": "web", "reason": "some of its keyspaces do not exist" },
            ],
        })
    );
    assert_eq!(
        rules(&target),
        json!([
            { "name": "demoted", "revoked": false, "grants": { "payroll": "read" } },
            { "name": "fired", "revoked": true, "grants": {} },
            { "name": "leaked", "revoked": true, "grants": {} },
            { "name": "reports", "revoked": false, "grants": { "payroll": "read" } },
            { "name": "web", "revoked": false, "grants": { "payroll": "write" } },
        ])
    );
}
