//! Runs Dynomite with three racks of one node each. Every node holds all keys, in its own Redis server.
//!
//! With `DC_SAFE_QUORUM`, a put succeeds once two of the three Redis servers have it, and a get once two
//! agree. This matches Anser's consistency level 2. Traffic between the nodes is not encrypted.

use crate::network::Network;
use crate::program;
use crate::redis::{connect, server, stored, until};
use crate::resp::{Connection, Reply};
use anser_benches::load::key;
use anser_testkit::{Running, free_port};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const NODES: u16 = 3;
/// Ports per node: Redis, peers, clients and statistics, in that order.
const PORTS_EACH: u16 = 4;
/// All nodes use the same token, because each rack holds the whole ring.
const TOKEN: u32 = 1_383_429_731;

/// Three Dynomite nodes and their Redis servers.
pub struct Dynomite {
    servers: Vec<Running>,
    /// A connection to each Redis server, for `INFO`.
    pub monitors: Vec<Connection>,
    first_port: u16,
    _directory: TempDir,
}

/// A client with one pipelined connection to each node.
///
/// All requests for a key go to the same node. Dynomite has no versions, so concurrent writes through
/// different nodes would leave the racks with different values, and later reads without a quorum.
pub struct DynomiteClient {
    connections: Vec<Connection>,
}

impl Dynomite {
    /// The path of the Dynomite binary, if it is installed.
    pub fn program() -> Option<PathBuf> {
        program::find("BENCH_DYNOMITE", "dynomite")
    }

    /// Starts the nodes, and waits until each reaches a quorum.
    pub async fn start(program: &Path, redis: &Path, network: &Network) -> Dynomite {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let port = free_port(NODES * PORTS_EACH);
        let mut servers = Vec::new();
        for node in 0..NODES {
            let _zone = network.enter(node);
            servers.push(server(redis, directory.path(), port + node * PORTS_EACH, &[]));
        }
        let mut monitors = Vec::new();
        for node in 0..NODES {
            let _zone = network.enter(node);
            // Wait for Redis first: a Dynomite node that cannot reach it backs off for a while.
            monitors.push(connect(port + node * PORTS_EACH).await);
        }
        for node in 0..NODES {
            let _zone = network.enter(node);
            let home = directory.path().join(format!("rack{node}"));
            std::fs::create_dir(&home).unwrap();
            std::fs::write(home.join("dynomite.yml"), settings(port, node, network)).unwrap();
            servers.push(program::start(program, &["--conf-file", "dynomite.yml"], &home));
        }
        for node in 0..NODES {
            let _zone = network.enter(node);
            let connection = connect(port + node * PORTS_EACH + 2).await;
            until("a Dynomite node reaches a quorum", async || {
                connection.ask(&[b"SET", b"ready", b"yes"]).await.is_ok()
            })
            .await;
        }
        Dynomite { servers, monitors, first_port: port, _directory: directory }
    }

    /// The IDs of the Dynomite and Redis processes.
    pub fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(|server| server.id()).collect()
    }

    /// The client port of a node. Any number selects a node.
    pub fn port(&self, node: usize) -> u16 {
        self.first_port + u16::try_from(node).unwrap() % NODES * PORTS_EACH + 2
    }

    /// Connects a new client.
    pub async fn client(&self) -> DynomiteClient {
        let mut connections = Vec::new();
        for node in 0..usize::from(NODES) {
            connections.push(connect(self.port(node)).await);
        }
        DynomiteClient { connections }
    }
}

impl DynomiteClient {
    pub async fn put(&self, n: u64, value: &[u8]) -> Result<(), String> {
        stored(self.connection_for(n).ask(&[b"SET", key(n).as_bytes(), value]).await)
    }

    pub async fn get(&self, n: u64) -> Reply {
        self.connection_for(n).ask(&[b"GET", key(n).as_bytes()]).await
    }

    fn connection_for(&self, n: u64) -> &Connection {
        &self.connections[usize::try_from(n).unwrap() % self.connections.len()]
    }
}

/// The YAML configuration of a node. `first` is the first port of node 0.
fn settings(first: u16, node: u16, network: &Network) -> String {
    let port = |node: u16, what: u16| first + node * PORTS_EACH + what;
    let peer = |node: u16| format!("{}:{}", network.host(node), port(node, 1));
    let others = (0..NODES).filter(|other| *other != node);
    let seeds: String = others.map(|other| format!("  - {}:rack{other}:dc:{TOKEN}\n", peer(other))).collect();
    format!(
        "dyn_o_mite:
  datacenter: dc
  rack: rack{node}
  tokens: '{TOKEN}'
  servers:
  - 127.0.0.1:{}:1
  dyn_listen: {}
  dyn_seeds:
{seeds}  listen: 127.0.0.1:{}
  stats_listen: 127.0.0.1:{}
  data_store: 0
  timeout: {}
  read_consistency: DC_SAFE_QUORUM
  write_consistency: DC_SAFE_QUORUM
  secure_server_option: none
",
        port(node, 0),
        peer(node),
        port(node, 2),
        port(node, 3),
        crate::REQUEST_TIMEOUT.as_millis(),
    )
}
