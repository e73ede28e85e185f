//! The profiles of change feeds. Their keys are written rarely, since the next write hides a missed change.

use super::{FAULTS, GROUPS, LOG_DAMAGE, TYPED, UNATTENDED};
use crate::profile::{Kind, Profile};

pub(super) const FEED: Profile = Profile {
    name: "feed",
    nodes_per_dc: (3, 4),
    spares: 2,
    partitions: 4,
    clients: 4,
    keys: 6,
    think_ms: 90,
    faults_ms: 10_000,
    has_gc: true,
    has_feeds: true,
    faults: &[
        (Kind::ChangeMembers, 3_000),
        (Kind::ChangeFeed, 4_000),
        (Kind::Crash, 4_000),
        (Kind::PowerLoss, 12_000),
        (Kind::OneWay, 3_000),
        (Kind::Pause, 10_000),
        (Kind::Panic, 3_000),
        (Kind::SlowDisk, 6_000),
        (Kind::CorruptTable, 4_000),
        (Kind::FlippedBits, 8_000),
        (Kind::LostDirectory, 8_000),
        (Kind::StaleDirectory, 20_000),
        (Kind::ChangeReplication, 12_000),
        (Kind::Partition, 7_000),
        (Kind::LossBurst, 8_000),
        (Kind::FullDisk, 30_000),
    ],
    ..FAULTS
};
pub(super) const WITH_DCS: Profile = Profile {
    name: "feed_dcs",
    dcs: 3,
    nodes_per_dc: (2, 3),
    spares: 1,
    keys: 4,
    local_levels: 600_000,
    faults_ms: 8_000,
    faults: &[
        (Kind::ChangeMembers, 3_000),
        (Kind::ChangeFeed, 4_000),
        (Kind::Crash, 4_000),
        (Kind::PowerLoss, 12_000),
        (Kind::OneWay, 3_000),
        (Kind::Pause, 10_000),
        (Kind::Panic, 3_000),
        (Kind::SlowDisk, 6_000),
        (Kind::CorruptTable, 4_000),
        (Kind::FlippedBits, 8_000),
        (Kind::LostDirectory, 8_000),
        (Kind::StaleDirectory, 20_000),
        (Kind::SiteCrash, 12_000),
        (Kind::Partition, 7_000),
    ],
    ..FEED
};
pub(super) const WITH_TRANSACTIONS: Profile = Profile {
    name: "feed_transactions",
    spares: 1,
    keys: 5,
    think_ms: 60,
    faults_ms: 7_000,
    has_registers: true,
    has_transactions: true,
    faults: &[
        (Kind::ChangeMembers, 3_000),
        (Kind::ChangeFeed, 4_000),
        (Kind::Crash, 4_000),
        (Kind::PowerLoss, 12_000),
        (Kind::OneWay, 3_000),
        (Kind::Pause, 10_000),
        (Kind::Panic, 3_000),
        (Kind::SlowDisk, 6_000),
        (Kind::CorruptTable, 4_000),
        (Kind::FlippedBits, 8_000),
        (Kind::LostDirectory, 8_000),
        (Kind::StaleDirectory, 20_000),
        (Kind::RoundFailure, 2_000),
        (Kind::ChangeRegisterReplicas, 8_000),
        (Kind::Partition, 9_000),
        (Kind::ClockJump, 8_000),
    ],
    ..FEED
};
pub(super) const WITH_TRANSACTIONS_AND_DCS: Profile =
    Profile { name: "feed_transactions_dcs", dcs: 3, nodes_per_dc: (1, 2), ..WITH_TRANSACTIONS };
pub(super) const WITH_GROUPS: Profile =
    Profile { name: "feed_groups", think_ms: 90, faults_ms: 6_000, has_feeds: true, ..GROUPS };
/// Typed keys are the only ones in available keyspaces that expire.
pub(super) const WITH_TYPES: Profile = Profile {
    name: "feed_types",
    nodes_per_dc: (3, 4),
    partitions: 4,
    clients: 5,
    think_ms: 60,
    has_feeds: true,
    faults: FEED.faults,
    ..TYPED
};
pub(super) const WITH_ATTRITION: Profile = Profile {
    name: "feed_unattended",
    nodes_per_dc: (3, 4),
    faults_ms: 12_000,
    has_feeds: true,
    ..UNATTENDED
};
pub(super) const WITH_LOG_DAMAGE: Profile =
    Profile { name: "feed_log_damage", think_ms: 60, has_feeds: true, ..LOG_DAMAGE };
