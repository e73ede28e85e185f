//! A node that is still opening its store says so at once on every port, and commands wait for it.

use crate::redis::Connection;
use anser_testkit::api_client::Http;
use anser_testkit::standalone::{Site, StandaloneNode};
use anser_testkit::{READY_WITHIN, Running, SOON, free_port, http_get, run, wait_for};
use serde_json::Value;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// Longer than `init` and `join` wait for a node that does not answer, including their last attempt.
const LONG_OPENING: Duration = Duration::from_secs(28);

/// Holds up the opening of a store, with a FIFO that poses as the newest snapshot of the log database.
struct Obstacle {
    file: PathBuf,
}

impl Obstacle {
    /// Lets the node create its data directory first.
    fn put(site: &Site, node: u16) -> Obstacle {
        site.start(node, site.node_command(node)).stop();
        let file = site.path().join(format!("data-{node}/store/log/snap.00000000FFFFFFFF"));
        run(Command::new("mkfifo").arg(&file), b"").exits(0);
        Obstacle { file }
    }

    /// Ends the read of the waiting node, once the FIFO is gone.
    fn remove(self) {
        let _writer = File::options().write(true).open(&self.file).unwrap();
        self.restore();
    }

    fn restore(self) {
        fs::remove_file(self.file).unwrap();
    }
}

/// Waits until the node has reached the obstacle, and returns its `/ready` document.
fn wait_held_up(node: &StandaloneNode) -> Value {
    let mut page = Value::Null;
    wait_for("the node reads its databases", SOON, || {
        let (status, text) = http_get(node.http, "/ready").unwrap();
        assert_eq!(status, 503, "{text}");
        page = serde_json::from_str(&text).unwrap();
        page["notes"]["opening"]["stage"] == "databases"
    });
    page
}

fn init(site: &Site, node: u16) -> Command {
    site.command(&["init", "--profile", "alice.toml", "--member", &format!("n{node}={}", site.address(node))])
}

#[test]
fn opening_node_answers_probes_and_ping_and_refuses_api_connections() {
    let site = Site::new(1);
    let obstacle = Obstacle::put(&site, 1);
    let api = SocketAddr::from(([127, 0, 0, 1], free_port(1)));
    let mut command = site.node_command(1);
    command.env("ANSER_LISTEN_REDIS", site.address(1)).env("ANSER_LISTEN_API", api.to_string());
    let node = site.launch(1, command);

    let page = wait_held_up(&node);
    assert!(page["reason"].as_str().unwrap().starts_with("this node is opening its store"), "{page}");
    assert!(page["serves"] == false && page["notes"]["opening"]["store_bytes"].as_u64() > Some(0), "{page}");
    assert!(node.answers("/live"));
    let health = site.anser(&["health", &node.http.to_string()]);
    assert!(
        health.code != 0 && (health.text() + &health.err).contains("opening its store"),
        "{}",
        health.err
    );
    let mut redis = Connection::open(site.address(1).parse().unwrap());
    for line in ["PING", "GET k", "PUBLISH news text"] {
        redis.run(line).is_error("LOADING", "not serving");
    }
    assert!(redis.run("INFO").to_string().contains("\nloading:1"));
    assert_eq!(TcpStream::connect(api).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    // Under `anser dev` this address serves the API too, where 404 would mean that the key is absent.
    Http::open(node.http).get("kv/default/k").refused(503, "opening its store");

    obstacle.remove();
    anser_testkit::run(init(&site, 1), b"").exits(0);
    wait_for("the node is ready", READY_WITHIN, || node.answers("/ready"));
    redis.expect("SET k v", "OK");
    assert_eq!(Http::open(api).get("kv/default/k").expect(200).body, b"v");
}

#[test]
fn new_cluster_never_has_a_table_database() {
    let site = Site::new(1);
    let store = site.path().join("data-1/store");
    let has_only_volumes = || store.join("volumes").is_dir() && !store.join("tables").exists();
    site.start(1, site.node_command(1)).stop();
    assert!(has_only_volumes(), "before the cluster exists");
    let node = site.start(1, site.node_command(1));
    anser_testkit::run(init(&site, 1), b"").exits(0);
    wait_for("the node is ready", READY_WITHIN, || node.answers("/ready"));
    assert!(has_only_volumes());
}

#[test]
fn opening_node_stops_at_once_and_keeps_its_directory() {
    let site = Site::new(1);
    let obstacle = Obstacle::put(&site, 1);
    let node = site.launch(1, site.node_command(1));
    wait_held_up(&node);
    node.stop();
    obstacle.restore();
    let node = site.start(1, site.node_command(1));
    assert!(!node.log().contains("quarantined"), "{}", node.log());
}

#[test]
#[ignore = "outwaits long timers"]
fn init_and_join_wait_for_as_long_as_a_node_opens_its_store() {
    let site = Site::new(3);
    let _member = site.start(1, site.node_command(1));
    anser_testkit::run(init(&site, 1), b"").exits(0);
    // n2 joins n1, and n3 becomes a cluster of its own.
    let obstacles = [2, 3].map(|node| Obstacle::put(&site, node));
    let nodes = [2, 3].map(|node| site.launch(node, site.node_command(node)));
    let profile = fs::read_to_string(site.path().join("alice.toml")).unwrap();
    site.write("n1-only.toml", &profile.replace(&site.address(3), &site.address(1)));
    let join = site.command(&["join", &site.address(2), "--no-wait", "--profile", "n1-only.toml"]);
    let logs = ["join.log", "init.log"].map(|name| site.path().join(name));
    let commands = [join, init(&site, 3)].into_iter().zip(&logs);
    let mut commands =
        Vec::from_iter(commands.map(|(mut command, log)| Running::logged(&mut command, log.clone())));

    let started = Instant::now();
    wait_for("the commands have waited long", 2 * LONG_OPENING, || {
        assert!(
            commands.iter_mut().all(|command| command.try_wait().unwrap().is_none()),
            "a command gave up"
        );
        started.elapsed() > LONG_OPENING
    });
    for log in &logs {
        assert_eq!(fs::read_to_string(log).unwrap().matches("accepts no connections yet").count(), 1);
    }
    obstacles.into_iter().for_each(Obstacle::remove);
    for (command, log) in commands.iter_mut().zip(&logs) {
        wait_for("the command ends", READY_WITHIN, || command.try_wait().unwrap().is_some());
        assert!(command.wait().unwrap().success(), "{}", fs::read_to_string(log).unwrap());
    }
    wait_for("both nodes are ready", READY_WITHIN, || nodes.iter().all(|node| node.answers("/ready")));
}
