//! The settings of the membership actor: the node's identity, and the timing of probes.

use alloc::string::String;
use alloc::vec::Vec;
use anser_model::ring::{DcName, NodeName, Weight, ZoneName};
use anser_model::{ClusterId, Member};
use anser_proto::Version;
use core::net::SocketAddr;

/// The default delay from the replacement of a member to its removal. It is long, since the removal loses the
/// writes that only this member holds.
const REMOVE_AFTER_MS_DEFAULT: u64 = 72 * 3_600_000;

/// The settings of a [`Membership`](crate::Membership).
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// The node's ID and data directory ID.
    pub member: Member,
    /// The number of shards in the data directory.
    pub shards: u32,
    /// The node's name.
    pub name: NodeName,
    /// The node's data centre.
    pub dc: DcName,
    /// The node's zone within its data centre.
    pub zone: ZoneName,
    /// The node's relative share of the data.
    pub weight: Weight,
    /// The address that the node advertises to peers.
    pub address: SocketAddr,
    /// The cluster name in the node's certificate. The node joins no other cluster.
    pub cluster_name: String,
    /// The timing of probes and gossip.
    pub probing: Probing,
    /// A member that has been dead this long is replaced until it returns; `None` disables replacement.
    pub replace_after_ms: Option<u64>,
    /// When a replaced member that is still dead is removed.
    pub remove_after: RemoveAfter,
    /// The number of restarts of this actor.
    pub generation: u32,
    /// Seeds all random choices, such as the order of probes.
    pub random_seed: u64,
    /// The newest protocol version that this node supports.
    pub protocol: Version,
    /// The cluster protocol version that is recorded in the data directory.
    pub cluster_version: Version,
    /// The paths of the quarantined directories beside the data directory. They may have the only copy of an
    /// earlier cluster's data, so the node starts a new cluster only if an operator insists.
    pub quarantined: Vec<String>,
}

/// The delay from the replacement of a dead member to its permanent removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoveAfter {
    /// 72 hours, or off in a cluster that was initialized before automatic removal existed.
    ClusterDefault,
    /// Only an operator removes members.
    Off,
    /// This many milliseconds.
    Ms(u64),
}

impl RemoveAfter {
    /// The delay in this cluster; `None` if removal is off.
    pub fn resolve_ms(self, cluster: ClusterId) -> Option<u64> {
        match self {
            RemoveAfter::ClusterDefault => {
                cluster.has_removal_by_default().then_some(REMOVE_AFTER_MS_DEFAULT)
            }
            RemoveAfter::Off => None,
            RemoveAfter::Ms(after_ms) => Some(after_ms),
        }
    }
}

/// The timing of probes and gossip. With the defaults, a stopped node in a cluster of three is suspected by
/// all within 1.6 s, and declared dead within 3 s.
#[derive(Clone, Copy, Debug)]
pub struct Probing {
    /// The interval between probes of peers that are not dead; never 0.
    pub probe_interval_ms: u64,
    /// The timeout of a direct probe, after which other peers are asked to probe.
    pub direct_timeout_ms: u64,
    /// The time for all rounds of indirect probes, after which the peer is suspected.
    pub indirect_timeout_ms: u64,
    /// The time in which a suspect must refute the suspicion.
    pub suspicion_ms: u64,
    /// The interval between rounds of gossip, while there are rumours to spread; never 0.
    pub gossip_interval_ms: u64,
    /// The interval between probes of dead peers, which never stop; never 0.
    pub dead_probe_interval_ms: u64,
    /// The interval between full state exchanges with a random peer, in a cluster of up to 128 members;
    /// never 0.
    pub push_pull_interval_ms: u64,
    /// How long a node must have been reachable before it joins without an operator; at least 10.
    pub join_probation_ms: u64,
}

impl Probing {
    /// The interval at which a node repeats its request to join.
    pub(crate) fn join_interval_ms(&self) -> u64 {
        self.join_probation_ms / 10
    }

    /// After this long without a message, a node that asks to join and the member that it asks have lost
    /// contact.
    pub(crate) fn join_silence_ms(&self) -> u64 {
        self.join_probation_ms / 2
    }
}

impl Default for Probing {
    fn default() -> Probing {
        Probing {
            probe_interval_ms: 400,
            direct_timeout_ms: 300,
            indirect_timeout_ms: 300,
            suspicion_ms: 1200,
            gossip_interval_ms: 150,
            dead_probe_interval_ms: 2000,
            push_pull_interval_ms: 10_000,
            join_probation_ms: 10_000,
        }
    }
}
