//! Simulated operators, who change keyspaces and members, and intervene after data loss.

use super::route::OPERATOR;
use super::{Job, World};
use crate::actor::Mail;
use crate::kernel::{MS, SECOND};
use crate::node::MEMBERSHIP;
use crate::oracle::Removal;
use crate::recorder::coverage::{Injected, Situation};
use crate::rng::SimRng;
use anser_model::merkle::TreeId;
use anser_model::ring::{
    Blocker, Change, ChangeId, Compression, DcName, Keyspace, MemberChange, MemberChanges, MemberState,
    Properties, QuorumKind, Replicas, ReplicationChange, RosterEntry, Weight,
};
use anser_model::{KeyspaceName, NodeId, RingVersion};
use anser_proto::admin::{AdminReply, AdminRequest, NotChanged};
use anser_proto::sync::TreeName;
use anser_proto::{Address, Body, Envelope, OpId, Role};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The minimum and maximum timeout of an operator's request.
pub(crate) const TIMEOUT_MS: (u64, u64) = (120, 4_000);
/// A node that was removed as dead restarts anyway after this time.
const GONE_US: u64 = 8 * SECOND;
/// Probability, per million, that a member change may reduce the number of replicas.
const FEWER: u64 = 300_000;
/// The highest replication factor that operators choose for a data centre.
const FACTOR_MAX: u64 = 4;
/// The number of keyspace names that are repeatedly created, altered and dropped.
const NAMES: u64 = 4;
/// The keyspace under test whose quorum mode operators switch, which changes the epoch of all its keys.
const SWITCHED_KEYSPACE: &str = "forks";

impl World {
    /// Requests a random keyspace change at node `n`.
    pub(crate) fn change_ring(&mut self, n: usize, rng: &mut SimRng) {
        self.coverage.inject(Injected::RingChange);
        let named = |name: String| KeyspaceName::new(name).expect("a valid name");
        let name = named(format!("k{}", rng.below(NAMES)));
        let change = match rng.below(8) {
            // A keyspace with one replica, whose loss cannot be repaired.
            0 => {
                let replicas = Some(Replicas::Table(vec![(self.nodes[n].entry.dc.clone(), 1)]));
                Change::CreateKeyspace { name, properties: Properties { replicas, ..Properties::default() } }
            }
            1..3 => Change::CreateKeyspace { name, properties: Properties::default() },
            3..5 => Change::DropKeyspace { name },
            5 => {
                let ttl_ms = rng.between(1, 9);
                let compression = if ttl_ms.is_multiple_of(2) { Compression::Off } else { Compression::Lz4 };
                let ttl_ms = Some(ttl_ms);
                let compression = Some(compression);
                let properties = Properties { ttl_ms, compression, ..Properties::default() };
                Change::AlterKeyspace { name, properties }
            }
            strict => {
                let quorum = Some(if strict == 6 { QuorumKind::Strict } else { QuorumKind::Sloppy });
                let properties = Properties { quorum, ..Properties::default() };
                Change::AlterKeyspace { name: named(SWITCHED_KEYSPACE.to_owned()), properties }
            }
        };
        self.request_change(n, rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1), change);
    }

    /// Requests a random member change at node `n`.
    pub(crate) fn change_members(&mut self, n: usize, rng: &mut SimRng) {
        self.coverage.inject(Injected::MemberChange);
        let blockers = self.oracle.newest.blockers(|node| self.nodes[self.oracle.node(node)].up);
        if blockers.iter().any(|blocker| matches!(blocker, Blocker::ReplicasDown { .. })) {
            self.coverage.sometimes(Situation::MovesBlocked);
        }
        let subject = rng.index(self.nodes.len());
        let RosterEntry { member, name, dc, zone, weight, .. } = self.nodes[subject].entry.clone();
        let strength = u16::try_from(rng.between(30, 300)).ok().and_then(Weight::new);
        let change = match rng.below(12) {
            _ if !self.oracle.is_member(subject) => {
                self.introduce(subject);
                MemberChange::Join { member, dc, zone, weight }
            }
            0 if self.destroy_node(subject) => MemberChange::RemoveDead,
            0..2 => MemberChange::Remove,
            2..4 => MemberChange::Drain,
            4..7 => MemberChange::Keep,
            _ => MemberChange::Weight(strength.expect("a weight")),
        };
        // Replica sets may shrink and grow again, but never to one replica, which a disk fault could destroy.
        let holding = self.serving_nodes().get(&self.nodes[subject].entry.dc).copied().unwrap_or(0);
        let fewer_replicas = rng.chance(FEWER) && holding > 2;
        let is_removal = change == MemberChange::RemoveDead;
        let changes = MemberChanges { changes: vec![(name, change)], since: None, fewer_replicas };
        let timeout_ms = rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1);
        // Node `n` may be the one that was just killed.
        let n = if self.nodes[n].up { n } else { self.nodes.iter().position(|node| node.up).unwrap_or(n) };
        if self.nodes[n].up {
            let id = self.request_change(n, timeout_ms, Change::Members(changes));
            if is_removal {
                self.oracle.rings.removal = Some(Removal { id, expired_at: None });
                self.schedule.after(timeout_ms * MS, Job::RemovalExpires(id));
            }
        }
    }

    /// Requests a random replication factor for a random keyspace at node `n`.
    pub(crate) fn change_replication(&mut self, n: usize, rng: &mut SimRng) {
        if !self.nodes[n].up {
            return;
        }
        let keyspaces = &self.oracle.newest.keyspaces;
        let Keyspace { id, name, .. } = keyspaces[rng.index(keyspaces.len())].clone();
        let serving = self.serving_nodes();
        let mut draw =
            |least, nodes: u64| u8::try_from(rng.between(least, nodes.min(FACTOR_MAX))).expect("few");
        let counts = serving.iter().map(|(dc, nodes)| (dc.clone(), draw(0, *nodes)));
        let counts: Vec<(DcName, u8)> = counts.filter(|(_, count)| *count > 0).collect();
        let everywhere = draw(1, serving.values().copied().min().unwrap_or(1));
        let is_table = rng.below(3) > 0 && !counts.is_empty();
        let replicas = if is_table { Replicas::Table(counts) } else { Replicas::PerDc(everywhere) };
        let is_sole = serving.keys().map(|dc| replicas.in_dc(dc)).sum::<u8>() == 1;
        if is_sole && self.oracle.initial.keyspace_by_id(id).is_some() {
            // The remaining replica must not be one that a fault has damaged, or will.
            self.refresh_directories();
            if !self.oracle.may_lose_data() {
                return;
            }
            self.oracle.may_have_sole_replicas = true;
        }
        self.coverage.inject(Injected::ReplicationChange);
        let properties = Properties { replicas: Some(replicas), ..Properties::default() };
        let change = ReplicationChange { name, properties, since: None, fewer_replicas: true };
        self.request_change(
            n,
            rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1),
            Change::Replication(Box::new(change)),
        );
    }

    /// The number of serving members in each data centre that has any.
    pub(super) fn serving_nodes(&self) -> BTreeMap<DcName, u64> {
        let mut serving = BTreeMap::new();
        for entry in self.oracle.newest.roster.iter().filter(|entry| entry.state == MemberState::Serving) {
            *serving.entry(entry.dc.clone()).or_default() += 1;
        }
        serving
    }

    /// Requests the given member changes at node `at`.
    pub(crate) fn request_member_changes(&mut self, at: usize, changes: Vec<(usize, MemberChange)>) {
        let name = |n: usize| self.nodes[n].entry.name.clone();
        let changes = changes.into_iter().map(|(n, change)| (name(n), change)).collect();
        let change = Change::Members(MemberChanges { changes, since: None, fewer_replicas: true });
        self.request_change(at, TIMEOUT_MS.1, change);
    }

    /// Requests a ring change at node `at`, and returns its ID.
    pub(crate) fn request_change(&mut self, at: usize, timeout_ms: u64, change: Change) -> ChangeId {
        let id = ChangeId(self.oracle.rings.asked + 1);
        self.send_admin(at, timeout_ms, AdminRequest::ChangeRing { id, change });
        id
    }

    /// Asks node `at` to continue without the given nodes and their votes. With none, restores the lost
    /// votes.
    pub(crate) fn request_recovery(&mut self, at: usize, without: &[usize]) {
        let is_left = |n: &usize| !without.contains(n);
        let members =
            self.members().into_iter().filter(is_left).map(|n| self.nodes[n].entry.member).collect();
        let nodes: Vec<NodeId> = without.iter().map(|n| self.nodes[*n].id()).collect();
        let change = match nodes.is_empty() {
            true => Change::RestoreVotes { members },
            false => Change::ForceRemove { nodes, members },
        };
        self.request_change(at, TIMEOUT_MS.1, change);
    }

    /// Destroys a node and its data, unless that is unsafe at the moment. Returns whether it did.
    fn destroy_node(&mut self, n: usize) -> bool {
        self.refresh_directories();
        let may_go =
            self.oracle.may_lose_data() && self.oracle.newest.target.is_none() && self.has_all_votes();
        if may_go {
            self.coverage.sometimes(Situation::DeadNodeRemoved);
            self.kill(n, true);
            self.lose_directory(n);
            self.start_after(n, GONE_US);
        }
        may_go
    }

    /// Sends a node the addresses of all members.
    fn introduce(&mut self, n: usize) {
        if self.nodes[n].up {
            self.send_admin(n, TIMEOUT_MS.1, AdminRequest::Introduce { addresses: self.addresses() });
        }
    }

    /// Introduces every member that has no ring record yet.
    pub(crate) fn introduce_all(&mut self) {
        for n in self.members() {
            if self.nodes[n].ring_version == RingVersion(0) {
                self.introduce(n);
            }
        }
    }

    /// Accepts the loss of all data whose only replica is gone.
    pub(crate) fn accept_losses(&mut self) {
        for n in 0..self.nodes.len() {
            let gone = self.nodes[n].summaries.values().flat_map(|summary| summary.gone.iter());
            let name = |tree: &TreeId| TreeName { partition: tree.partition, keyspace: tree.keyspace };
            let gone: Vec<TreeName> = gone.map(name).collect();
            if !gone.is_empty() {
                self.send_admin(n, TIMEOUT_MS.1, AdminRequest::AcceptLoss { whole: Vec::new(), gone });
            }
        }
    }

    /// Gives the votes to the current members if the majority is lost.
    pub(crate) fn restore_votes(&mut self) {
        let at = self.nodes.iter().position(|node| node.up && self.oracle.newest.entry(&node.id()).is_some());
        if let Some(at) = at.filter(|_| self.has_lost_most_votes()) {
            self.request_recovery(at, &[]);
        }
    }

    /// Sends an operator's request to node `n`.
    fn send_admin(&mut self, n: usize, timeout_ms: u64, request: AdminRequest) {
        self.oracle.rings.asked += 1;
        let seq = self.oracle.rings.asked;
        self.log(|| format!("operator at node {n}: {seq} {request:?}"));
        self.post(n, MEMBERSHIP, self.admin_mail(n, OpId { generation: 1, seq }, timeout_ms * MS, request));
    }

    /// Addresses an operator's request to the membership actor of node `n`.
    pub(super) fn admin_mail(&self, n: usize, op: OpId, timeout_us: u64, request: AdminRequest) -> Mail {
        let node = &self.nodes[n];
        Mail::Message(Box::new(Envelope {
            from: Address { node: node.id(), role: Role::Session, slot: OPERATOR },
            to: Address { node: node.id(), role: Role::Membership, slot: 0 },
            op,
            ring_version: RingVersion(0),
            deadline: node.tick(self.now() + timeout_us),
            body: Body::Admin(request),
        }))
    }

    /// The addresses of all members.
    pub(super) fn addresses(&self) -> Vec<(NodeId, SocketAddr)> {
        self.members().into_iter().map(|n| (self.nodes[n].id(), self.nodes[n].address)).collect()
    }

    /// Observes the reply to an operator.
    pub(super) fn observe_operator_answered(&mut self, n: usize, envelope: &Envelope) {
        match &envelope.body {
            Body::AdminReply(AdminReply::Initialized) => self.initialized[n] = true,
            Body::AdminReply(AdminReply::Changed { .. }) => {
                self.coverage.sometimes(Situation::RingChanged);
            }
            Body::AdminReply(AdminReply::NotChanged(why)) => match why {
                NotChanged::Unknown => self.coverage.sometimes(Situation::RingUnknown),
                NotChanged::NoMajority { .. } | NotChanged::OldMembers(_) | NotChanged::Refused(_) => {
                    self.oracle.rings.record_failed(ChangeId(envelope.op.seq));
                }
            },
            _ => {}
        }
    }
}
