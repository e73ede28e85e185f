//! The profiles in which groups serve as queues.

use super::GROUPS;
use crate::profile::{Kind, Profile};

/// The hot key moves through each group like the tail of a queue. Upgrades are quick, since replicas skip
/// dead keys only after the last one.
pub(super) const AVAILABLE: Profile = Profile {
    name: "groups_queues",
    hot_key_ms: 80,
    has_group_consumer: true,
    faults: &[
        (Kind::Upgrade, 600),
        (Kind::ChangeMembers, 5_000),
        (Kind::Crash, 2_000),
        (Kind::PowerLoss, 15_000),
        (Kind::Partition, 4_000),
        (Kind::OneWay, 2_500),
        (Kind::Pause, 6_000),
        (Kind::Panic, 2_000),
        (Kind::LossBurst, 4_000),
        (Kind::SlowDisk, 4_000),
        (Kind::CorruptTable, 8_000),
        (Kind::LostDirectory, 15_000),
    ],
    ..GROUPS
};
/// Few faults, since replicas skip only the keys that tombstone GC has erased.
pub(super) const LINEARIZABLE: Profile = Profile {
    name: "groups_queues_linearizable",
    think_ms: 150,
    has_registers: true,
    faults: &[
        (Kind::Upgrade, 600),
        (Kind::RoundFailure, 3_000),
        (Kind::Crash, 6_000),
        (Kind::OneWay, 5_000),
        (Kind::Panic, 3_000),
        (Kind::SlowDisk, 5_000),
    ],
    ..AVAILABLE
};
