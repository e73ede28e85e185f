//! `anser certs cluster`, `cluster reconcile` and `health` take a cluster through its life without any other
//! command, and refuse what a mistake in the list would cause.

use anser_client::keyspaces::ChangeError;
use anser_client::ring::{MemberChange, NodeName};
use anser_client::{Client, HostProfile, RingError};
use anser_proto::admin::{AdminReply, AdminRequest, NodeDescription};
use anser_proto::{Body, Role};
use anser_quic::{ClientEndpoint, Credentials};
use anser_testkit::standalone::{Site, StandaloneNode};
use anser_testkit::{CommandOutput, READY_WITHIN, SOON, Signal, block_on, wait_for};
use serde_json::{Value, json};
use std::fs;

/// The nodes of a [`Site`], with the certificates that `anser certs cluster` writes to `volumes`.
struct Deployment {
    site: Site,
}

impl Deployment {
    fn new(nodes: u16) -> Deployment {
        Deployment { site: Site::new(nodes) }
    }

    /// Runs a command with these nodes as `--member` options.
    fn anser(&self, command: &str, nodes: &[u16]) -> CommandOutput {
        let members: Vec<_> =
            nodes.iter().map(|n| format!("--member=n{n}={}", self.site.address(*n))).collect();
        let words: Vec<&str> = command.split_whitespace().chain(members.iter().map(String::as_str)).collect();
        self.site.anser(&words)
    }

    fn certs(&self, options: &str, nodes: &[u16]) -> Value {
        let command = "certs cluster --json --cluster shop --dir state --node-volumes volumes";
        self.anser(&format!("{command} {options}"), nodes).exits(0).json()
    }

    fn reconcile(&self, options: &str, nodes: &[u16]) -> CommandOutput {
        self.anser(&format!("cluster reconcile --json --profile state/operator.toml {options}"), nodes)
    }

    fn start(&self, node: u16) -> StandaloneNode {
        let mut command = self.site.node_command(node);
        for (setting, path) in [
            ("TLS_CA", "tls/ca.pem"),
            ("TLS_CERT", "tls/node.pem"),
            ("TLS_KEY", "tls/node.key"),
            ("NODE_DATA_DIR", "data"),
        ] {
            command.env(format!("ANSER_{setting}"), format!("volumes/n{node}/{path}"));
        }
        self.site.start(node, command)
    }

    /// Starts these nodes, and initializes a cluster of them.
    fn initialize(&self, nodes: &[u16]) -> Vec<StandaloneNode> {
        self.certs("", nodes);
        let started = nodes.iter().map(|node| self.start(*node)).collect();
        assert_eq!(self.reconcile("--partitions 16", nodes).exits(0).json()["initialized"], true);
        started
    }

    /// Waits until the cluster accepts ring changes, which first requires every member to be up.
    fn await_protocol(&self) {
        let alter = "keyspace alter default --ttl 1h --profile state/operator.toml";
        wait_for("a ring change succeeds", READY_WITHIN, || self.anser(alter, &[]).code == 0);
    }

    fn profile(&self) -> HostProfile {
        HostProfile::from_file(self.site.path().join("state/operator.toml")).unwrap()
    }

    /// Commits a change, without the command line's checks and further steps.
    fn commit(&self, node: &str, change: MemberChange) {
        let changes = vec![(NodeName::new(node).unwrap(), change)];
        wait_for("the change is committed", READY_WITHIN, || {
            block_on(async {
                let client = Client::connect_to_hosts(self.profile()).await.ok()?;
                let result = client.change_members(&client.ring().await.ok()?, changes.clone(), true).await;
                let is_repeated = matches!(result, Err(RingError::Refused(ChangeError::NodeExists(_))));
                (result.is_ok() || is_repeated).then_some(())
            })
            .is_some()
        });
    }

    fn members(&self) -> String {
        let ring = self.anser("cluster ring --json --profile state/client.toml", &[]).exits(0).json();
        ring["members"].as_object().unwrap().keys().cloned().collect::<Vec<_>>().join(" ")
    }
}

/// Asserts a failure whose last line has these words. Earlier lines report progress.
#[track_caller]
fn fails(output: CommandOutput, code: i32, words: &str) {
    let output = output.exits(code);
    assert!(output.err.lines().last().unwrap().contains(words), "{}", output.err);
}

#[test]
fn cluster_grows_shrinks_and_takes_a_removed_name_back() {
    let cluster = Deployment::new(2);
    let _first = cluster.initialize(&[1]);
    cluster.anser("put k v --timeout 30s --profile volumes/n1/tls/client.toml", &[]).exits(0);
    assert_eq!(cluster.certs("", &[1, 2])["created"], json!(["n2"]));
    assert_eq!(cluster.reconcile("--only remove", &[1, 2]).exits(0).json()["joined"], json!([]));

    let (joined, second) = std::thread::scope(|scope| {
        let joined = scope.spawn(|| cluster.reconcile("", &[1, 2]));
        let second = cluster.start(2);
        (joined.join().unwrap().exits(0).json(), second)
    });
    assert_eq!((&joined["initialized"], &joined["joined"]), (&json!(false), &json!(["n2"])));
    assert_eq!(cluster.reconcile("", &[1, 2]).exits(0).json()["joined"], json!([]));

    fails(cluster.reconcile("", &[1]), 2, "not listed: n2");
    fails(cluster.reconcile("--allow-remove", &[1]), 2, "--fewer-replicas");
    let shrink = "--allow-remove --fewer-replicas";
    let mistyped = format!("{shrink} --member m2={}", cluster.site.address(2));
    fails(cluster.reconcile(&mistyped, &[1]), 2, "is node n2, not m2");
    assert_eq!(cluster.reconcile("--only add", &[1]).exits(0).json()["unlisted"], json!(["n2"]));
    assert_eq!(
        cluster.reconcile(&format!("{shrink} --dry-run"), &[1]).exits(0).json()["removed"],
        json!(["n2"])
    );
    assert_eq!(
        cluster.reconcile("--dry-run", &[1, 2]).exits(0).json()["kept"],
        json!([]),
        "n2 is not leaving"
    );

    assert_eq!(cluster.certs("", &[1])["unlisted"], json!(["n2"]));
    let remove = format!("{shrink} --only remove --if-unlisted-keys state");
    assert_eq!(cluster.reconcile(&remove, &[1]).exits(0).json()["removed"], json!(["n2"]));
    assert_eq!(cluster.members(), "n1");
    fails(cluster.reconcile("", &[1, 2]), 2, "a new key and an empty data directory");

    drop(second);
    assert_eq!(cluster.certs("--prune", &[1])["pruned"], json!(["n2"]));
    fs::remove_dir_all(cluster.site.path().join("volumes/n2")).unwrap();
    assert_eq!(cluster.certs("", &[1, 2])["created"], json!(["n2"]));
    let _second = cluster.start(2);
    cluster.reconcile("", &[1, 2]).exits(0);
    let read =
        cluster.anser("get k --consistency all --timeout 30s --profile volumes/n2/tls/client.toml", &[]);
    assert_eq!(read.exits(0).text().trim(), "v");
}

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn node_that_was_removed_as_dead_returns_under_its_name_with_a_new_key() {
    let cluster = Deployment::new(3);
    let all = [1, 2, 3];
    let path = |file: &str| cluster.site.path().join(file);
    let read = |file: &str| fs::read_to_string(path(file)).unwrap();
    let keys = || all.map(|node| read(&format!("state/n{node}.key")));
    let mut nodes = cluster.initialize(&all);
    cluster.await_protocol();
    let old_keys = keys();
    let old_certificate = read("state/n2.pem");
    assert_eq!(cluster.certs("--prune", &all)["replaced"], json!([]));

    drop(nodes.remove(1));
    cluster.commit("n2", MemberChange::RemoveDead);
    fs::remove_dir_all(path("volumes/n2/data")).unwrap();
    assert_eq!(cluster.certs("", &all)["replaced"], json!([]), "only --prune asks the cluster");
    let with_old_key = cluster.start(2);
    fails(cluster.reconcile("", &all), 2, "a new key and an empty data directory");
    let report = cluster.certs("--prune", &all);
    assert_eq!(report["replaced"], json!(["n2"]));
    assert_eq!(report["renewed"], json!(["operator", "client", "n1", "n3"]));
    let new_keys = keys();
    assert_eq!([0, 1, 2].map(|at| new_keys[at] == old_keys[at]), [true, false, true]);

    // As if that run had been interrupted before it wrote the volumes.
    fs::write(path("volumes/n2/tls/node.pem"), old_certificate).unwrap();
    assert_eq!(cluster.certs("--prune", &all)["replaced"], json!([]));
    assert_eq!(keys(), new_keys);

    drop(with_old_key);
    fs::remove_dir_all(path("volumes/n2/data")).unwrap();
    let _second = cluster.start(2);
    assert_eq!(cluster.reconcile("", &all).exits(0).json()["joined"], json!(["n2"]));
    assert_eq!(cluster.members(), "n1 n2 n3");
}

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn member_that_is_down_is_not_removed_and_a_removal_can_be_reverted() {
    let cluster = Deployment::new(3);
    let mut nodes = cluster.initialize(&[1, 2, 3]);
    cluster.await_protocol();
    drop(nodes.pop());
    let shrink = "--allow-remove --fewer-replicas --dry-run";
    fails(cluster.reconcile(shrink, &[1, 2]), 3, "anser cluster remove n3 --dead");

    // The command line refuses to decommission a dead node, but a node can die while it is leaving.
    cluster.commit("n3", MemberChange::Remove);
    assert_eq!(cluster.reconcile("--no-wait", &[1, 2]).exits(0).json()["removed"], json!(["n3"]));
    assert_eq!(cluster.reconcile("--no-wait", &[1, 2, 3]).exits(0).json()["kept"], json!(["n3"]));
    let _third = cluster.start(3);
    cluster.reconcile("", &[1, 2, 3]).exits(0);
    assert_eq!(cluster.members(), "n1 n2 n3");
}

#[test]
fn join_that_was_interrupted_after_its_commit_is_completed() {
    let cluster = Deployment::new(2);
    let _first = cluster.initialize(&[1]);
    cluster.certs("", &[1, 2]);
    let second = cluster.start(2);
    cluster.await_protocol();
    let HostProfile { ca, cert, key, .. } = cluster.profile();
    let reply = block_on(async {
        let endpoint = ClientEndpoint::new(Credentials::load(&ca, &cert, &key).unwrap());
        let connection = endpoint.connect(cluster.site.address(2).parse().unwrap(), SOON).await.unwrap();
        connection.call(Role::Membership, Body::Admin(AdminRequest::DescribeNode), SOON).await.unwrap()
    });
    let Body::AdminReply(AdminReply::Node(node)) = reply else { panic!("{reply:?}") };
    let NodeDescription { member, dc, zone, weight, .. } = *node;
    // The nodes have no seeds, so neither knows the other's address.
    cluster.commit("n2", MemberChange::Join { member, dc, zone, weight });
    cluster.reconcile("", &[1, 2]).exits(0);
    wait_for("n2 is ready", READY_WITHIN, || second.answers("/ready"));
}

#[test]
fn empty_node_is_not_initialized_beside_a_cluster_that_is_down() {
    let cluster = Deployment::new(2);
    drop(cluster.initialize(&[1]));
    cluster.certs("", &[1, 2]);
    let second = cluster.start(2);
    // Only the profile still names n1. A dry run fails where a real one would wait.
    fails(cluster.reconcile("--dry-run", &[2]), 7, "of the profile");
    fails(cluster.reconcile("--timeout 1s", &[1, 2]), 7, "timed out after 1s");

    let health = |options: &str| cluster.anser(&format!("health --timeout 30s {options}"), &[]);
    health("--config n2.toml").refused(3, &["not ready", "has not joined a cluster"]);
    assert_eq!(health(&format!("--live {}", second.http)).exits(0).text(), "live\n");
    health("--config n1.toml").refused(7, &["no node answered"]);
    health("--config none.toml").refused(2, &["none.toml"]);
    second.signal(Signal::STOP);
    cluster.anser("health --live --config n2.toml --timeout 100ms", &[]).refused(7, &["timed out"]);
    let _first = cluster.start(1);
    wait_for("n1 is ready", READY_WITHIN, || health("--config n1.toml").text() == "ready\n");
}
