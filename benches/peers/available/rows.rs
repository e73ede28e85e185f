//! The workloads of the comparison of available stores, and the data that they run on.
//!
//! A row has one client, except that `many_clients` has one for each request in flight. The data of the
//! `ycsb` rows is ten times Anser's memory limit, and that of the `disk` rows five times. The `mixed` rows
//! run YCSB A.
//!
//! `disk/tenth` sends its overwrites at a tenth of the rate that the store reached in 3 s. Compare its CPU
//! time and its latency, which counts from the scheduled start.

use crate::ledger::mix;
use anser_cli::zipfian::{Zipfian, scramble};

/// The smallest memory limit that a node accepts.
const MEMORY_BYTES_MIN: u64 = 128 << 20;
const YCSB_VALUE_BYTES: usize = 1_000;

/// Rows that share one cluster per store. Gets precede puts, so that every store serves them from equal data.
pub struct DataSet {
    pub value_bytes: usize,
    /// The keys that are written before the first row, and that gets and overwrites choose from.
    pub keys: u64,
    /// Anser's memory limit per node, unless it is the default.
    pub memory_bytes: Option<u64>,
    /// The requests in flight while the keys are written.
    pub load_in_flight: u64,
    pub rows: &'static [WorkloadRow],
}

/// One workload.
#[derive(Clone, Copy)]
pub struct WorkloadRow {
    /// The name for filters and in the table.
    pub name: &'static str,
    pub mix: Mix,
    pub in_flight: u64,
    /// Whether each request in flight has its own client.
    pub has_many_clients: bool,
    /// Whether the files are evicted from the page cache before each turn. In-memory stores skip such a row.
    pub is_evicted: bool,
    /// The share of each store's capacity at which requests are sent, unless it is all of it.
    pub capacity_share: Option<f64>,
    /// The default duration of a turn.
    pub seconds: f64,
    /// Anser's target throughput, relative to Dynomite's best.
    pub target: Option<f64>,
}

/// The operations of a row.
#[derive(Clone, Copy)]
pub enum Mix {
    /// Gets of uniformly random keys.
    Get,
    /// Puts of new keys.
    Insert,
    /// Puts of the existing keys in turn, which bounds the memory of Redis.
    Overwrite,
    /// Gets and overwrites of Zipfian keys.
    Ycsb { get_percent: u64 },
}

/// One operation.
pub enum Request {
    Get(u64),
    Put(u64),
    Insert,
}

pub const DATA_SETS: [DataSet; 7] = [
    DataSet {
        value_bytes: 100,
        keys: 100_000,
        memory_bytes: None,
        load_in_flight: 512,
        rows: &[
            WorkloadRow::new("one_client/get", Mix::Get, 64, 1.0).target(1.6),
            WorkloadRow::new("many_clients/get", Mix::Get, 64, 1.0).many_clients().target(1.0),
            WorkloadRow::new("lone/get", Mix::Get, 1, 1.0).target(1.0),
            WorkloadRow::new("one_client/put", Mix::Insert, 64, 2.0).target(1.2),
            WorkloadRow::new("many_clients/put", Mix::Insert, 64, 2.0).many_clients().target(1.0),
            WorkloadRow::new("lone/put", Mix::Insert, 1, 1.0).target(0.75),
        ],
    },
    DataSet {
        value_bytes: 100,
        keys: 100_000,
        memory_bytes: Some(MEMORY_BYTES_MIN),
        load_in_flight: 512,
        rows: &[WorkloadRow::new("flushing/put", Mix::Insert, 64, 3.0)],
    },
    DataSet {
        value_bytes: 1_000_000,
        keys: 512,
        memory_bytes: None,
        load_in_flight: 16,
        rows: &[
            WorkloadRow::new("large/get", Mix::Get, 16, 1.0),
            WorkloadRow::new("large/put", Mix::Overwrite, 16, 2.0).target(1.0),
        ],
    },
    DataSet {
        value_bytes: YCSB_VALUE_BYTES,
        keys: (10 * MEMORY_BYTES_MIN).div_ceil(YCSB_VALUE_BYTES as u64),
        memory_bytes: Some(MEMORY_BYTES_MIN),
        load_in_flight: 512,
        rows: &[
            WorkloadRow::new("ycsb/a", Mix::Ycsb { get_percent: 50 }, 64, 2.0),
            WorkloadRow::new("ycsb/b", Mix::Ycsb { get_percent: 95 }, 64, 2.0),
            WorkloadRow {
                is_evicted: true,
                ..WorkloadRow::new("ycsb/evicted", Mix::Ycsb { get_percent: 95 }, 64, 2.0)
            },
        ],
    },
    DataSet::on_disk(
        1_000,
        512,
        &[
            WorkloadRow::new("disk/1kb/get", Mix::Get, 64, 1.0),
            WorkloadRow::new("disk/1kb/mixed", Mix::Ycsb { get_percent: 50 }, 64, 3.0),
            WorkloadRow::new("disk/1kb/put", Mix::Overwrite, 64, 3.0),
            WorkloadRow {
                capacity_share: Some(0.1),
                ..WorkloadRow::new("disk/tenth", Mix::Overwrite, 64, 20.0)
            },
        ],
    ),
    DataSet::on_disk(
        10_000,
        128,
        &[
            WorkloadRow::new("disk/10kb/get", Mix::Get, 64, 1.0),
            WorkloadRow::new("disk/10kb/mixed", Mix::Ycsb { get_percent: 50 }, 64, 3.0),
            WorkloadRow::new("disk/10kb/put", Mix::Overwrite, 64, 3.0),
        ],
    ),
    DataSet::on_disk(1_000_000, 8, &[WorkloadRow::new("disk/1mb/put", Mix::Overwrite, 8, 3.0)]),
];

impl DataSet {
    /// Five times as much data as the smallest memory limit.
    const fn on_disk(value_bytes: usize, load_in_flight: u64, rows: &'static [WorkloadRow]) -> DataSet {
        let keys = (5 * MEMORY_BYTES_MIN).div_ceil(value_bytes as u64);
        DataSet { value_bytes, keys, memory_bytes: Some(MEMORY_BYTES_MIN), load_in_flight, rows }
    }
}

impl WorkloadRow {
    const fn new(name: &'static str, mix: Mix, in_flight: u64, seconds: f64) -> WorkloadRow {
        WorkloadRow {
            name,
            mix,
            in_flight,
            has_many_clients: false,
            is_evicted: false,
            capacity_share: None,
            seconds,
            target: None,
        }
    }

    const fn many_clients(self) -> WorkloadRow {
        WorkloadRow { has_many_clients: true, ..self }
    }

    const fn target(self, ratio: f64) -> WorkloadRow {
        WorkloadRow { target: Some(ratio), ..self }
    }
}

impl Mix {
    /// The sequence of requests for a store with `keys` loaded keys. It is the same for every store.
    pub fn requests(self, keys: u64) -> impl Fn(u64) -> Request + Copy {
        let zipfian = Zipfian::new(keys);
        move |n| match self {
            Mix::Get => Request::Get(mix(n) % keys),
            Mix::Insert => Request::Insert,
            Mix::Overwrite => Request::Put(n % keys),
            Mix::Ycsb { get_percent } => {
                let key = scramble(zipfian.rank(mix(n) as f64 / u64::MAX as f64)) % keys;
                if mix(!n) % 100 < get_percent { Request::Get(key) } else { Request::Put(key) }
            }
        }
    }
}
