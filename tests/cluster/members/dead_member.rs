//! A dead member explains itself, and its operator can act on what the status prints.

use anser_testkit::{SOON, TestCluster, run, wait_for};
use serde_json::{Value, json};
use std::fs;

/// The cells of a member's row in `cluster status`.
fn row<'a>(status: &'a str, name: &str) -> Vec<&'a str> {
    status.lines().find(|line| line.starts_with(name)).unwrap().split_whitespace().collect()
}

#[test]
fn status_and_console_name_the_times_and_a_command_that_heals() {
    let cluster = TestCluster::start_with(&["--nodes", "4", "--no-restart"]);
    let dead_members = || cluster.cli("cluster status --json").exits(0).json()["dead_members"].clone();
    cluster.wait_healthy();
    assert_eq!(dead_members(), json!([]));
    cluster.take_down(&[3]);

    let dead = dead_members()[0].clone();
    assert_eq!(dead["member"], "n4");
    let total_ms = dead["down_for_ms"].as_u64().unwrap() + dead["heals_in_ms"].as_u64().unwrap();
    assert!(total_ms.abs_diff(3_600_000) <= 1, "{dead}");
    let status = cluster.cli("cluster status").exits(0).text();
    let line = status.lines().find(|line| line.starts_with("n4 has been down since")).expect(&status);
    assert!(line.contains("re-replication starts in"), "{line}");
    let command = line.split('`').nth(1).unwrap();

    let mut shown = Value::Null;
    wait_for("the console explains the member", SOON, || {
        shown = cluster.nodes[0].page("/console/state")["view"]["cluster"]["dead_members"][0].clone();
        shown["name"] == "n4"
    });
    assert!(shown["healing"].as_str().unwrap().contains(command), "{shown}");

    assert!(line.ends_with("which loses any writes that only dead members have"), "{line}");
    let plan = || cluster.cli("cluster plan remove-dead=n4").exits(0).text();
    let note = "note: in available keyspaces, recent writes at levels below a quorum";
    assert!(plan().contains(note) && !plan().contains("warning"), "{}", plan());
    cluster.cli("keyspace alter default --write one").exits(0);
    let warning = "warning: recent writes of available keyspaces may be permanently lost with n4";
    wait_for("the plan warns", SOON, || plan().contains(warning));

    let id = row(&status, "n4")[7];
    let removed = cluster.cli(&command.strip_prefix("anser ").unwrap().replace("n4", id)).exits(0);
    assert!(removed.err.contains(warning), "{removed:?}");
    cluster.wait_ring_known();
    assert_eq!(dead_members(), json!([]));
    cluster.cli("put k v --consistency all").exits(0);
}

#[test]
fn commands_accept_the_name_address_and_id_in_the_status() {
    let cluster = TestCluster::start_with(&["--nodes", "1"]);
    let status = cluster.cli("cluster status").exits(0).text();
    let cells = row(&status, "n1");
    for (member, weight) in [(cells[0], 110), (cells[4], 120), (cells[7], 130)] {
        cluster.cli(&format!("cluster plan weight={member}:{weight}")).exits(0);
        cluster.cli(&format!("cluster weight {member} {weight}")).exits(0);
        assert_eq!(cluster.cli("cluster status --json").json()["members"][0]["weight"], weight);
        assert!(cluster.cli(&format!("cluster certificates --node {member}")).exits(0).text().contains("n1"));
        cluster
            .cli(&format!("cluster remove {member} --dead"))
            .refused(2, &["n1 does not appear to be dead"]);
        cluster.cli(&format!("cluster accept-loss --without {member}")).refused(2, &["node n1 is up"]);
    }
    cluster.cli("cluster drain 127.0.0.1:1").refused(2, &["no member has the address", "cluster status"]);
}

#[test]
fn command_says_that_it_uses_another_profile_than_the_given_one() {
    let cluster = TestCluster::start_with(&["--nodes", "1"]);
    let client = cluster.profile_path();
    let operator = client.with_file_name("operator.toml");
    let words = format!("uses the operator's profile {} instead of {}", operator.display(), client.display());
    assert_eq!(cluster.cli("cluster events").exits(0).err, format!("note: this command {words}\n"));
    cluster
        .cli(&format!("keyspace drop absent --profile {}", client.display()))
        .refused(2, &["absent", &words]);
    assert_eq!(cluster.cli(&format!("cluster events --profile {}", operator.display())).exits(0).err, "");
    assert_eq!(cluster.cli("cluster status").exits(0).err, "");

    // No profile is given if the command finds the development cluster's by itself.
    let here = cluster.scratch().join("here");
    fs::create_dir(&here).unwrap();
    std::os::unix::fs::symlink(&cluster.dir, here.join("anser-dev")).unwrap();
    let mut events = cluster.command();
    events.args(["cluster", "events"]).env_remove("ANSER_PROFILE").current_dir(here);
    assert_eq!(run(events, b"").exits(0).err, "");
}
