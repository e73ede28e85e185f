//! Host names work wherever addresses do, an unresolvable seed is only a warning, and unreachable nodes are
//! reported accurately and briefly.

use anser_client::{Client, HostProfile, Profile};
use anser_testkit::{Setup, TestCluster, block_on};
use std::fs;

/// A name that the resolver rejects without a DNS query, because one label is too long.
const NOWHERE: &str = "n2.xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx.test:7400";
const SEEDS: Setup = Setup {
    words: &["--no-restart"],
    settings: &[("ANSER_CLUSTER_SEEDS", NOWHERE)],
    alone: false,
    confined: false,
};
/// Maximum number of lines that a node may log about a dead member.
const LINES_MAX: usize = 8;

#[test]
fn host_names_work_in_place_of_addresses() {
    let mut cluster = TestCluster::start_as(SEEDS);
    cluster.wait_healthy();
    let log = cluster.nodes[0].log();
    assert!(log.contains(NOWHERE), "the log names the unresolvable seed:\n{log}");

    let by_name = |text: &str| text.replace("127.0.0.1", "localhost");
    let profile = cluster.dir.join("names.toml");
    fs::write(&profile, by_name(&fs::read_to_string(cluster.profile_path()).unwrap())).unwrap();
    let profile = profile.to_str().unwrap();
    cluster.anser(&["put", "k", "v", "--profile", profile]).exits(0);
    let hosts = cluster.nodes.iter().map(|node| by_name(&node.quic.to_string()).parse().unwrap()).collect();
    let Profile { ca, cert, key, .. } = cluster.profile();
    let profile_by_name = HostProfile { hosts, ca, cert, key };
    let members = block_on(async {
        let client = Client::connect_to_hosts(profile_by_name).await.unwrap();
        client.cluster().await.unwrap().members.len()
    });
    assert_eq!(members, 3);

    // `anser init` can be repeated with the same members.
    let operator = cluster.dir.join("operator.toml");
    let mut words = vec!["init".to_owned(), "--profile".to_owned(), operator.to_str().unwrap().to_owned()];
    for node in &cluster.nodes {
        words.extend(["--member".to_owned(), format!("{}={}", node.name, by_name(&node.quic.to_string()))]);
    }
    cluster.anser(&words).exits(0);

    let nowhere = cluster.dir.join("nowhere.toml");
    let text = fs::read_to_string(profile).unwrap();
    let addresses = text.lines().find(|line| line.starts_with("addresses")).unwrap();
    fs::write(&nowhere, text.replace(addresses, &format!("addresses = [{NOWHERE:?}]"))).unwrap();
    cluster.anser(&["get", "k", "--profile", nowhere.to_str().unwrap()]).refused(7, &[NOWHERE, "no address"]);

    cluster.stop();
    let output = cluster.anser(&["get", "k", "--profile", profile]);
    assert!(
        !output.err.contains("serve"),
        "closed ports are reported as nodes that are not serving: {}",
        output.err
    );
    output.refused(7, &["unreachable", &cluster.nodes[2].quic.to_string()]);
}

#[test]
fn dead_member_is_logged_in_few_lines() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.wait_healthy();
    let before = cluster.nodes[0].log().lines().count();
    cluster.take_down(&[2]);
    for i in 0..30 {
        cluster.anser(&["put", &format!("k{i}"), "v"]).exits(0);
    }
    let log = cluster.nodes[0].log();
    let lines: Vec<&str> = log.lines().skip(before).collect();
    assert!(lines.len() <= LINES_MAX, "{lines:#?}");
    assert!(lines.iter().any(|line| line.contains("n3") && line.contains("dead")), "{lines:#?}");
}
