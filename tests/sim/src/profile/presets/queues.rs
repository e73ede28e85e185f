//! The profiles of job queues.

use super::REGISTERS;
use crate::profile::{Kind, Profile};

/// Clock jumps are rare, since they excuse a dropped reply for the rest of their run.
pub(super) const WITH_UPGRADES: Profile = Profile {
    name: "queues_upgrades",
    nodes_per_dc: (3, 5),
    spares: 2,
    partitions: 4,
    clients: 5,
    keys: 4,
    think_ms: 70,
    faults_ms: 7_000,
    has_scanner: false,
    has_queues: true,
    faults: &[
        (Kind::Upgrade, 1_200),
        (Kind::MajorityOutage, 10_000),
        (Kind::LowMajority, 8_000),
        (Kind::RoundFailure, 1_200),
        (Kind::ChangeMembers, 4_000),
        (Kind::ChangeRegisterReplicas, 7_000),
        (Kind::Crash, 7_000),
        (Kind::Partition, 10_000),
        (Kind::OneWay, 6_000),
        (Kind::ClientCut, 5_000),
        (Kind::Pause, 7_000),
        (Kind::Panic, 3_000),
        (Kind::LossBurst, 10_000),
        (Kind::SlowDisk, 10_000),
        (Kind::ClockJump, 80_000),
        (Kind::LostDirectory, 30_000),
        (Kind::LowDiskSpace, 15_000),
        (Kind::FullDisk, 25_000),
    ],
    ..REGISTERS
};
pub(super) const UNIFORM: Profile =
    Profile { name: "queues", faults: WITH_UPGRADES.faults.split_at(1).1, ..WITH_UPGRADES };
