//! Fault profiles: the cluster size, workload and faults with which a seed runs.

use crate::Options;
use crate::faults::Kind;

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
    /// Keys per keyspace.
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
    /// Whether the cluster has linearizable keyspaces, on which all clients but the first work.
    pub(crate) has_registers: bool,
    /// Each kind of fault, with its mean interval in milliseconds.
    pub(crate) faults: &'static [(Kind, u64)],
}

const ALL: &[(Kind, u64)] = &[
    (Kind::Crash, 4_000),
    (Kind::LongCrash, 150_000),
    (Kind::PowerLoss, 20_000),
    (Kind::Partition, 6_000),
    (Kind::OneWay, 6_000),
    (Kind::ClientCut, 4_000),
    (Kind::Grey, 8_000),
    (Kind::Pause, 6_000),
    (Kind::Panic, 1_500),
    (Kind::Poison, 2_500),
    (Kind::Misrouted, 1_000),
    (Kind::SlowDisk, 6_000),
    (Kind::DiskFailure, 15_000),
    (Kind::UnreadableBlocks, 6_000),
    (Kind::CorruptTable, 4_000),
    (Kind::ClockJump, 6_000),
    (Kind::LossBurst, 6_000),
    (Kind::LostDirectory, 60_000),
    (Kind::FlippedBits, 60_000),
    (Kind::FullDisk, 12_000),
    (Kind::Swizzle, 15_000),
];
const DISKS: &[(Kind, u64)] = &[
    (Kind::Crash, 1_500),
    (Kind::PowerLoss, 5_000),
    (Kind::SlowDisk, 2_000),
    (Kind::DiskFailure, 4_000),
    (Kind::UnreadableBlocks, 2_500),
    (Kind::CorruptTable, 1_000),
    (Kind::Panic, 3_000),
    (Kind::FullDisk, 4_000),
    (Kind::LostDirectory, 20_000),
    (Kind::FlippedBits, 10_000),
    (Kind::Misrouted, 200),
    (Kind::LowDiskSpace, 2_500),
];
const PARTITIONS: &[(Kind, u64)] = &[
    (Kind::Partition, 2_000),
    (Kind::OneWay, 2_000),
    (Kind::ClientCut, 2_000),
    (Kind::LossBurst, 3_000),
    (Kind::Crash, 8_000),
    (Kind::LongPartition, 60_000),
    (Kind::Poison, 3_000),
    (Kind::Misrouted, 1_000),
];
const CHURN: &[(Kind, u64)] = &[
    (Kind::Crash, 1_000),
    (Kind::PowerLoss, 10_000),
    (Kind::Pause, 2_500),
    (Kind::Panic, 400),
    (Kind::Poison, 2_000),
    (Kind::Grey, 4_000),
    (Kind::ClockJump, 4_000),
    (Kind::Swizzle, 5_000),
    (Kind::Upgrade, 2_000),
];
const LONG: &[(Kind, u64)] = &[
    (Kind::Crash, 4_000),
    (Kind::LongCrash, 120_000),
    (Kind::PowerLoss, 40_000),
    (Kind::Partition, 8_000),
    (Kind::LongPartition, 60_000),
    (Kind::OneWay, 6_000),
    (Kind::ClientCut, 4_000),
    (Kind::Grey, 8_000),
    (Kind::Pause, 6_000),
    (Kind::Panic, 2_500),
    (Kind::Poison, 10_000),
    (Kind::Misrouted, 10_000),
    (Kind::SlowDisk, 6_000),
    (Kind::DiskFailure, 30_000),
    (Kind::UnreadableBlocks, 8_000),
    (Kind::CorruptTable, 5_000),
    (Kind::ClockJump, 6_000),
    (Kind::LossBurst, 6_000),
    (Kind::LostDirectory, 200_000),
    (Kind::FlippedBits, 200_000),
    (Kind::FullDisk, 30_000),
    (Kind::Swizzle, 20_000),
    (Kind::LowDiskSpace, 15_000),
];
/// One key per keyspace, written fast enough to overflow its request ID history, with lost replies.
const HOT: &[(Kind, u64)] = &[
    (Kind::ClientCut, 300),
    (Kind::Crash, 3_000),
    (Kind::Panic, 1_500),
    (Kind::Poison, 1_000),
    (Kind::OneWay, 2_000),
    (Kind::ClockJump, 3_000),
];
/// One hot key after another, with replicas lost during the writes.
const TURNS: &[(Kind, u64)] = &[
    (Kind::ClientCut, 300),
    (Kind::Crash, 3_000),
    (Kind::Panic, 1_500),
    (Kind::Poison, 700),
    (Kind::Partition, 1_000),
    (Kind::OneWay, 2_000),
    (Kind::LossBurst, 2_000),
    (Kind::SlowDisk, 1_500),
    (Kind::UnreadableBlocks, 400),
    (Kind::CorruptTable, 200),
];
/// Replicas lost during writes that count on them.
const LOSSES: &[(Kind, u64)] = &[(Kind::LossAtWrite, 150), (Kind::LossBurst, 4_000), (Kind::Panic, 4_000)];
/// A single node, so no data has a second replica.
const ALONE: &[(Kind, u64)] = &[
    (Kind::Crash, 1_500),
    (Kind::Panic, 2_000),
    (Kind::SlowDisk, 2_000),
    (Kind::DiskFailure, 4_000),
    (Kind::UnreadableBlocks, 2_000),
    (Kind::CorruptTable, 5_000),
    (Kind::FullDisk, 4_000),
    (Kind::ClientCut, 2_000),
    (Kind::LowDiskSpace, 3_000),
];
/// Faults during tombstone GC.
const DELETES: &[(Kind, u64)] = &[
    (Kind::Crash, 3_000),
    (Kind::PowerLoss, 12_000),
    (Kind::Partition, 5_000),
    (Kind::OneWay, 5_000),
    (Kind::ClientCut, 3_000),
    (Kind::Pause, 4_000),
    (Kind::Panic, 2_000),
    (Kind::LossBurst, 3_000),
    (Kind::Grey, 5_000),
    (Kind::SlowDisk, 5_000),
    (Kind::CorruptTable, 5_000),
    (Kind::LostDirectory, 12_000),
];
/// Fallback nodes substitute for most or all replicas of a key.
const FALLBACKS: &[(Kind, u64)] = &[
    (Kind::ReplicasDown, 4_000),
    (Kind::Crash, 5_000),
    (Kind::PowerLoss, 20_000),
    (Kind::Partition, 6_000),
    (Kind::OneWay, 6_000),
    (Kind::ClientCut, 5_000),
    (Kind::Pause, 5_000),
    (Kind::Panic, 2_500),
    (Kind::LossBurst, 6_000),
    (Kind::SlowDisk, 6_000),
    (Kind::CorruptTable, 8_000),
    (Kind::LostDirectory, 20_000),
];
/// Continuous keyspace and access changes.
const STEPS: &[(Kind, u64)] = &[
    (Kind::ChangeRing, 400),
    (Kind::Crash, 2_000),
    (Kind::PowerLoss, 10_000),
    (Kind::Partition, 3_000),
    (Kind::OneWay, 4_000),
    (Kind::Pause, 4_000),
    (Kind::Panic, 1_000),
    (Kind::LossBurst, 4_000),
    (Kind::SlowDisk, 4_000),
    (Kind::UnreadableBlocks, 4_000),
    (Kind::CorruptTable, 1_000),
    (Kind::LostDirectory, 12_000),
    (Kind::Upgrade, 2_000),
    (Kind::ChangeAccess, 600),
];
/// Continuous membership changes and rebalancing.
const RING: &[(Kind, u64)] = &[
    (Kind::ChangeMembers, 1_500),
    (Kind::ChangeRing, 3_000),
    (Kind::Crash, 2_500),
    (Kind::LongCrash, 60_000),
    (Kind::PowerLoss, 15_000),
    (Kind::Partition, 5_000),
    (Kind::OneWay, 5_000),
    (Kind::ClientCut, 5_000),
    (Kind::Pause, 5_000),
    (Kind::Panic, 1_500),
    (Kind::LossBurst, 5_000),
    (Kind::SlowDisk, 5_000),
    (Kind::CorruptTable, 4_000),
    (Kind::LostDirectory, 15_000),
    (Kind::UnreadableBlocks, 6_000),
    (Kind::FlippedBits, 30_000),
    (Kind::FullDisk, 12_000),
    (Kind::LowDiskSpace, 8_000),
    (Kind::StaleDirectory, 30_000),
    (Kind::Upgrade, 1_000),
    (Kind::ChangeAccess, 2_000),
];
/// Continuous changes of replication factors, during membership changes and the other faults.
const REPLICATION: &[(Kind, u64)] = &[
    (Kind::ChangeReplication, 900),
    (Kind::ChangeMembers, 4_000),
    (Kind::ChangeRing, 2_000),
    (Kind::Crash, 3_000),
    (Kind::PowerLoss, 20_000),
    (Kind::Partition, 7_000),
    (Kind::OneWay, 6_000),
    (Kind::ClientCut, 5_000),
    (Kind::Pause, 6_000),
    (Kind::Panic, 2_000),
    (Kind::LossBurst, 6_000),
    (Kind::SlowDisk, 5_000),
    (Kind::CorruptTable, 4_000),
    (Kind::LostDirectory, 12_000),
    (Kind::UnreadableBlocks, 8_000),
    (Kind::FlippedBits, 40_000),
    (Kind::FullDisk, 15_000),
    (Kind::StaleDirectory, 30_000),
    (Kind::Upgrade, 300),
];
/// Repairs, rebuilds and tombstone GC over a slow link.
const SLOW_LINK: &[(Kind, u64)] = &[
    (Kind::SlowLink, 2_000),
    (Kind::Crash, 4_000),
    (Kind::Partition, 6_000),
    (Kind::Panic, 3_000),
    (Kind::CorruptTable, 5_000),
    (Kind::LostDirectory, 12_000),
];
/// Faults of data centres and their links.
const WAN: &[(Kind, u64)] = &[
    (Kind::LinkCut, 7_000),
    (Kind::LinkOverload, 4_000),
    (Kind::SiteCrash, 15_000),
    (Kind::RelayFailure, 2_000),
    (Kind::ChangeReplication, 3_000),
    (Kind::Crash, 6_000),
    (Kind::OneWay, 6_000),
    (Kind::Pause, 8_000),
    (Kind::Panic, 2_500),
    (Kind::SlowDisk, 6_000),
    (Kind::CorruptTable, 6_000),
    (Kind::LostDirectory, 30_000),
    (Kind::ChangeRing, 3_000),
    (Kind::Upgrade, 500),
];
/// Faults of linearizable keyspaces.
const LINEARIZABLE: &[(Kind, u64)] = &[
    (Kind::RoundFailure, 500),
    (Kind::ChangeMembers, 5_000),
    (Kind::ChangeRegisterReplicas, 4_000),
    (Kind::Crash, 6_000),
    (Kind::PowerLoss, 25_000),
    (Kind::Partition, 7_000),
    (Kind::OneWay, 2_500),
    (Kind::ClientCut, 3_000),
    (Kind::Pause, 7_000),
    (Kind::Grey, 8_000),
    (Kind::Panic, 1_500),
    (Kind::LossBurst, 5_000),
    (Kind::SlowDisk, 5_000),
    (Kind::ClockJump, 3_000),
    (Kind::CorruptTable, 6_000),
    (Kind::LostDirectory, 15_000),
    (Kind::FullDisk, 25_000),
];
const STALE_DIRECTORIES: &[(Kind, u64)] =
    &[(Kind::Crash, 2_000), (Kind::PowerLoss, 10_000), (Kind::StaleDirectory, 4_000)];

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
    has_registers: false,
    faults: ALL,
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
    faults: LINEARIZABLE,
    ..FAULTS
};

impl Profile {
    /// Sets the duration of the fault phase.
    #[must_use]
    pub fn lasting_ms(self, faults_ms: u64) -> Profile {
        Profile { faults_ms, ..self }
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
pub const PROFILES: [Profile; 23] = [
    Profile { name: "calm", faults_ms: 5_000, loss: 0, late: 1_000, faults: &[], ..FAULTS },
    FAULTS,
    Profile { name: "disks", faults: DISKS, ..FAULTS },
    Profile { name: "partitions", loss: 20_000, late: 20_000, faults: PARTITIONS, ..FAULTS },
    Profile { name: "churn", faults: CHURN, ..FAULTS },
    Profile { name: "two_dcs", dcs: 2, nodes_per_dc: (2, 4), clients: 6, ..FAULTS },
    Profile {
        name: "hot",
        clients: 8,
        keys: 1,
        think_ms: 4,
        faults_ms: 4_000,
        loss: 40_000,
        faults: HOT,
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
        faults: TURNS,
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
        faults: LOSSES,
        ..FAULTS
    },
    Profile { name: "alone", nodes_per_dc: (1, 1), faults_ms: 8_000, faults: ALONE, ..FAULTS },
    Profile { name: "old_copies", faults: STALE_DIRECTORIES, ..FAULTS },
    Profile { name: "deletes", has_gc: true, faults: DELETES, ..FAULTS },
    Profile { name: "steps", faults: STEPS, ..FAULTS },
    Profile { name: "ring", nodes_per_dc: (3, 5), spares: 3, has_gc: true, faults: RING, ..FAULTS },
    Profile {
        name: "replication",
        extra_dcs: 1,
        nodes_per_dc: (3, 4),
        spares: 1,
        keys: 3,
        has_gc: true,
        faults: REPLICATION,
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
        faults: RING,
        ..FAULTS
    },
    Profile { name: "fallbacks", nodes_per_dc: (5, 6), keys: 3, faults: FALLBACKS, ..FAULTS },
    Profile {
        name: "fallback_deletes",
        nodes_per_dc: (5, 6),
        keys: 3,
        has_gc: true,
        faults: FALLBACKS,
        ..FAULTS
    },
    Profile {
        name: "slow_link",
        dcs: 2,
        nodes_per_dc: (2, 4),
        think_ms: 100,
        has_gc: true,
        faults: SLOW_LINK,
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
        faults: WAN,
        ..FAULTS
    },
    REGISTERS,
    // Rounds last long enough to overlap with each other, and with faults.
    Profile { name: "linearizable_dcs", dcs: 2, nodes_per_dc: (2, 3), ..REGISTERS },
    Profile { name: "long", nodes_per_dc: (3, 7), faults_ms: 180_000, keys: 8, faults: LONG, ..FAULTS },
];

/// Looks up a profile by name.
pub fn profile(name: &str) -> Option<Profile> {
    PROFILES.into_iter().find(|profile| profile.name == name)
}
