//! The profiles of lone `Set`s and of sketches.

use super::TYPED;
use crate::profile::{Kind, Profile};

/// Few nodes, so that most coordinators are replicas. One-way cuts and losses leave those replicas stale.
pub(super) const SETS_WITH_UPGRADES: Profile = Profile {
    name: "sets_upgrades",
    nodes_per_dc: (3, 4),
    loss: 30_000,
    late: 15_000,
    has_lone_sets: true,
    faults: &[
        (Kind::Upgrade, 700),
        (Kind::UpdateFailure, 600),
        (Kind::ClockJump, 1_500),
        (Kind::OneWay, 2_000),
        (Kind::Partition, 8_000),
        (Kind::LossBurst, 5_000),
        (Kind::Crash, 6_000),
        (Kind::PowerLoss, 25_000),
        (Kind::Pause, 5_000),
        (Kind::Panic, 2_000),
        (Kind::SlowDisk, 5_000),
        (Kind::CorruptTable, 5_000),
        (Kind::LostDirectory, 12_000),
        (Kind::DiskFailure, 25_000),
        (Kind::ChangeMembers, 5_000),
        (Kind::ChangeReplication, 4_000),
    ],
    ..TYPED
};
/// Keyspaces switch between both orders, while clocks are wrong. A switch fails until every node is upgraded.
pub(super) const SETS_BY_TIMESTAMP: Profile = Profile {
    name: "sets_timestamps",
    faults: &[
        (Kind::Upgrade, 300),
        (Kind::ChangeSetOrder, 250),
        (Kind::UpdateFailure, 900),
        (Kind::ClockJump, 1_000),
        (Kind::OneWay, 3_000),
        (Kind::Partition, 8_000),
        (Kind::Crash, 5_000),
        (Kind::PowerLoss, 25_000),
        (Kind::Pause, 5_000),
        (Kind::Panic, 2_000),
        (Kind::SlowDisk, 5_000),
        (Kind::LostDirectory, 12_000),
        (Kind::ChangeMembers, 5_000),
    ],
    ..SETS_WITH_UPGRADES
};
/// Two data centres at local levels, so that most updates are concurrent. All nodes run the newest release.
pub(super) const SKETCHES: Profile = Profile {
    name: "sketches",
    dcs: 2,
    nodes_per_dc: (2, 3),
    local_levels: 750_000,
    faults_ms: 4_000,
    has_sketches: true,
    faults: &[
        (Kind::UpdateFailure, 700),
        (Kind::Partition, 2_000),
        (Kind::OneWay, 4_000),
        (Kind::ReplicasDown, 10_000),
        (Kind::Crash, 7_000),
        (Kind::ClockJump, 5_000),
        (Kind::LostDirectory, 15_000),
        (Kind::FullDisk, 15_000),
        (Kind::ChangeMembers, 5_000),
    ],
    ..TYPED
};
