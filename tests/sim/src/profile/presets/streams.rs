//! The profiles of streams.

use super::COLLECTIONS;
use crate::profile::{Kind, Profile};

/// Upgrades are quick, since the streams begin only after the last one.
pub(super) const WITH_UPGRADES: Profile = Profile {
    name: "streams_upgrades",
    think_ms: 35,
    has_streams: true,
    faults: &[
        (Kind::Upgrade, 200),
        (Kind::PartialCut, 2_000),
        (Kind::RoundFailure, 1_500),
        (Kind::ClockJump, 2_000),
        (Kind::ChangeMembers, 3_000),
        (Kind::ChangeRegisterReplicas, 6_000),
        (Kind::Crash, 5_000),
        (Kind::PowerLoss, 30_000),
        (Kind::Partition, 10_000),
        (Kind::OneWay, 8_000),
        (Kind::ClientCut, 6_000),
        (Kind::Pause, 8_000),
        (Kind::Panic, 2_500),
        (Kind::SlowDisk, 8_000),
        (Kind::LostDirectory, 15_000),
        (Kind::LowDiskSpace, 25_000),
    ],
    ..COLLECTIONS
};
pub(super) const STREAMS: Profile =
    Profile { name: "streams", faults: WITH_UPGRADES.faults.split_at(1).1, ..WITH_UPGRADES };
