//! Negotiates the cluster protocol version: the newest one that every member supports, dead members included.
//!
//! Members poll each other for their result, because a node that restarts after another has died would never
//! learn the dead member's version. The same poll samples the peer's clock (`clock_skew`).
//!
//! Invariants: the version never decreases. It is durable before it is published, so an older build never
//! opens a data directory that may contain newer formats. A node takes its first record from a peer only
//! together with the cluster version that the peer reports. It thus has its cluster's rules, and never
//! enters a cluster below [`Version::OLDEST`].
//!
//! A version that a member reports is published separately and at once, for the node's requests. A node
//! whose disk is full would otherwise coordinate pops without kept replies.
//!
//! Deliberately absent: the new formats themselves. Each actor enables its own on `Fact::ClusterProtocol`.

use crate::context::{Context, Timer, earliest};
use crate::swim::{PeerTable, is_up};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{DiskRequest, Fact};
use anser_model::NodeId;
use anser_model::ring::Record;
use anser_proto::{Tick, Version};

/// The interval between polls, which visit the peers in turn.
const POLL_INTERVAL_MS: u64 = 1000;
/// The most peers that are polled together.
const POLL_BURST: usize = 32;
/// The most non-members whose version is remembered.
const NON_MEMBERS_MAX: usize = 64;
/// The delay before a failed save of the version is retried.
const SAVE_RETRY_MS: u64 = 5_000;
/// The longest time after `anser init` for which ring changes wait for the cluster version.
const NEGOTIATION_MS_MAX: u64 = 3000;

#[derive(Debug)]
pub(crate) struct ProtocolVersions {
    /// The durable cluster version.
    cluster: Version,
    /// The version of each peer's last handshake.
    peers: BTreeMap<NodeId, Version>,
    /// The cluster version that each peer has reported. Whether the peer is a member may be known only later.
    reported: BTreeMap<NodeId, Version>,
    /// The highest of those versions that has been published ahead of its save.
    published_report: Version,
    /// Whether a peer that offers a first record has reported a supported cluster version.
    may_enter: bool,
    is_saving: bool,
    retry_save_at: Option<Tick>,
    /// The end of the wait for a new cluster's version.
    negotiation_ends: Tick,
    poll_at: Tick,
    /// The peers that remain in the current round of polls.
    round: Vec<NodeId>,
}

impl ProtocolVersions {
    /// Starts from the cluster version in the data directory. That of an empty directory may be lower than
    /// any cluster's.
    pub fn new(stored: Version) -> ProtocolVersions {
        ProtocolVersions {
            cluster: stored.max(Version::OLDEST),
            peers: BTreeMap::new(),
            reported: BTreeMap::new(),
            published_report: Version::OLDEST,
            may_enter: false,
            is_saving: false,
            retry_save_at: None,
            negotiation_ends: Tick(0),
            poll_at: Tick(0),
            round: Vec::new(),
        }
    }

    pub fn cluster(&self) -> Version {
        self.cluster
    }

    pub fn on_initialized(&mut self, now: Tick) {
        self.negotiation_ends = now.plus_ms(NEGOTIATION_MS_MAX);
    }

    /// Whether the cluster is new, and will probably reach this node's version in a moment.
    pub fn is_negotiating(&self, cx: &Context) -> bool {
        let own = cx.local.config.protocol;
        cx.now < self.negotiation_ends && self.cluster < own && self.peers.values().all(|peer| *peer >= own)
    }

    /// The cluster version to report to peers. A node without a record knows nothing about the members, so
    /// its report must not raise the version of any peer.
    pub fn report(&self, cx: &Context) -> Version {
        if cx.record().is_some() { self.cluster } else { Version::ONE }
    }

    /// Prepares to take the first record from a peer. Returns false while the peer's cluster version is
    /// unknown, or so low that some members could not read what this node writes.
    ///
    /// The record is saved only once that version is durable. A full disk may refuse the version and take the
    /// record, and the node would then serve under older rules, such as without kept replies.
    pub fn enter_through(&mut self, cx: &mut Context, peer: &NodeId) -> bool {
        if !self.peers.contains_key(peer) {
            // A large record can overtake the handshake. A version above the floor has come from a report.
            return self.may_enter || self.cluster > Version::OLDEST;
        }
        let Some(reported) = self.reported.get(peer).copied() else { return false };
        self.save(cx, reported);
        // The version never decreases, so a peer that reports a lower one afterwards only lags.
        self.may_enter |= reported >= Version::OLDEST;
        self.may_enter
    }

    /// The members of a genesis record that may run a release before 0.5.0.
    pub fn unseen_members(&self, cx: &Context, genesis: &Record) -> Vec<NodeId> {
        // `anser init` marks the cluster's ID only if it has found every member at protocol 5 or later.
        if genesis.cluster.has_removal_by_default() || cx.record().is_some() {
            return Vec::new();
        }
        // The network refuses older nodes, so a handshake is the proof.
        let members = genesis.roster.iter().map(|entry| entry.member.node);
        members.filter(|node| *node != cx.me() && !self.peers.contains_key(node)).collect()
    }

    /// The peers that have completed a handshake.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.peers.keys().copied()
    }

    /// Restores a version that an earlier generation of this actor has published.
    pub fn restore(&mut self, cluster: Version) {
        self.cluster = self.cluster.max(cluster);
    }

    /// The members that may keep the cluster below `needed`, or below this node's version if that is older.
    pub fn outdated_members(&self, cx: &Context, needed: Version) -> Vec<NodeId> {
        let needed = needed.min(cx.local.config.protocol);
        if self.cluster >= needed {
            return Vec::new();
        }
        let Some(record) = cx.record() else { return Vec::new() };
        let others = record.roster.iter().map(|entry| entry.member.node).filter(|node| *node != cx.me());
        others.filter(|node| self.peers.get(node).is_none_or(|version| *version < needed)).collect()
    }

    /// Records the version of a peer's handshake. Returns true if the peer can be polled.
    pub fn on_handshake(&mut self, cx: &Context, table: &PeerTable, node: NodeId, version: Version) -> bool {
        if !table.admits(cx, &node) {
            // The node may join soon, and will not repeat its handshake.
            if self.peers.keys().filter(|known| cx.lists(known) == Some(false)).count() < NON_MEMBERS_MAX {
                self.peers.insert(node, version);
            }
            return false;
        }
        if self.next_poll().is_none() {
            self.poll_at = cx.now.plus_ms(POLL_INTERVAL_MS);
        }
        self.peers.insert(node, version);
        true
    }

    /// Records a peer's report of the cluster version. A wiped node of 0.6.0 briefly reports protocol 5.
    pub fn on_report(&mut self, cx: &Context, node: NodeId, cluster: Version) {
        if cx.lists(&node).unwrap_or_else(|| self.peers.contains_key(&node)) {
            let reported = self.reported.entry(node).or_insert(cluster);
            *reported = cluster.max(*reported);
        }
    }

    /// The peers to poll together, such as those that connected before this node could gossip.
    pub fn poll_burst(&self, cx: &Context, table: &PeerTable) -> Vec<NodeId> {
        let peers = self.peers.keys().filter(|node| table.admits(cx, node));
        peers.copied().take(POLL_BURST).collect()
    }

    /// Saves a higher cluster version, if the known versions justify one.
    pub fn try_upgrade(&mut self, cx: &mut Context) {
        let own = cx.local.config.protocol;
        let Some(record) = cx.record().filter(|_| self.cluster < own) else { return };
        let members = || record.roster.iter().map(|entry| entry.member.node);
        let version_of = |node| self.peers.get(&node).copied().unwrap_or(Version::OLDEST);
        let common = members().map(|node| if node == cx.me() { own } else { version_of(node) }).min();
        let reported = members().filter_map(|node| self.reported.get(&node).copied()).max();
        self.save(cx, common.max(reported).unwrap_or(Version::OLDEST));
        // This follows the save, which thus precedes the log records of any request with the new version.
        let reported = reported.unwrap_or(Version::OLDEST).min(own);
        if reported > self.cluster.max(self.published_report) {
            self.published_report = reported;
            cx.out.publish(Fact::ReportedProtocol(reported));
        }
    }

    /// Saves a version that every member supports, if it is higher than the durable one.
    fn save(&mut self, cx: &mut Context, version: Version) {
        let version = version.min(cx.local.config.protocol);
        let may_save = !self.is_saving && self.retry_save_at.is_none() && !cx.local.disk_failed;
        cx.local.is_version_unsaved |= version > self.cluster;
        if version > self.cluster && may_save {
            self.is_saving = true;
            cx.out.disk(DiskRequest::UpgradeFormat(version));
        }
    }

    /// Handles the result of a save. After a failure, the disk reports the previous version.
    pub fn on_saved(&mut self, cx: &mut Context, version: Version) {
        self.is_saving = false;
        if version > self.cluster {
            self.cluster = version;
            cx.local.is_version_unsaved = false;
            cx.out.publish(Fact::ClusterProtocol(version));
        } else {
            self.retry_save_at = Some(cx.now.plus_ms(SAVE_RETRY_MS));
        }
    }

    pub fn next_timer(&self) -> Option<Timer> {
        earliest([(self.next_poll(), "poll clock and version"), (self.retry_save_at, "save cluster version")])
    }

    /// Returns the peer to poll now, if any.
    pub fn on_timeout(&mut self, now: Tick, table: &PeerTable) -> Option<NodeId> {
        self.retry_save_at.take_if(|at| *at <= now);
        self.next_poll().filter(|at| *at <= now)?;
        self.poll_at = now.plus_ms(POLL_INTERVAL_MS);
        if self.round.is_empty() {
            self.round = table.select(is_up).filter(|node| self.peers.contains_key(node)).collect();
        }
        self.round.pop()
    }

    fn next_poll(&self) -> Option<Tick> {
        (!self.peers.is_empty()).then_some(self.poll_at)
    }
}
