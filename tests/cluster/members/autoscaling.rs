//! Machines join and leave without an operator. Whatever the cluster refuses, it also logs.

use super::{check_ring, configure_new_node, ring, start_new_node};
use anser_model::Level;
use anser_model::ring::{Change, ChangeId, MemberChange, MemberChanges, NodeName};
use anser_node::config::NodeConfig;
use anser_proto::admin::AdminRequest;
use anser_proto::{Body, Refusal, Role};
use anser_quic::{ClientEndpoint, Credentials};
use anser_testkit::standalone::StandaloneNode;
use anser_testkit::{
    CommandOutput, READY_WITHIN, SOON, Setup, TestCluster, TestNode, block_on, free_port, http_get,
    node_command, program, run, wait_for,
};
use serde_json::json;
use std::path::{Path, PathBuf};

/// A machine of an autoscaling group.
struct Machine {
    directory: PathBuf,
    port: u16,
}

impl Machine {
    fn new(cluster: &TestCluster, name: &str, dc: &str) -> Machine {
        let port = free_port(2);
        Machine { directory: configure_new_node(cluster, name, dc, port), port }
    }

    fn boot(&self) -> StandaloneNode {
        let http = ([127, 0, 0, 1], self.port + 1).into();
        StandaloneNode::start(
            node_command(self.directory.join("node.toml")),
            http,
            self.directory.join("log"),
        )
    }
}

/// Runs a command for the node in `directory`, without any profile.
fn on_machine(directory: &Path, line: &str) -> CommandOutput {
    run(program().args(line.split(' ')).arg("--config").arg(directory.join("node.toml")), b"")
}

fn await_log(cluster: &TestCluster, words: &[&str]) {
    let has_line =
        |node: &TestNode| node.log().lines().any(|line| words.iter().all(|word| line.contains(word)));
    wait_for(&format!("a member logs {words:?}"), SOON, || cluster.nodes.iter().any(has_line));
}

/// Waits until the applicant reports a refusal in its log and its readiness.
fn await_refusal(applicant: &StandaloneNode, reason: &str) {
    let line = format!("the cluster refuses to let this node join: {reason}");
    wait_for(&line, SOON, || {
        applicant.log().contains(&line)
            && http_get(applicant.http, "/ready").is_some_and(|(_, page)| page.contains(&line))
    });
}

fn allow_joins(cluster: &TestCluster, max_nodes: u16) {
    let line = format!("cluster auto-join --dc dc1 --names auto-* --max-nodes {max_nodes}");
    wait_for("every member supports policies", SOON, || cluster.cli(&line).code == 0);
    cluster.wait_ring_known();
}

#[test]
fn machines_join_up_to_the_maximum_and_leave_for_good() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.cli("put k kept --consistency all").exits(0);
    allow_joins(&cluster, 4);
    let first = Machine::new(&cluster, "auto-1", "dc1");
    let first_node = first.boot();
    wait_for("the first machine joins", READY_WITHIN, || first_node.answers("/ready"));
    await_log(&cluster, &["auto-1 has joined data centre dc1"]);

    let second_node = Machine::new(&cluster, "auto-2", "dc1").boot();
    await_refusal(&second_node, "its data centre has the maximum of 4 nodes");
    let refused = "refused to let node auto-2 join: its data centre has the maximum of 4 nodes";
    wait_for(refused, SOON, || {
        first_node.log().contains(refused) || cluster.nodes.iter().any(|node| node.log().contains(refused))
    });

    assert_eq!(on_machine(&first.directory, "leave --json").exits(0).json()["state"], "removed");
    on_machine(&first.directory, "leave").exits(0);
    first_node.stop();
    wait_for("the second machine takes its place", READY_WITHIN, || second_node.answers("/settled"));
    check_ring(&cluster, 4);
    assert_eq!(cluster.cli("get k --consistency all").exits(0).out, b"kept");

    std::fs::remove_dir_all(first.directory.join("data")).unwrap();
    await_refusal(&first.boot(), "its key was removed");
    await_log(&cluster, &["refused to let node auto-1 join: its key was removed"]);
}

#[test]
fn machine_that_leaves_before_its_admission_never_joins() {
    let cluster = TestCluster::start_with(&["--nodes", "1"]);
    allow_joins(&cluster, 9);
    let machine = Machine::new(&cluster, "auto-1", "dc1");
    let node = machine.boot();
    assert_eq!(on_machine(&machine.directory, "leave --json").exits(0).json()["state"], "no_cluster");
    node.stop();

    let node = machine.boot();
    wait_for("the node remembers its withdrawal", SOON, || node.answers("/safe-to-stop"));
    assert!(http_get(node.http, "/ready").unwrap().1.contains("has withdrawn this node"));
    let address = format!("127.0.0.1:{}", machine.port);
    let operator = cluster.dir.join("operator.toml");
    let refusal = cluster.cli(&format!("init --seeds {address} --profile {}", operator.display())).err;
    assert!(refusal.contains(&format!("{address} has withdrawn")), "{refusal}");
    node.stop();

    std::fs::remove_dir_all(machine.directory.join("data")).unwrap();
    await_refusal(&machine.boot(), "its key was removed");
}

#[test]
fn machines_outside_the_policy_are_refused() {
    let cluster = TestCluster::start_with(&["--nodes", "1"]);
    assert_eq!(cluster.cli("cluster status --json").exits(0).json()["auto_join"], json!({}));
    allow_joins(&cluster, 9);
    cluster
        .cli("cluster auto-join --dc dc9 --names auto-* --max-nodes 9")
        .refused(2, &["dc9 does not exist"]);
    cluster.cli("cluster auto-join --dc dc1 --names auto-*").refused(2, &["--max-nodes"]);
    let status = cluster.cli("cluster status").exits(0).text();
    assert!(status.contains("auto-join: nodes named auto-* may join dc1, up to 9 members"), "{status}");
    let policies = cluster.cli("cluster auto-join --json").exits(0).json();
    assert_eq!(policies, json!({ "auto_join": { "dc1": { "names": "auto-*", "max_nodes": 9 } } }));

    for (name, dc, reason) in
        [("spare", "dc1", "its name does not match"), ("auto-far", "dc9", "its data centre is unknown")]
    {
        let machine = Machine::new(&cluster, name, dc);
        let node = machine.boot();
        await_refusal(&node, reason);
        await_log(&cluster, &[&format!("refused to let node {name} join: {reason}")]);
    }
    cluster.cli("access revoke auto-stolen").exits(0);
    let _stolen = Machine::new(&cluster, "auto-stolen", "dc1").boot();
    await_log(&cluster, &["access denied", "auto-stolen", "revoked"]);

    assert!(cluster.cli("cluster auto-join --off").exits(0).text().starts_with("auto-join is off"));
    assert_eq!(cluster.cli("cluster status --json").exits(0).json()["auto_join"], json!({}));
    assert_eq!(ring(&cluster)["members"].as_object().unwrap().len(), 1);
}

/// Asks `node` to decommission the member `name`, with the node's own certificate.
async fn request_removal(node: &TestNode, name: &str) -> Body {
    let config = NodeConfig::load(&node.directory.join("node.toml")).unwrap();
    let endpoint = ClientEndpoint::new(Credentials::load(&config.ca, &config.cert, &config.key).unwrap());
    let connection = endpoint.connect(node.quic, SOON).await.unwrap();
    let changes = vec![(NodeName::new(name).unwrap(), MemberChange::Remove)];
    let change = Change::Members(MemberChanges { changes, since: None, fewer_replicas: false });
    let request = Body::Admin(AdminRequest::ChangeRing { id: ChangeId(1), change });
    connection.call(Role::Membership, request, SOON).await.unwrap()
}

#[test]
fn node_removes_only_itself_and_only_down_to_the_replication_factor() {
    let cluster = TestCluster::start_with(&["--nodes", "4", "--no-restart"]);
    cluster.cli("put k kept --consistency all").exits(0);
    assert_eq!(block_on(request_removal(&cluster.nodes[0], "n2")), Body::Refused(Refusal::NotAllowed));
    await_log(&cluster, &["access denied", "n1", "change members"]);

    let mut results = std::thread::scope(|scope| {
        let hooks = [2, 3].map(|node| {
            let node = &cluster.nodes[node];
            scope.spawn(move || (on_machine(&node.directory, "leave"), node))
        });
        hooks.map(|hook| hook.join().unwrap())
    });
    results.sort_by_key(|(output, _)| output.code);
    let [(left, gone), (refused, staying)] = results;
    assert!(left.exits(0).text().contains("has left the cluster"));
    refused.refused(3, &["would have 2 nodes for 3 replicas", "once another node has joined"]);
    await_log(&cluster, &[&format!("refused to let node {} leave", staying.name)]);
    assert_eq!(cluster.cli("get k --consistency all").exits(0).out, b"kept");

    let check = |node: &TestNode| on_machine(&node.directory, "health --safe-to-stop");
    for node in [gone, staying] {
        wait_for("the node may stop", SOON, || check(node).code == 0);
    }
    cluster.nodes[0].kill();
    // Gossip has not noticed the stop yet.
    check(staying).refused(3, &["not safe to stop", "n1, which shares partitions with this node"]);
}

#[test]
fn one_of_two_linearizable_replicas_is_settled_but_not_safe_to_stop() {
    let cluster = TestCluster::start();
    cluster.cli("keyspace create locks --mode linearizable --replicas 2").exits(0);
    cluster.wait_ring_known();
    cluster.wait_healthy();
    let directory = &cluster.nodes[2].directory;
    wait_for("the node is settled", SOON, || on_machine(directory, "health --settled").code == 0);
    wait_for("the keyspace needs the node", SOON, || {
        http_get(cluster.nodes[2].http, "/safe-to-stop")
            .is_some_and(|(_, page)| page.contains("keyspace locks"))
    });
    on_machine(directory, "health --safe-to-stop").refused(3, &["keyspace locks", "--settled"]);
}

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn hooks_end_while_another_data_centre_is_down() {
    let cluster = TestCluster::start_with(&["--nodes", "4", "--no-restart"]);
    let remote = Machine::new(&cluster, "remote", "dc2");
    let remote_node = remote.boot();
    cluster.cli(&format!("join 127.0.0.1:{}", remote.port)).exits(0);
    cluster.cli("keyspace alter default --read local_quorum --write local_quorum").exits(0);
    cluster.put_all(Level::All, (0..20).map(|key| (format!("k{key}"), b"kept".to_vec())));
    remote_node.stop();

    let leaver = &cluster.nodes[3];
    wait_for("the data centre is down", SOON, || leaver.state_of("remote") == "dead");
    for check in ["health --settled", "health --safe-to-stop"] {
        wait_for(check, SOON, || on_machine(&leaver.directory, check).code == 0);
    }
    assert_eq!(on_machine(&leaver.directory, "leave --json").exits(0).json()["state"], "removed");
    assert_eq!(cluster.cli("get k0").exits(0).out, b"kept");
}

#[test]
#[ignore = "runs alone, while all other tests wait"]
fn simultaneous_joins_are_planned_again() {
    // Alone, since the commands have fixed timeouts, and six nodes rebalance meanwhile.
    let cluster = TestCluster::start_as(Setup { alone: true, ..Setup::default() });
    let ports = [(); 3].map(|()| free_port(2));
    let start = |port: u16| start_new_node(&cluster, &format!("at-{port}"), "dc1", port);
    let _nodes = ports.map(start);
    let joins = ports.map(|port| {
        let mut join = cluster.command();
        join.args(["join", "--no-wait", &format!("127.0.0.1:{port}")]);
        std::thread::spawn(move || run(join, b""))
    });
    for join in joins {
        join.join().unwrap().exits(0);
    }
    assert_eq!(ring(&cluster)["members"].as_object().unwrap().len(), 6);
}
