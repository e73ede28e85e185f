//! A snapshot of the node's latest facts, for logs, metrics and the HTTP endpoints.

use super::rebuild_progress::RebuildProgress;
use anser_machine::{ClockOffsets, DirectoryTrust, DiskSpace, GcPause, Peers, ReplicaSummary};
use anser_model::ring::{HeldHealing, HeldRemoval, Record};
use anser_model::{KeyspaceId, NodeId, PartitionId};
use anser_proto::Version;
use anser_proto::damage::DamageReport;
use anser_proto::quorum::cut::CutReport;
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::join::JoinStatus;
use anser_proto::quorum::sync::MemberCondition;
use anser_proto::risk::RiskReport;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a sign of an older member counts. Every seed is dialled again within this time.
const HELD_ENTRY_TTL: Duration = Duration::from_secs(35);

/// The state of the ring, the peers and the local shards.
#[derive(Clone, Default)]
pub(crate) struct Facts {
    /// `None` until the node has joined a cluster.
    pub(crate) record: Option<Arc<Record>>,
    pub(crate) peers: Arc<Peers>,
    /// When each member was first missing from the live peers. This node is among them, since it is no peer.
    pub(crate) dead_since: Arc<BTreeMap<NodeId, Instant>>,
    /// The members that are paused most of the time, which may include this node.
    pub(crate) stuttering: Arc<BTreeSet<NodeId>>,
    /// The long-dead members that a guard keeps from being replaced.
    pub(crate) held_healing: Arc<[HeldHealing]>,
    /// The members that are due for removal, but may have the last copy of a write.
    pub(crate) held_removals: Arc<[HeldRemoval]>,
    /// Whether each shard is serving.
    pub(crate) serving: BTreeMap<u32, bool>,
    /// The state of each shard's replicas.
    pub(crate) copies: BTreeMap<u32, Arc<ReplicaSummary>>,
    /// The progress of each shard's rebuild, while there is one.
    pub(crate) rebuilds: BTreeMap<u32, Option<RebuildProgress>>,
    /// When the current rebuild stalled, if it has.
    pub(crate) waiting_since: Option<Instant>,
    /// Whether the data directory is current, once the other members have confirmed or denied that.
    pub(crate) directory: Option<DirectoryTrust>,
    /// The free disk space. A level too low for writes also blocks rebuilds.
    pub(crate) space: DiskSpace,
    /// The clock skew among the members.
    pub(crate) clocks: Arc<ClockOffsets>,
    /// Why tombstone GC is paused, if it is.
    pub(crate) gc_pause: Option<Arc<GcPause>>,
    /// The members that report problems, including this node.
    pub(crate) conditions: Arc<BTreeMap<NodeId, Arc<MemberCondition>>>,
    /// The members' risk reports, including this node's.
    pub(crate) risks: Arc<BTreeMap<NodeId, Arc<RiskReport>>>,
    /// The members that are not dead, but to which this node cannot connect.
    pub(crate) unreachable: Arc<BTreeSet<NodeId>>,
    /// The members that report a partial cut, including this node.
    pub(crate) cuts: Arc<BTreeMap<NodeId, Arc<CutReport>>>,
    /// The members that report open holes or quarantined directories, including this node.
    pub(crate) damage: Arc<BTreeMap<NodeId, Arc<DamageReport>>>,
    /// The cluster protocol version, and the version of each peer.
    pub(crate) cluster_version: Option<Version>,
    pub(crate) peer_versions: BTreeMap<NodeId, Version>,
    /// Certificate names of the nodes that have connected, for those missing from the ring record.
    pub(crate) certificate_names: BTreeMap<NodeId, String>,
    /// A peer that belongs to a cluster, seen while this node has no ring record.
    pub(crate) clustered_peer: Option<String>,
    /// The problems of this node's certificate files, each with its remedy.
    pub(crate) certificate_warnings: Arc<[String]>,
    /// The cluster's answer to this node's requests to join, while it has no ring record.
    pub(crate) join_status: Option<JoinStatus>,
    /// The last sign that the cluster may have a member of a retired release.
    pub(crate) entry_held_at: Option<Instant>,
}

impl Facts {
    /// Whether this node has no ring record because a member may run a retired release.
    pub(crate) fn is_entry_held(&self) -> bool {
        self.record.is_none() && self.entry_held_at.is_some_and(|at| at.elapsed() < HELD_ENTRY_TTL)
    }

    /// Whether a peer is a member that gossip does not report as dead.
    pub(crate) fn is_live_member(&self, node: &NodeId) -> bool {
        self.record.as_ref().is_some_and(|record| record.entry(node).is_some())
            && self.peers.get(node).is_some_and(|peer| peer.state != PeerState::Dead)
    }

    /// Brings `dead_since` up to date with the record and the peers.
    pub(crate) fn track_dead_members(&mut self, now: Instant) {
        let members = self.record.iter().flat_map(|record| &record.roster).map(|entry| entry.member.node);
        let dead =
            members.filter(|node| self.peers.get(node).is_none_or(|peer| peer.state == PeerState::Dead));
        let since = dead.map(|node| (node, self.dead_since.get(&node).copied().unwrap_or(now)));
        self.dead_since = Arc::new(since.collect());
    }

    /// Whether a peer is a live member that no partial cut separates from this node.
    pub(crate) fn is_reachable(&self, node: &NodeId) -> bool {
        self.is_live_member(node) && !self.unreachable.contains(node)
    }

    /// The names of the members for which tombstone GC is waiting.
    pub(crate) fn gc_waits_for(&self) -> Vec<String> {
        self.gc_pause.iter().flat_map(|pause| &pause.members).map(|node| self.name_of(node)).collect()
    }

    /// Replica counts over all shards: serving, being rebuilt, and being rebuilt without any source.
    pub(crate) fn copies(&self) -> (usize, usize, usize) {
        self.copies.values().fold((0, 0, 0), |(serving, joining, alone), copies| {
            let count = |count: u32| usize::try_from(count).unwrap_or(usize::MAX);
            (serving + count(copies.serving), joining + copies.joining.len(), alone + count(copies.alone))
        })
    }

    /// The numbers of partitions and keyspaces whose only replica was lost.
    pub(crate) fn gone(&self) -> (usize, usize) {
        let trees = || self.copies.values().flat_map(|copies| &copies.gone);
        let partitions: BTreeSet<PartitionId> = trees().map(|tree| tree.partition).collect();
        let keyspaces: BTreeSet<KeyspaceId> = trees().map(|tree| tree.keyspace).collect();
        (partitions.len(), keyspaces.len())
    }

    /// A peer's name for display, or its short ID if the name is unknown.
    pub(crate) fn name_of(&self, node: &NodeId) -> String {
        let entry = self.record.as_ref().and_then(|record| record.entry(node));
        let stranger = || self.certificate_names.get(node).cloned().unwrap_or_else(|| node.short());
        entry.map_or_else(stranger, |entry| entry.name.as_str().to_owned())
    }
}
