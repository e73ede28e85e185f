//! The workloads of the latency comparison, and the servers that they run on.

use std::time::Duration;

/// The clients that load the keys, and that define a store's capacity.
pub const MANY_CLIENTS: u64 = 64;
pub const MANY: Arrivals = Arrivals::Closed(MANY_CLIENTS);
pub const LONE: Arrivals = Arrivals::Closed(1);

/// Rows that share one cluster per store. Gets are first, so that every store serves them from equal data.
pub struct RowGroup {
    pub topology: Topology,
    /// The number of strings, counters or hashes that a row chooses from.
    pub keys: u64,
    pub has_etcd: bool,
    pub rows: &'static [LatencyRow],
}

/// The number and the placement of each store's servers.
#[derive(Clone, Copy, PartialEq)]
pub enum Topology {
    Loopback,
    Zones,
    /// One node of Anser, and no peers.
    Single {
        /// The emulated duration of a sync.
        sync: Option<Duration>,
        /// The row from which the targets follow. It runs with every selected row.
        lone: LatencyRow,
    },
}

/// One workload.
#[derive(Clone, Copy, PartialEq)]
pub struct LatencyRow {
    /// The name for filters and in the tables.
    pub name: &'static str,
    pub action: Action,
    pub arrivals: Arrivals,
}

/// A Redis command or its equivalent in etcd, or a put through the SDK.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    Get,
    Set,
    Incr,
    Hset,
    Del,
    SdkPut,
}

/// The timing of a row's requests.
#[derive(Clone, Copy, PartialEq)]
pub enum Arrivals {
    /// A closed loop with this many requests in flight.
    Closed(u64),
    /// An open loop at this mean rate.
    PerSecond(f64),
    /// An open loop at this share of the capacity.
    CapacityShare(f64),
}

pub const GROUPS: [RowGroup; 5] = [
    RowGroup {
        topology: Topology::Loopback,
        keys: 20_000,
        has_etcd: false,
        rows: &[
            row("spread/64/get", Action::Get, MANY),
            row("spread/1/get", Action::Get, LONE),
            row("spread/1/set", Action::Set, LONE),
            row("spread/64/set", Action::Set, MANY),
            row("spread/64/incr", Action::Incr, MANY),
        ],
    },
    RowGroup {
        topology: Topology::Loopback,
        keys: 5_000,
        has_etcd: true,
        rows: &[
            row("poisson/tenth/get", Action::Get, Arrivals::CapacityShare(0.1)),
            row("poisson/half/get", Action::Get, Arrivals::CapacityShare(0.5)),
            row("poisson/tenth/set", Action::Set, Arrivals::CapacityShare(0.1)),
            row("poisson/half/set", Action::Set, Arrivals::CapacityShare(0.5)),
        ],
    },
    RowGroup {
        topology: Topology::Zones,
        keys: 2_000,
        has_etcd: true,
        rows: &[
            row("zones/get", Action::Get, LONE),
            row("zones/set", Action::Set, LONE),
            row("zones/incr", Action::Incr, LONE),
            row("zones/hset", Action::Hset, LONE),
            row("zones/del", Action::Del, LONE),
            row("zones/sdk_put", Action::SdkPut, LONE),
        ],
    },
    RowGroup {
        topology: Topology::Single { sync: None, lone: row("sync/real/lone", Action::Set, LONE) },
        keys: 2_000,
        has_etcd: false,
        rows: &[
            row("sync/real/1000", Action::Set, Arrivals::PerSecond(1_000.0)),
            row("sync/real/4000", Action::Set, Arrivals::PerSecond(4_000.0)),
        ],
    },
    RowGroup {
        topology: Topology::Single {
            sync: Some(Duration::from_millis(1)),
            lone: row("sync/1ms/lone", Action::Set, LONE),
        },
        keys: 2_000,
        has_etcd: false,
        rows: &[
            row("sync/1ms/1000", Action::Set, Arrivals::PerSecond(1_000.0)),
            row("sync/1ms/4000", Action::Set, Arrivals::PerSecond(4_000.0)),
        ],
    },
];

const fn row(name: &'static str, action: Action, arrivals: Arrivals) -> LatencyRow {
    LatencyRow { name, action, arrivals }
}
