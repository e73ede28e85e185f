//! The workloads of the latency comparison, and the servers that they run on.

/// The clients of the busy rows, and those that load the keys.
pub const MANY_CLIENTS: u64 = 64;

/// Rows that share one cluster per store. Gets are first, so that every store serves them from equal data.
pub struct RowGroup {
    pub topology: Topology,
    /// The number of strings, counters or hashes that a row chooses from.
    pub keys: u64,
    pub has_etcd: bool,
    /// Whether Anser orders a `SET` by its timestamp, as Dynomite does. Only on loopback.
    pub has_timestamp_order: bool,
    pub rows: &'static [LatencyRow],
}

/// The placement of each store's servers.
#[derive(Clone, Copy, PartialEq)]
pub enum Topology {
    Loopback,
    Zones,
}

/// One workload.
#[derive(Clone, Copy, PartialEq)]
pub struct LatencyRow {
    /// The name for filters and in the tables.
    pub name: &'static str,
    pub action: Action,
    /// The clients, each with one request in flight.
    pub in_flight: u64,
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

pub const GROUPS: [RowGroup; 3] = [
    RowGroup {
        topology: Topology::Loopback,
        keys: 20_000,
        has_etcd: false,
        has_timestamp_order: false,
        rows: &[
            row("spread/64/get", Action::Get, MANY_CLIENTS),
            row("spread/1/get", Action::Get, 1),
            row("spread/1/set", Action::Set, 1),
            row("spread/64/set", Action::Set, MANY_CLIENTS),
            row("spread/64/incr", Action::Incr, MANY_CLIENTS),
        ],
    },
    RowGroup {
        topology: Topology::Loopback,
        keys: 20_000,
        has_etcd: false,
        has_timestamp_order: true,
        rows: &[row("timestamp/1/set", Action::Set, 1), row("timestamp/64/set", Action::Set, MANY_CLIENTS)],
    },
    RowGroup {
        topology: Topology::Zones,
        keys: 2_000,
        has_etcd: true,
        has_timestamp_order: false,
        rows: &[
            row("zones/get", Action::Get, 1),
            row("zones/set", Action::Set, 1),
            row("zones/incr", Action::Incr, 1),
            row("zones/hset", Action::Hset, 1),
            row("zones/del", Action::Del, 1),
            row("zones/sdk_put", Action::SdkPut, 1),
        ],
    },
];

const fn row(name: &'static str, action: Action, in_flight: u64) -> LatencyRow {
    LatencyRow { name, action, in_flight }
}
