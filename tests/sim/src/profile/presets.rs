//! The profiles that `--profile` accepts.

mod feeds;
mod group_queues;
mod queues;
mod streams;
mod types;

use super::{Kind, Profile, mixes};
use types::{SETS_WITH_UPGRADES, SKETCHES};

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
    has_lone_sets: false,
    has_sketches: false,
    has_groups: false,
    has_group_consumer: false,
    has_collections: false,
    has_streams: false,
    has_queues: false,
    has_snapshots: false,
    has_feeds: false,
    has_site_choice: false,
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
    faults: mixes::UNATTENDED_SITES,
    ..UNATTENDED
};
/// Enough keys that several replicas can lose different ones.
const LOG_DAMAGE: Profile = Profile {
    name: "log_damage",
    partitions: 4,
    clients: 4,
    keys: 6,
    faults_ms: 7_000,
    has_gc: true,
    faults: mixes::LOG_DAMAGE,
    ..FAULTS
};
/// No fault destroys data, so only the failure of a serving site excuses a missing write.
const SITE_FAILOVER: Profile = Profile {
    name: "site_failover",
    dcs: 2,
    extra_dcs: 1,
    has_links: true,
    nodes_per_dc: (3, 4),
    partitions: 4,
    clients: 6,
    keys: 3,
    think_ms: 80,
    local_levels: 900_000,
    faults_ms: 25_000,
    has_site_choice: true,
    faults: &[
        (Kind::SiteCrash, 9_000),
        (Kind::LinkCut, 12_000),
        (Kind::LinkOverload, 6_000),
        (Kind::RelayFailure, 3_000),
        (Kind::Crash, 5_000),
        (Kind::Pause, 8_000),
        (Kind::Panic, 5_000),
    ],
    ..FAULTS
};

/// All fault profiles.
pub const PROFILES: [Profile; 76] = [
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
        name: "outage_leaves",
        dcs: 3,
        nodes_per_dc: (4, 4),
        partitions: 4,
        keys: 3,
        think_ms: 80,
        local_levels: 750_000,
        faults_ms: 15_000,
        faults: mixes::OUTAGE_LEAVES,
        ..FAULTS
    },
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
    SITE_FAILOVER,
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
    Profile { name: "sets", faults: SETS_WITH_UPGRADES.faults.split_at(1).1, ..SETS_WITH_UPGRADES },
    SETS_WITH_UPGRADES,
    types::SETS_BY_TIMESTAMP,
    // Keys with cells, in two data centres.
    Profile {
        name: "types_timestamps",
        dcs: 2,
        nodes_per_dc: (2, 3),
        local_levels: 500_000,
        faults: types::SETS_BY_TIMESTAMP.faults.split_at(1).1,
        ..TYPED
    },
    SKETCHES,
    GROUPS,
    Profile { name: "groups_linearizable", has_registers: true, faults: mixes::GROUPED_REGISTERS, ..GROUPS },
    group_queues::AVAILABLE,
    group_queues::LINEARIZABLE,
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
    streams::STREAMS,
    streams::WITH_UPGRADES,
    queues::UNIFORM,
    queues::WITH_UPGRADES,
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
    feeds::FEED,
    feeds::WITH_DCS,
    feeds::WITH_TRANSACTIONS,
    feeds::WITH_TRANSACTIONS_AND_DCS,
    Profile { name: "feed_snapshots", think_ms: 60, has_feeds: true, ..SNAPSHOTS },
    feeds::WITH_GROUPS,
    feeds::WITH_TYPES,
    feeds::WITH_ATTRITION,
    feeds::WITH_LOG_DAMAGE,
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
    Profile { name: "unattended_maintenance", faults: mixes::MAINTENANCE, ..UNATTENDED },
    LOG_DAMAGE,
    Profile { name: "log_damage_registers", clients: 5, keys: 5, has_registers: true, ..LOG_DAMAGE },
    Profile {
        name: "long",
        nodes_per_dc: (3, 7),
        faults_ms: 180_000,
        keys: 8,
        faults: mixes::LONG,
        ..FAULTS
    },
];
