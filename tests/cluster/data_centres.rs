//! What an operator of several data centres sees: the advice on `quorum`, lag, WAN traffic and votes.
//!
//! The `outage` scenario of `benches/wan` cuts a real link, and checks availability and convergence.

use crate::members::start_node;
use anser_testkit::standalone::Site;
use anser_testkit::{READY_WITHIN, SOON, Setup, TestCluster, wait_for};
use serde_json::Value;

const ADVISED: &str = "keyspace alter default --read local_quorum --write local_quorum";

#[test]
fn status_shows_the_traffic_and_the_lag_behind_a_failed_site() {
    let cluster = TestCluster::start_with(&["--dcs", "2", "--nodes", "1", "--no-restart"]);
    let log = std::fs::read_to_string(cluster.scratch().join("dev.log")).unwrap();
    assert!(log.contains("while dc1 or dc2 is down") && log.contains(ADVISED), "{log}");
    cluster.wait_healthy();
    let centres = || cluster.anser(&["cluster", "status", "--json"]).exits(0).json()["data_centres"].clone();
    let number = |value: &Value| value.as_f64().unwrap_or(0.0);

    // Incompressible, so that all of it crosses the link.
    let value: Vec<u8> =
        (0..100_000u32).flat_map(|n| crc32c::crc32c(&(n * n.isqrt()).to_be_bytes()).to_le_bytes()).collect();
    cluster.anser_with_input(&["put", "large", "--consistency", "all"], &value).exits(0);
    let size = value.len() as f64;
    wait_for("both ends count the value", SOON, || {
        let centres = centres();
        let [near, far] = [0, 1].map(|dc| &centres[dc]["links"][0]);
        number(&near["sent_bytes"]) > size && number(&far["received_bytes"]) > size
    });
    let sent = || cluster.nodes[0].metric("anser_wan_bytes_total", &[("dc", "dc2"), ("direction", "sent")]);
    let sent_before = sent();
    assert!(sent_before > size);

    wait_for("the advice is followed", SOON, || cluster.anser(&Vec::from_iter(ADVISED.split(' '))).code == 0);
    cluster.nodes[1].kill();
    let lag = || cluster.nodes[0].metric("anser_wan_lag_seconds", &[("local_dc", "dc1"), ("dc", "dc2")]);
    wait_for("the lag grows", READY_WITHIN, || lag() > 4.0);
    cluster.wait_dead(&[1]);
    assert!(sent() >= sent_before, "closed connections still count");
    cluster.anser(&["put", "key", "value"]).exits(0);
    let link = cluster.nodes[0].page("/api/v1/cluster")["wan_links"][0].clone();
    assert!(link["dc"] == "dc2" && number(&link["lag_seconds"]) > 4.0, "{link}");
    let centres = centres();
    assert!(
        number(&centres[0]["links"][0]["lag_seconds"]) > 4.0 && centres[1]["reporting"] == 0,
        "{centres}"
    );
    let text = cluster.anser(&["cluster", "status"]).exits(0).text();
    let has_row = |row: &str| text.lines().any(|line| line.split_whitespace().eq(row.split(' ')));
    assert!(has_row("dc2 dc1 ? ? ? ? ? 0 of 1") && text.contains("the ring cannot change while"), "{text}");
}

#[test]
fn init_and_join_advise_local_quorum_while_quorum_needs_one_site() {
    let site = Site::new(3);
    for node in 2..=3 {
        site.write(&format!("n{node}.toml"), &site.config(node).replace("dc1", "dc2"));
    }
    let nodes = [1, 2, 3].map(|node| site.start(node, site.node_command(node)));
    let [one, two] = [1, 2].map(|node| format!("--member=n{node}={}", site.address(node)));
    site.anser(&["init", "--profile=alice.toml", "--partitions=16", &one, &two]).exits(0).reports(&[
        "reads and writes wait for the WAN",
        "while dc1 or dc2 is down",
        ADVISED,
    ]);

    wait_for("the members are ready", READY_WITHIN, || nodes[..2].iter().all(|node| node.answers("/ready")));
    wait_for("the ring can change", SOON, || {
        site.anser(&["keyspace", "create", "probe", "--profile=alice.toml"]).code == 0
    });
    site.anser(&["keyspace", "create", "carts", "--profile=alice.toml"])
        .exits(0)
        .reports(&["wait for the WAN", "keyspace alter carts --read local_quorum"]);
    site.anser(&["keyspace", "create", "locks", "--mode=linearizable", "--profile=alice.toml"])
        .exits(0)
        .reports(&["waits for the WAN"]);
    site.anser(&["join", &site.address(3), "--profile=alice.toml", "--no-wait"])
        .exits(0)
        .reports(&["while dc2 is down", ADVISED]);
}

#[test]
#[ignore = "runs alone, while all other tests wait"]
fn failover_is_advised_and_votes_return_after_it() {
    // Votes return only to members that are not suspected, and nine nodes need the CPUs for that.
    let words = &["--dcs", "3", "--nodes", "3", "--no-restart"];
    let cluster = TestCluster::start_as(Setup { words, alone: true, ..Setup::default() });
    let node = &cluster.nodes[0];
    let status = || cluster.cli("cluster status").exits(0).text();
    let needless = || node.metric("anser_voting_majority_needless", &[]);
    let third_site = [6, 7, 8];
    cluster.wait_healthy();
    cluster.take_down(&third_site);
    wait_for("the advice is followed", SOON, || cluster.cli(ADVISED).code == 0);
    cluster.wait_ring_known();
    assert_eq!(needless(), 1.0);
    let text = status();
    for part in ["data centre dc3 is down", "leave its nodes in the ring", "voting majority needlessly"] {
        assert!(text.contains(part), "{text}");
    }
    assert!(!text.contains("remove"), "{text}");
    wait_for("the log has the advice", SOON, || node.log().contains("data centre dc3 is down"));

    let _running = third_site.map(|n| start_node(&cluster.nodes[n].directory));
    wait_for("the votes return", READY_WITHIN, || {
        needless() == 0.0 && status().contains("any one data centre")
    });
}

#[test]
#[ignore = "waits for the removal of a node"]
fn command_warns_of_a_misspelt_local_dc_after_a_removal() {
    let cluster = TestCluster::start_with(&["--dcs", "2", "--nodes", "1", "--no-restart"]);
    cluster.wait_healthy();
    let profile = cluster.dir.join("misspelt.toml");
    let text = std::fs::read_to_string(cluster.profile_path()).unwrap();
    std::fs::write(&profile, text.replace("[cluster]\n", "[cluster]\nlocal_dc = \"cd1\"\n")).unwrap();
    let put = || cluster.anser(&["put", "key", "value", "--profile", profile.to_str().unwrap()]);
    put().refused(2, &["local_dc is cd1"]);

    cluster.cli("cluster remove n2 --fewer-replicas").exits(0);
    wait_for("the client connects", SOON, || put().code == 0);
    put().exits(0).reports(&["warning: the cluster has no data centre cd1", "one of: dc1"]);
}
