//! Fault profiles: the cluster size, workload and faults with which a seed runs.

mod kind;
mod mixes;

use crate::Options;
use crate::kernel::SECOND;
pub(crate) use kind::Kind;

/// The timeout of every request in a profile with slowdowns: the default of the SDK and the gateway.
pub(crate) const DEFAULT_TIMEOUT_US: u64 = 2 * SECOND;

/// A cluster size, a workload and a mix of faults.
#[derive(Clone, Debug)]
pub struct Profile {
    /// The name that `--profile` accepts.
    pub name: &'static str,
    /// The number of data centres, and the inclusive range of nodes in each.
    pub(crate) dcs: usize,
    pub(crate) nodes_per_dc: (u64, u64),
    /// Maximum number of data centres that a run has in addition to `dcs`.
    pub(crate) extra_dcs: usize,
    /// Whether the links between data centres have a limited bandwidth, and queues.
    pub(crate) has_links: bool,
    /// Maximum number of spare nodes that may join.
    pub(crate) spares: u64,
    /// The number of partitions: few, so that keys share them, but enough for two partition groups.
    pub(crate) partitions: u16,
    /// Total number of clients.
    pub(crate) clients: usize,
    /// Keys per keyspace, unless it is grouped.
    pub(crate) keys: usize,
    /// Mean think time between a client's operations.
    pub(crate) think_ms: u64,
    /// Probability, per million, that an operation uses a local consistency level instead of the usual mix.
    pub(crate) local_levels: u64,
    /// Interval at which all clients switch to the next hot key; 0 disables this.
    pub(crate) hot_key_ms: u64,
    /// Duration of the fault phase.
    pub(crate) faults_ms: u64,
    /// Probabilities, per million, of losing a datagram and of delaying a message.
    pub(crate) loss: u64,
    pub(crate) late: u64,
    /// Whether tombstone GC runs. A short retry window lets it run early.
    pub(crate) has_gc: bool,
    /// Whether an additional client scans continuously.
    pub(crate) has_scanner: bool,
    /// Whether each node's gateway publishes and subscribes.
    pub(crate) has_channels: bool,
    /// Whether the cluster has linearizable keyspaces, on which all clients but the first work.
    pub(crate) has_registers: bool,
    /// Whether the clients of registers also run transactions.
    pub(crate) has_transactions: bool,
    /// Whether the cluster has keyspaces for typed commands, on which all clients but the first work.
    pub(crate) has_types: bool,
    /// Whether the cluster has grouped keyspaces, which additional clients query and watch. With
    /// `has_registers`, they are the linearizable ones.
    pub(crate) has_groups: bool,
    /// Whether the clients of linearizable keyspaces work on paged collections instead of strings.
    pub(crate) has_collections: bool,
    /// Whether additional clients take and read snapshots of the linearizable keyspaces. The ledgers are then
    /// paged.
    pub(crate) has_snapshots: bool,
    /// Whether the clocks of all nodes and clients are exact. Otherwise each has a small error.
    pub(crate) has_exact_clocks: bool,
    /// Whether faults that destroy data overlap, and the operator does nothing but join new machines.
    pub(crate) is_unattended: bool,
    /// In a profile of slowdowns, the longest sync while all disks are slow. Such a profile has the limits of
    /// a real node, and its clients use the default timeout and consistency levels.
    pub(crate) slow_sync_ms: Option<u64>,
    /// Each kind of fault, with its mean interval in milliseconds.
    pub(crate) faults: &'static [(Kind, u64)],
}

const FAULTS: Profile = Profile {
    name: "faults",
    dcs: 1,
    nodes_per_dc: (3, 5),
    extra_dcs: 0,
    has_links: false,
    spares: 0,
    partitions: 32,
    clients: 5,
    keys: 4,
    think_ms: 25,
    local_levels: 0,
    hot_key_ms: 0,
    faults_ms: 15_000,
    loss: 10_000,
    late: 5_000,
    has_gc: false,
    has_scanner: false,
    has_channels: false,
    has_registers: false,
    has_transactions: false,
    has_types: false,
    has_groups: false,
    has_collections: false,
    has_snapshots: false,
    has_exact_clocks: false,
    is_unattended: false,
    slow_sync_ms: None,
    faults: mixes::ALL,
};
const REGISTERS: Profile = Profile {
    name: "linearizable",
    nodes_per_dc: (3, 6),
    spares: 1,
    partitions: 8,
    clients: 7,
    faults_ms: 8_000,
    has_gc: true,
    has_scanner: true,
    has_registers: true,
    faults: mixes::LINEARIZABLE,
    ..FAULTS
};
const TRANSACTIONS: Profile = Profile {
    name: "transactions",
    keys: 5,
    has_transactions: true,
    faults: mixes::TRANSACTIONS,
    ..REGISTERS
};
const TYPED: Profile = Profile {
    name: "types",
    nodes_per_dc: (3, 6),
    spares: 1,
    partitions: 8,
    clients: 8,
    keys: 3,
    think_ms: 18,
    faults_ms: 8_000,
    has_gc: true,
    has_types: true,
    faults: mixes::TYPES,
    ..FAULTS
};
const GROUPS: Profile = Profile {
    name: "groups",
    spares: 2,
    partitions: 4,
    keys: 1,
    faults_ms: 8_000,
    has_gc: true,
    has_scanner: true,
    has_groups: true,
    faults: mixes::GROUPS,
    ..FAULTS
};
const COLLECTIONS: Profile = Profile {
    name: "collections",
    nodes_per_dc: (3, 4),
    partitions: 4,
    clients: 5,
    keys: 1,
    think_ms: 12,
    faults_ms: 5_000,
    faults: mixes::COLLECTIONS,
    has_scanner: false,
    has_collections: true,
    ..REGISTERS
};
const SNAPSHOTS: Profile = Profile {
    name: "snapshots",
    nodes_per_dc: (3, 5),
    spares: 2,
    partitions: 4,
    clients: 6,
    keys: 4,
    faults_ms: 6_000,
    has_scanner: false,
    has_snapshots: true,
    faults: mixes::SNAPSHOTS,
    ..TRANSACTIONS
};
const CHANNELS: Profile = Profile {
    name: "channels",
    spares: 2,
    partitions: 4,
    clients: 2,
    keys: 1,
    think_ms: 400,
    faults_ms: 12_000,
    has_gc: true,
    has_channels: true,
    faults: mixes::CHANNELS,
    ..FAULTS
};
/// The profiles with cut links are small, so that thousands of their seeds can run.
const CUT_TRANSACTIONS: Profile = Profile {
    name: "transactions_cuts",
    nodes_per_dc: (3, 4),
    spares: 0,
    partitions: 4,
    clients: 6,
    keys: 3,
    faults_ms: 5_000,
    has_scanner: false,
    faults: mixes::CUT_REGISTERS,
    ..TRANSACTIONS
};
const CUT_COLLECTIONS: Profile = Profile {
    name: "collections_cuts",
    spares: 0,
    faults_ms: 4_000,
    faults: mixes::CUT_REGISTERS,
    ..COLLECTIONS
};
const CLOCKS: Profile = Profile {
    name: "clocks",
    partitions: 8,
    keys: 2,
    faults_ms: 8_000,
    has_exact_clocks: true,
    faults: mixes::DELAYS,
    ..FAULTS
};
const SLOW: Profile = Profile {
    name: "slow",
    partitions: 8,
    clients: 7,
    think_ms: 100,
    faults_ms: 23_000,
    loss: 0,
    late: 0,
    slow_sync_ms: Some(250),
    faults: mixes::SLOWDOWNS,
    ..FAULTS
};
const UNATTENDED: Profile = Profile {
    name: "unattended",
    nodes_per_dc: (3, 6),
    spares: 6,
    partitions: 4,
    clients: 3,
    keys: 5,
    think_ms: 80,
    faults_ms: 18_000,
    has_gc: true,
    is_unattended: true,
    faults: mixes::UNATTENDED,
    ..FAULTS
};
const UNATTENDED_DCS: Profile = Profile {
    name: "unattended_dcs",
    dcs: 3,
    nodes_per_dc: (3, 4),
    spares: 3,
    keys: 3,
    faults_ms: 10_000,
    ..UNATTENDED
};

impl Profile {
    /// Sets the duration of the fault phase.
    #[must_use]
    pub fn lasting_ms(self, faults_ms: u64) -> Profile {
        Profile { faults_ms, ..self }
    }

    /// Whether each node's gateway combines calls into batches.
    pub(crate) fn has_calls(&self) -> bool {
        self.has_transactions || self.has_collections
    }

    /// Whether the clients sample the nodes' clocks from the start.
    pub(crate) fn samples_clocks(&self) -> bool {
        self.faults.iter().any(|(kind, _)| *kind == Kind::ClientCongestion)
    }

    /// Whether requests must succeed during the faults.
    pub(crate) fn has_slowdowns(&self) -> bool {
        self.slow_sync_ms.is_some()
    }

    /// Applies the overrides in `options`.
    pub(crate) fn with(&self, options: &Options) -> Profile {
        Profile {
            clients: options.clients.unwrap_or(self.clients).max(1),
            keys: options.keys.unwrap_or(self.keys).max(1),
            faults_ms: options.faults_ms.unwrap_or(self.faults_ms),
            ..self.clone()
        }
    }
}

/// All fault profiles.
pub const PROFILES: [Profile; 51] = [
    Profile { name: "calm", faults_ms: 5_000, loss: 0, late: 1_000, faults: &[], ..FAULTS },
    FAULTS,
    Profile { name: "disks", faults: mixes::DISKS, ..FAULTS },
    Profile { name: "partitions", loss: 20_000, late: 20_000, faults: mixes::PARTITIONS, ..FAULTS },
    Profile { name: "churn", faults: mixes::CHURN, ..FAULTS },
    Profile { name: "two_dcs", dcs: 2, nodes_per_dc: (2, 4), clients: 6, ..FAULTS },
    Profile {
        name: "hot",
        clients: 8,
        keys: 1,
        think_ms: 4,
        faults_ms: 4_000,
        loss: 40_000,
        faults: mixes::HOT,
        ..FAULTS
    },
    // Many concurrent writes, but few per key, so that no request ID history overflows.
    Profile {
        name: "turns",
        dcs: 2,
        nodes_per_dc: (2, 3),
        clients: 8,
        keys: 20,
        think_ms: 4,
        hot_key_ms: 70,
        faults_ms: 4_000,
        loss: 40_000,
        faults: mixes::TURNS,
        ..FAULTS
    },
    Profile {
        name: "losses",
        dcs: 2,
        nodes_per_dc: (2, 3),
        clients: 8,
        keys: 2,
        think_ms: 4,
        faults_ms: 6_000,
        faults: mixes::LOSSES,
        ..FAULTS
    },
    Profile { name: "alone", nodes_per_dc: (1, 1), faults_ms: 8_000, faults: mixes::ALONE, ..FAULTS },
    Profile { name: "old_copies", faults: mixes::STALE_DIRECTORIES, ..FAULTS },
    Profile { name: "deletes", has_gc: true, faults: mixes::DELETES, ..FAULTS },
    Profile { name: "steps", faults: mixes::STEPS, ..FAULTS },
    Profile { name: "ring", nodes_per_dc: (3, 5), spares: 3, has_gc: true, faults: mixes::RING, ..FAULTS },
    Profile {
        name: "replication",
        extra_dcs: 1,
        nodes_per_dc: (3, 4),
        spares: 1,
        keys: 3,
        has_gc: true,
        faults: mixes::REPLICATION,
        ..FAULTS
    },
    // Few partitions, so that each has several keys and pages.
    Profile {
        name: "scans",
        spares: 3,
        partitions: 4,
        keys: 10,
        has_gc: true,
        has_scanner: true,
        faults: mixes::RING,
        ..FAULTS
    },
    Profile { name: "fallbacks", nodes_per_dc: (5, 6), keys: 3, faults: mixes::FALLBACKS, ..FAULTS },
    Profile {
        name: "fallback_deletes",
        nodes_per_dc: (5, 6),
        keys: 3,
        has_gc: true,
        faults: mixes::FALLBACKS,
        ..FAULTS
    },
    Profile {
        name: "slow_link",
        dcs: 2,
        nodes_per_dc: (2, 4),
        think_ms: 100,
        has_gc: true,
        faults: mixes::SLOW_LINK,
        ..FAULTS
    },
    Profile {
        name: "wan",
        dcs: 2,
        extra_dcs: 1,
        has_links: true,
        nodes_per_dc: (2, 4),
        clients: 6,
        keys: 3,
        local_levels: 500_000,
        has_gc: true,
        faults: mixes::WAN,
        ..FAULTS
    },
    REGISTERS,
    // Rounds last long enough to overlap with each other, and with faults.
    Profile { name: "linearizable_dcs", dcs: 2, nodes_per_dc: (2, 3), ..REGISTERS },
    CHANNELS,
    Profile {
        name: "channels_cuts",
        dcs: 3,
        nodes_per_dc: (1, 2),
        spares: 0,
        faults_ms: 8_000,
        faults: mixes::CUT_CHANNELS,
        ..CHANNELS
    },
    TYPED,
    // Each data centre executes its own updates at the local levels.
    Profile { name: "types_dcs", dcs: 2, nodes_per_dc: (2, 4), local_levels: 750_000, ..TYPED },
    GROUPS,
    Profile { name: "groups_linearizable", has_registers: true, faults: mixes::GROUPED_REGISTERS, ..GROUPS },
    TRANSACTIONS,
    // Rounds take a good part of a lease, and the nodes are upgraded meanwhile.
    Profile {
        name: "transactions_dcs",
        dcs: 2,
        nodes_per_dc: (2, 3),
        faults: mixes::LINEARIZABLE,
        ..TRANSACTIONS
    },
    Profile {
        name: "transactions_groups",
        has_registers: true,
        has_transactions: true,
        faults: mixes::GROUPED_REGISTERS,
        ..GROUPS
    },
    CUT_TRANSACTIONS,
    Profile {
        name: "transactions_cuts_dcs",
        dcs: 3,
        nodes_per_dc: (1, 2),
        faults_ms: 8_000,
        ..CUT_TRANSACTIONS
    },
    COLLECTIONS,
    CUT_COLLECTIONS,
    Profile {
        name: "collections_cuts_dcs",
        dcs: 3,
        nodes_per_dc: (1, 2),
        faults_ms: 8_000,
        ..CUT_COLLECTIONS
    },
    Profile {
        name: "collections_grouped",
        think_ms: 30,
        has_groups: true,
        faults: mixes::GROUPED_REGISTERS,
        ..COLLECTIONS
    },
    SNAPSHOTS,
    Profile {
        name: "snapshots_dcs",
        dcs: 2,
        extra_dcs: 1,
        nodes_per_dc: (2, 2),
        faults_ms: 9_000,
        faults: mixes::SNAPSHOTS_WITH_UPGRADES,
        ..SNAPSHOTS
    },
    Profile {
        name: "snapshots_collections",
        think_ms: 30,
        has_groups: true,
        has_snapshots: true,
        faults: mixes::SNAPSHOTS,
        ..COLLECTIONS
    },
    CLOCKS,
    Profile { name: "clocks_wrong", has_exact_clocks: false, faults: mixes::WRONG_CLOCKS, ..CLOCKS },
    SLOW,
    Profile { name: "slow_linearizable", keys: 8, has_registers: true, slow_sync_ms: Some(200), ..SLOW },
    Profile { name: "slow_types", keys: 3, has_types: true, slow_sync_ms: Some(150), ..SLOW },
    UNATTENDED,
    UNATTENDED_DCS,
    Profile { name: "unattended_linearizable", keys: 3, has_registers: true, ..UNATTENDED },
    Profile { name: "unattended_linearizable_dcs", has_registers: true, ..UNATTENDED_DCS },
    Profile {
        name: "unattended_removals",
        nodes_per_dc: (5, 7),
        spares: 3,
        faults: mixes::LONG_CUT,
        ..UNATTENDED
    },
    Profile {
        name: "long",
        nodes_per_dc: (3, 7),
        faults_ms: 180_000,
        keys: 8,
        faults: mixes::LONG,
        ..FAULTS
    },
];

/// Looks up a profile by name.
pub fn profile(name: &str) -> Option<Profile> {
    PROFILES.into_iter().find(|profile| profile.name == name)
}
