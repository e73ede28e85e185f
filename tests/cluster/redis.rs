//! The Redis gateway, on real clusters.
//!
//! Starting a cluster takes longer than most checks, so a test runs many checks on one [`Gateways`].

mod decommission;
mod handover;
mod keyspaces;
mod limits;
mod load;
mod pipelines;
mod protocol;
mod pubsub;
mod raw;
mod redis_crate;
mod reports;
mod scripts;
pub mod security;
mod sentinel;
mod startup;
mod transactions;

pub use raw::{Connection, Reply, encode};

use anser_testkit::{SOON, Setup, TestCluster, wait_for};
use std::net::SocketAddr;

/// The `SELECT` index of an available keyspace.
pub const AVAILABLE: u32 = 0;
/// The `SELECT` index of a linearizable keyspace.
pub const LINEARIZABLE: u32 = 2;

/// Unoptimized nodes that share their CPUs with other tests can miss the gateway's usual deadline. A command
/// that hangs still fails, since this is shorter than a connection's read timeout.
const LONG_TIMEOUT: (&str, &str) = ("ANSER_TESTING_REQUEST_TIMEOUT", "15s");
/// For tests with long pipelines or large values, whose commands also wait for each other.
pub const PATIENT: Setup = Setup {
    words: &[],
    settings: &[LONG_TIMEOUT, ("ANSER_REDIS_MAX_WAIT", "30s")],
    alone: false,
    confined: false,
};

/// A cluster whose nodes all serve the Redis protocol, with a keyspace of each mode.
pub struct Gateways {
    pub cluster: TestCluster,
}

impl Gateways {
    /// Starts three nodes with the settings of `anser dev`, but a long timeout for requests.
    pub fn start() -> Gateways {
        Gateways::start_as(Setup { settings: &[LONG_TIMEOUT], ..Setup::default() })
    }

    /// Starts a cluster with these options, and waits until every node serves both keyspaces.
    pub fn start_as(setup: Setup) -> Gateways {
        let gateways = Gateways { cluster: TestCluster::start_as(setup) };
        let name = format!("db{LINEARIZABLE}");
        gateways.cluster.anser(&["keyspace", "create", &name, "--mode", "linearizable"]).exits(0);
        (0..gateways.cluster.nodes.len()).for_each(|node| gateways.wait_serving(node));
        gateways
    }

    /// Waits until a node's gateway serves both keyspaces.
    pub fn wait_serving(&self, node: usize) {
        self.cluster.wait_ready(node);
        let mut connection = Connection::open(self.address(node));
        for database in [AVAILABLE, LINEARIZABLE] {
            wait_for("the gateway serves the keyspace", SOON, || {
                connection.run(&format!("SELECT {database}")) == "OK" && connection.run("EXISTS ?") == "0"
            });
        }
    }

    /// The address of a node's gateway, which has the same port number as QUIC.
    pub fn address(&self, node: usize) -> SocketAddr {
        self.cluster.nodes[node].quic
    }

    /// The URL of a keyspace on a node, for client libraries.
    pub fn url(&self, node: usize, database: u32) -> String {
        format!("redis://{}/{database}", self.address(node))
    }

    /// Connects to a node and selects a keyspace.
    pub fn connect(&self, node: usize, database: u32) -> Connection {
        let mut connection = Connection::open(self.address(node));
        connection.expect(&format!("SELECT {database}"), "OK");
        connection
    }
}
