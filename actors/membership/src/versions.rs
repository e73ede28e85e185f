//! What the cluster speaks: the newest version that every member was heard to speak, dead ones included.
//!
//! Keeps: it only grows, and is durable before it is told, so that no build that can't read new forms ever opens a folder that may
//! hold them. A member that concluded it tells the others, since they may have begun anew after a member died that they then never
//! hear. Deliberately absent: the new forms themselves. Each actor has its own, from the fact on.

use crate::membership::Membership;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{DiskRequest, Fact, Outbox};
use anser_model::ring::Record;
use anser_model::{NodeId, RingVersion};
use anser_proto::gossip::PeerState;
use anser_proto::{Tick, Version};

/// Between two comparisons with a peer.
const COMPARE_INTERVAL_MS: u64 = 1000;
/// Most nodes that are no members of which it is remembered what they speak.
const STRANGERS_MAX: usize = 64;
/// Most peers that are compared with at once.
const FIRST_MAX: usize = 32;
/// After the disk could not take a conclusion, it is asked again so much later.
const CONCLUDE_GAP_MS: u64 = 60_000;
/// From this version on nodes can be asked to compare.
const COMPARES: Version = Version::TWO;

/// What peers speak, and what follows for the cluster.
#[derive(Debug)]
pub(crate) struct Versions {
    /// The newest that this node speaks.
    own: Version,
    /// What each peer spoke last.
    peers: BTreeMap<NodeId, Version>,
    /// What the cluster speaks, durably.
    cluster: Version,
    /// What each says that the cluster does. Who is a member may be known only later.
    told: BTreeMap<NodeId, Version>,
    /// Whether the disk is asked to take a conclusion.
    saving: bool,
    /// When it may be asked again.
    again: Option<Tick>,
    compare: Tick,
    round: Vec<NodeId>,
}

impl Versions {
    /// At a start: what this node speaks, and what its folder is left to.
    pub fn restored(own: Version, cluster: Version) -> Versions {
        Versions {
            own,
            peers: BTreeMap::new(),
            cluster,
            told: BTreeMap::new(),
            saving: false,
            again: None,
            compare: Tick(0),
            round: Vec::new(),
        }
    }

    /// What the cluster speaks.
    pub fn cluster(&self) -> Version {
        self.cluster
    }

    /// The cluster speaks this, as this node had told before it was rebuilt.
    pub fn remember(&mut self, cluster: Version) {
        self.cluster = self.cluster.max(cluster);
    }

    /// What the cluster speaks as far as is known now, if that is more than was concluded.
    fn conclusion(&self, record: &Record, me: NodeId) -> Option<Version> {
        let spoken = |node: NodeId| match self.peers.get(&node) {
            _ if node == me => self.own,
            Some(version) => *version,
            None => Version::ONE,
        };
        let members = || record.roster.iter().map(|entry| entry.member.node);
        let heard = members().map(spoken).min();
        let told = members().filter_map(|node| self.told.get(&node).copied()).max();
        // There is none after the first before all members speak that.
        let implied = if record.step > RingVersion(1) { COMPARES } else { Version::ONE };
        let concluded = heard.max(told).unwrap_or(Version::ONE).max(implied).min(self.own);
        (concluded > self.cluster).then_some(concluded)
    }

    /// Whether a peer can be asked to compare.
    fn compares_with(&self, node: &NodeId) -> bool {
        self.peers.get(node).is_some_and(|version| *version >= COMPARES)
    }

    /// Whether a peer may keep the cluster from what this node speaks.
    pub fn is_old(&self, node: &NodeId) -> bool {
        self.cluster < self.own && self.peers.get(node).is_none_or(|version| *version < self.own)
    }

    fn compares(&self) -> bool {
        self.peers.values().any(|version| *version >= COMPARES)
    }

    /// When something is to be done.
    pub fn next_timer(&self) -> [Option<(Tick, &'static str)>; 2] {
        [
            self.compares().then_some((self.compare, "compare")),
            self.again.map(|again| (again, "conclude what the cluster speaks")),
        ]
    }
}

impl Membership {
    /// A peer said hello.
    pub(crate) fn on_peer_speaks(&mut self, now: Tick, node: NodeId, version: Version, out: &mut Outbox) {
        if !self.admits(&node) {
            // It may be a member soon, and says hello but once.
            let strangers = self.versions.peers.keys().filter(|known| self.ring.counts(known) == Some(false));
            if strangers.count() < STRANGERS_MAX {
                self.versions.peers.insert(node, version);
            }
            return;
        }
        if !self.versions.compares() {
            self.versions.compare = now.plus_ms(COMPARE_INTERVAL_MS);
        }
        self.versions.peers.insert(node, version);
        if self.versions.compares_with(&node) && self.speaks() {
            self.compare(now, node, out);
        }
    }

    /// Compares with all who can, some at most: those who said hello before this node could speak, say.
    pub(crate) fn compare_first(&mut self, now: Tick, out: &mut Outbox) {
        let can = |node: &&NodeId| self.admits(node) && self.versions.compares_with(node);
        let peers = self.versions.peers.keys().filter(can);
        for node in peers.copied().take(FIRST_MAX).collect::<Vec<_>>() {
            self.compare(now, node, out);
        }
    }

    /// The other members that are not known to speak what this node does.
    pub(crate) fn old_members(&self) -> Vec<NodeId> {
        let roster = self.ring.newest().into_iter().flat_map(|record| &record.roster);
        let others = roster.map(|entry| entry.member.node).filter(|node| *node != self.me());
        others.filter(|node| self.versions.is_old(node)).collect()
    }

    /// Another node knows what the cluster speaks.
    pub(crate) fn hear_conclusion(&mut self, speaker: NodeId, version: Version) {
        let versions = &mut self.versions;
        if self.ring.counts(&speaker).unwrap_or_else(|| versions.peers.contains_key(&speaker)) {
            let told = versions.told.entry(speaker).or_insert(version);
            *told = version.max(*told);
        }
    }

    /// Has the disk take what follows from the versions that were heard.
    pub(crate) fn conclude(&mut self, out: &mut Outbox) {
        let me = self.me();
        let versions = &mut self.versions;
        if versions.cluster >= versions.own || versions.saving || versions.again.is_some() || self.disk_failed
        {
            return;
        }
        let Some(record) = self.ring.newest() else { return };
        if let Some(version) = versions.conclusion(record, me) {
            versions.saving = true;
            out.disk(DiskRequest::LeaveTo(version));
        }
    }

    /// The disk took a conclusion, or could not.
    pub(crate) fn on_left_to(&mut self, now: Tick, version: Version, out: &mut Outbox) {
        self.versions.saving = false;
        if version > self.versions.cluster {
            self.versions.cluster = version;
            out.publish(Fact::ClusterSpeaks(version));
        } else {
            self.versions.again = Some(now.plus_ms(CONCLUDE_GAP_MS));
        }
    }

    /// Does what is due.
    pub(crate) fn run_versions(&mut self, now: Tick, out: &mut Outbox) {
        self.versions.again = self.versions.again.filter(|again| now < *again);
        if !self.versions.compares() || now < self.versions.compare {
            return;
        }
        self.versions.compare = now.plus_ms(COMPARE_INTERVAL_MS);
        if let Some(node) = self.next_to_compare() {
            self.compare(now, node, out);
        }
    }

    /// Each peer that can be asked and seems up has its turn.
    fn next_to_compare(&mut self) -> Option<NodeId> {
        if self.versions.round.is_empty() {
            let up = self.peers.iter().filter(|(_, peer)| peer.state != PeerState::Dead);
            let up = up.map(|(node, _)| *node).filter(|node| self.versions.compares_with(node));
            self.versions.round = up.collect();
        }
        self.versions.round.pop()
    }
}
