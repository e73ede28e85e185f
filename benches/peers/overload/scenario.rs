//! The kinds of load with which the cluster is overloaded.

use anser_client::Level;
use std::time::Duration;

/// One kind of request, and the clients that send it.
#[derive(Clone, Copy)]
pub struct Scenario {
    pub name: &'static str,
    /// Gets of existing keys, or else puts of new keys.
    pub is_get: bool,
    /// Whether the requests are Redis commands.
    pub uses_gateway: bool,
    pub level: Level,
    pub timeout: Duration,
    pub value_bytes: usize,
    /// The capacity is the throughput with this many requests in flight, or with four times as many if
    /// higher.
    pub in_flight: u64,
    /// The busy threads that compete with the nodes for each of their CPUs. A get costs the generator about
    /// as much as the nodes, so it cannot overload them at their full speed.
    pub competitors: usize,
    /// The connections of all clients to all nodes.
    pub connections: usize,
}

const PUT: Scenario = Scenario {
    name: "put/quorum",
    is_get: false,
    uses_gateway: false,
    level: Level::Quorum,
    timeout: Duration::from_secs(2),
    // With 1 kB, a put costs the generator 40 % as much CPU time as the nodes, too much to overload them.
    value_bytes: 10_000,
    in_flight: 128,
    competitors: 0,
    connections: 2_000,
};
const GET: Scenario = Scenario { name: "get/quorum", is_get: true, value_bytes: 100, competitors: 9, ..PUT };

pub const ALL: [Scenario; 8] = [
    PUT,
    Scenario { name: "put/500ms", timeout: Duration::from_millis(500), ..PUT },
    Scenario { name: "put/one", level: Level::Count(1), ..PUT },
    Scenario { name: "put/large", value_bytes: 200_000, in_flight: 16, ..PUT },
    Scenario { name: "put/gateway", uses_gateway: true, ..PUT },
    GET,
    Scenario { name: "get/one", level: Level::Count(1), ..GET },
    Scenario { name: "get/4000", connections: 4_000, ..GET },
];
