//! The figures that the console shows of the whole cluster: requests, latency, keyspace sizes and resources.
//!
//! Each member sends a [`UsageReport`] to a few collectors, which answer with a [`UsageSummary`]. Both need
//! [`Capability::UsageReports`](crate::Capability::UsageReports).
//!
//! Invariant: they contain only numbers and IDs, and no decision depends on them. Rates are per hour, so that
//! a single request in an interval is a whole number.

use alloc::vec::Vec;
use anser_model::{KeyspaceId, NodeId};
use serde::{Deserialize, Serialize};

/// The operations of [`Activity::latency`], by their metric labels.
pub const OPERATIONS: [&str; 5] = ["put", "get", "delete", "scan", "range"];
/// The upper bounds of the latency buckets. One more bucket has no bound.
pub const LATENCY_BOUNDS_US: [u32; 17] = [
    50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000, 1_000_000,
    2_000_000, 5_000_000, 10_000_000,
];
/// The largest encoding of an [`Activity`], of a member with its ID, and of a keyspace.
const ACTIVITY_BYTES_MAX: usize = 1000;
const MEMBER_BYTES_MAX: usize = 120;
const KEYSPACE_BYTES_MAX: usize = 25;

/// The requests in each latency bucket. The counts are not cumulative.
pub type LatencyBuckets = [u64; LATENCY_BOUNDS_US.len() + 1];

/// The client requests that one or several members have answered, per hour.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// All requests, for each of [`OPERATIONS`].
    pub latency: [LatencyBuckets; OPERATIONS.len()],
    /// Those that were refused, or whose outcome is unknown.
    pub errors: u64,
}

/// One keyspace on one or several members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyspaceUsage {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// Its estimated size in tables.
    pub bytes: u64,
    /// Its client requests per hour.
    pub requests: u64,
}

/// The release, load and resources of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberUsage {
    /// The major, minor and patch number of its release.
    pub release: [u16; 3],
    /// The client requests that it answers per hour.
    pub requests: u64,
    /// The part of them that counts as [`Activity::errors`].
    pub errors: u64,
    /// The CPU time of its process, in thousandths of a core. `None` if the system does not report it.
    pub cpu_millicores: Option<u32>,
    /// The cores that it may use.
    pub cores: u32,
    /// Its resident memory. `None` if the system does not report it.
    pub resident_bytes: Option<u64>,
    /// Its memory target.
    pub memory_target_bytes: u64,
    /// The sum of its keyspaces' sizes.
    pub stored_bytes: u64,
    /// The free space of its data directory's file system.
    pub disk_free_bytes: u64,
    /// The size of that file system; 0 if it could not be measured.
    pub disk_size_bytes: u64,
}

/// One member's latest interval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageReport {
    /// Its requests.
    pub activity: Activity,
    /// Its own figures.
    pub member: MemberUsage,
    /// The keyspaces for which it has data or requests.
    pub keyspaces: Vec<KeyspaceUsage>,
    /// Whether its console is open, and so needs [`UsageSummary::details`].
    pub is_watched: bool,
}

/// The sum of the latest reports that a collector has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageSummary {
    /// The number of reports.
    pub reporting: u32,
    /// The requests of all those members.
    pub activity: Activity,
    /// Sent to only a few members, since its size grows with the cluster.
    pub details: Option<UsageDetails>,
}

/// The rows of the console's tables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageDetails {
    /// The members that have reported.
    pub members: Vec<(NodeId, MemberUsage)>,
    /// The sums over those members.
    pub keyspaces: Vec<KeyspaceUsage>,
}

impl UsageReport {
    /// An upper bound of its encoded size.
    pub(crate) fn encoded_bytes_max(&self) -> usize {
        ACTIVITY_BYTES_MAX + MEMBER_BYTES_MAX + self.keyspaces.len() * KEYSPACE_BYTES_MAX
    }
}

impl UsageSummary {
    /// An upper bound of its encoded size.
    pub(crate) fn encoded_bytes_max(&self) -> usize {
        let rows = |details: &UsageDetails| {
            details.members.len() * MEMBER_BYTES_MAX + details.keyspaces.len() * KEYSPACE_BYTES_MAX
        };
        ACTIVITY_BYTES_MAX + self.details.as_ref().map_or(0, rows)
    }
}
