//! Simulated operators, who change keyspaces and members, and intervene after data loss.

use super::World;
use super::host::Mail;
use super::node::MEMBERSHIP;
use super::route::OPERATOR;
use crate::coverage::{Injected, Situation};
use crate::rng::Dice;
use crate::schedule::{MS, SECOND};
use anser_model::merkle::TreeId;
use anser_model::ring::{
    Blocker, Change, ChangeId, Compression, MemberChange, MemberChanges, MemberState, Properties, QuorumKind,
    Replicas, RosterEntry, Weight,
};
use anser_model::{KeyspaceName, NodeId, RingVersion};
use anser_proto::admin::{AdminReply, AdminRequest, NotChanged};
use anser_proto::sync::TreeName;
use anser_proto::{Address, Body, Envelope, OpId, Role};

/// The minimum and maximum timeout of an operator's request.
const PATIENCE_MS: (u64, u64) = (120, 4_000);
/// A node that was removed as dead restarts anyway after this time.
const GONE_US: u64 = 8 * SECOND;
/// Probability, per million, that a member change may reduce the number of replicas.
const FEWER: u64 = 300_000;
/// The number of keyspace names that are repeatedly created, altered and dropped.
const NAMES: u64 = 4;
/// The keyspace under test whose quorum mode operators switch, which changes the epoch of all its keys.
const MOODY: &str = "forks";

impl World {
    /// Requests a random keyspace change at node `n`.
    pub(crate) fn change_ring(&mut self, n: usize, dice: &mut Dice) {
        self.coverage.inject(Injected::RingChange);
        let named = |name: String| KeyspaceName::new(name).expect("a valid name");
        let name = named(format!("k{}", dice.below(NAMES)));
        let change = match dice.below(8) {
            // A keyspace with one replica, whose loss cannot be repaired.
            0 => {
                let replicas = Some(Replicas::Table(vec![(self.nodes[n].entry.dc.clone(), 1)]));
                Change::CreateKeyspace { name, properties: Properties { replicas, ..Properties::default() } }
            }
            1..3 => Change::CreateKeyspace { name, properties: Properties::default() },
            3..5 => Change::DropKeyspace { name },
            5 => {
                let ttl_ms = dice.between(1, 9);
                let compression = if ttl_ms.is_multiple_of(2) { Compression::Off } else { Compression::Lz4 };
                let (ttl_ms, compression) = (Some(ttl_ms), Some(compression));
                let properties = Properties { ttl_ms, compression, ..Properties::default() };
                Change::AlterKeyspace { name, properties }
            }
            strict => {
                let quorum = Some(if strict == 6 { QuorumKind::Strict } else { QuorumKind::Sloppy });
                let properties = Properties { quorum, ..Properties::default() };
                Change::AlterKeyspace { name: named(MOODY.to_owned()), properties }
            }
        };
        let id = self.truth.rings.asked + 1;
        let patience_ms = dice.between(PATIENCE_MS.0, PATIENCE_MS.1);
        self.ask_as_operator(n, patience_ms, AdminRequest::ChangeRing { id: ChangeId(id), change });
    }

    /// Requests a random member change at node `n`.
    pub(crate) fn change_members(&mut self, n: usize, dice: &mut Dice) {
        self.coverage.inject(Injected::MemberChange);
        let blockers = self.truth.rows.blockers(|node| self.nodes[self.truth.node(node)].up);
        if blockers.iter().any(|blocker| matches!(blocker, Blocker::ReplicasDown { .. })) {
            self.coverage.sometimes(Situation::MovesBlocked);
        }
        let whom = dice.index(self.nodes.len());
        let RosterEntry { member, name, dc, zone, weight, .. } = self.nodes[whom].entry.clone();
        let strength = u16::try_from(dice.between(30, 300)).ok().and_then(Weight::new);
        let change = match dice.below(12) {
            _ if !self.truth.is_member(whom) => {
                self.introduce(whom);
                MemberChange::Join { member, dc, zone, weight }
            }
            0 if self.end_for_good(whom) => MemberChange::RemoveDead,
            0..2 => MemberChange::Remove,
            2..4 => MemberChange::Drain,
            4..7 => MemberChange::Keep,
            _ => MemberChange::Weight(strength.expect("a weight")),
        };
        // Replica sets may shrink and grow again, but never to one replica, which a disk fault could destroy.
        let holding = self.truth.rows.roster.iter().filter(|entry| entry.state == MemberState::Member);
        let fewer_replicas = dice.chance(FEWER) && holding.count() > 2;
        let changes = MemberChanges { changes: vec![(name, change)], since: None, fewer_replicas };
        let (id, patience_ms) = (self.truth.rings.asked + 1, dice.between(PATIENCE_MS.0, PATIENCE_MS.1));
        let change = Change::Members(changes);
        // Node `n` may be the one that was just killed.
        let n = if self.nodes[n].up { n } else { self.nodes.iter().position(|node| node.up).unwrap_or(n) };
        if !self.nodes[n].up {
            return;
        }
        self.ask_as_operator(n, patience_ms, AdminRequest::ChangeRing { id: ChangeId(id), change });
    }

    /// Requests the given member changes at node `at`.
    pub(crate) fn ask_for_members(&mut self, at: usize, changes: Vec<(usize, MemberChange)>) {
        let name = |n: usize| self.nodes[n].entry.name.clone();
        let changes = changes.into_iter().map(|(n, change)| (name(n), change)).collect();
        let change = Change::Members(MemberChanges { changes, since: None, fewer_replicas: true });
        self.ask_for_change(at, change);
    }

    /// Requests a ring change at node `at`.
    pub(crate) fn ask_for_change(&mut self, at: usize, change: Change) {
        let id = ChangeId(self.truth.rings.asked + 1);
        self.ask_as_operator(at, PATIENCE_MS.1, AdminRequest::ChangeRing { id, change });
    }

    /// Asks node `at` to continue without the given nodes and their votes. With none, restores the lost
    /// votes.
    pub(crate) fn ask_to_give_up(&mut self, at: usize, without: &[usize]) {
        let is_left = |n: &usize| !without.contains(n);
        let members =
            self.members().into_iter().filter(is_left).map(|n| self.nodes[n].entry.member).collect();
        let nodes: Vec<NodeId> = without.iter().map(|n| self.nodes[*n].id()).collect();
        let id = ChangeId(self.truth.rings.asked + 1);
        let change = match nodes.is_empty() {
            true => Change::RestoreVotes { members },
            false => Change::GiveUp { nodes, members },
        };
        self.ask_as_operator(at, PATIENCE_MS.1, AdminRequest::ChangeRing { id, change });
    }

    /// Destroys a node and its data, unless that is unsafe at the moment. Returns whether it did.
    fn end_for_good(&mut self, n: usize) -> bool {
        self.settle_directories();
        let may_go = self.truth.may_lose_any() && self.truth.rows.goal.is_none() && self.has_all_votes();
        if may_go {
            self.coverage.sometimes(Situation::GoneForGood);
            self.kill(n, true);
            self.lose_directory(n);
            self.start_after(n, GONE_US);
        }
        may_go
    }

    /// Sends a node the addresses of all members.
    fn introduce(&mut self, n: usize) {
        let members = self.members().into_iter().map(|other| &self.nodes[other]);
        let addresses = members.map(|node| (node.id(), node.address)).collect();
        if self.nodes[n].up {
            self.ask_as_operator(n, PATIENCE_MS.1, AdminRequest::Meet { addresses });
        }
    }

    /// Introduces every member that has no ring record yet.
    pub(crate) fn introduce_all(&mut self) {
        for n in self.members() {
            if self.nodes[n].step == RingVersion(0) {
                self.introduce(n);
            }
        }
    }

    /// Accepts the loss of all data whose only replica is gone.
    pub(crate) fn accept_losses(&mut self) {
        for n in 0..self.nodes.len() {
            let gone = self.nodes[n].copies.values().flat_map(|copies| copies.gone.iter());
            let name = |tree: &TreeId| TreeName { partition: tree.partition, keyspace: tree.keyspace };
            let gone: Vec<TreeName> = gone.map(name).collect();
            if !gone.is_empty() {
                self.ask_as_operator(n, PATIENCE_MS.1, AdminRequest::AcceptLoss { whole: Vec::new(), gone });
            }
        }
    }

    /// Gives the votes to the current members if the majority is lost.
    pub(crate) fn restore_votes(&mut self) {
        let at = self.nodes.iter().position(|node| node.up && self.truth.rows.entry(&node.id()).is_some());
        if let Some(at) = at.filter(|_| self.has_lost_most_votes()) {
            self.ask_to_give_up(at, &[]);
        }
    }

    pub(super) fn ask_as_operator(&mut self, n: usize, patience_ms: u64, asked: AdminRequest) {
        self.truth.rings.asked += 1;
        let seq = self.truth.rings.asked;
        let at = self.now();
        self.journal.line(at, || format!("operator at node {n}: {seq} {asked:?}"));
        let node = &self.nodes[n];
        let envelope = Envelope {
            from: Address { node: node.id(), role: Role::Session, slot: OPERATOR },
            to: Address { node: node.id(), role: Role::Membership, slot: 0 },
            op: OpId { generation: 1, seq },
            step: RingVersion(0),
            deadline: node.tick(at + patience_ms * MS),
            body: Body::Admin(asked),
        };
        self.post(n, MEMBERSHIP, Mail::Message(Box::new(envelope)));
    }

    /// Observes the reply to an operator.
    pub(super) fn see_operator_answered(&mut self, n: usize, envelope: &Envelope) {
        match &envelope.body {
            Body::AdminReply(AdminReply::Founded) => self.founded[n] = true,
            Body::AdminReply(AdminReply::Changed { .. }) => {
                self.coverage.sometimes(Situation::RingChanged);
            }
            Body::AdminReply(AdminReply::NotChanged(why)) => match why {
                NotChanged::Unknown => self.coverage.sometimes(Situation::RingUnknown),
                NotChanged::NoMajority { .. } | NotChanged::OldMembers(_) | NotChanged::Refused(_) => {
                    self.truth.rings.say_unmade(ChangeId(envelope.op.seq));
                }
            },
            _ => {}
        }
    }
}
