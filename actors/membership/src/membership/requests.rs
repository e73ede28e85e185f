//! Serves the requests of operators and clients: initialization, ring changes, and descriptions of the
//! cluster.
//!
//! Deliberately absent: authorization, which the session has checked.

use super::{Components, Startup};
use crate::config::MemberConfig;
use crate::context::{Context, ReplyTo};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::vec::Vec;
use anser_model::merkle::TreeId;
use anser_model::ring::{MemberState, Record, Replicas, RosterEntry};
use anser_model::{Hlc, Member, NodeId, PartitionId};
use anser_proto::admin::{
    AccessDescription, AdminReply, AdminRequest, AttributedChange, AttributedInit, Departure,
    NodeDescription, NotChanged, ReplicasDescription,
};
use anser_proto::client::{
    ClientReply, ClientRequest, ClusterReply, DifferencesReply, Failure, MemberView, Outcome, RingReply,
};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::sync::MerkleTreeName;
use anser_proto::{Body, Capability, Refusal, Version};

impl Components {
    pub(super) fn on_admin_request(&mut self, cx: &mut Context, from: ReplyTo, request: AdminRequest) {
        // `join` asks a removed node for its identity, to explain why it cannot return. `leave` waits for
        // the removal. A node that has withdrawn would look like a new one, so it does not identify itself.
        let is_about_removal = match request {
            AdminRequest::DescribeNode => cx.record().is_some(),
            AdminRequest::DescribeDeparture | AdminRequest::Withdraw => true,
            _ => false,
        };
        let is_refused = self.consensus.is_removed() && !is_about_removal;
        if is_refused || self.startup != Startup::Loaded {
            return cx.refuse(from, Refusal::NotServing);
        }
        let ignores_quarantine = matches!(request, AdminRequest::InitBesideQuarantine { .. });
        let reply = match request {
            AdminRequest::DescribeQuarantine => AdminReply::Quarantined(cx.local.config.quarantined.clone()),
            AdminRequest::InitCluster { record, addresses }
            | AdminRequest::InitBesideQuarantine { record, addresses } => {
                let request = AttributedInit { record, addresses, ignores_quarantine, requester: None };
                return self.on_init_request(cx, from, request);
            }
            AdminRequest::AttributedInit(request) => return self.on_init_request(cx, from, *request),
            AdminRequest::ChangeRing { id, change } => {
                return self.request_change(cx, from, AttributedChange { id, change, requester: None });
            }
            AdminRequest::AttributedChange(request) => return self.request_change(cx, from, *request),
            AdminRequest::DescribeEvents => match cx.record() {
                Some(record) => AdminReply::Events(self.proposer().events(&record)),
                None => return cx.refuse(from, Refusal::NotServing),
            },
            AdminRequest::Introduce { addresses } => {
                addresses.into_iter().for_each(|(node, address)| self.on_peer_address(cx, node, address));
                AdminReply::Introduced
            }
            AdminRequest::AcceptLoss { whole, gone } => return self.accept_loss(cx, from, whole, gone),
            // The node's switchboard answers these, since no machine knows the certificates.
            AdminRequest::DescribeCertificate | AdminRequest::RenewCertificate => {
                return cx.refuse(from, Refusal::NotServing);
            }
            // The operator's session answers this, since no machine knows the clients.
            AdminRequest::SampleRequests { .. } => return cx.refuse(from, Refusal::NotServing),
            AdminRequest::DescribeNode => AdminReply::Node(Box::new(self.describe_node(cx))),
            AdminRequest::DescribeAccess => match cx.record() {
                Some(record) => AdminReply::Access(describe_access(&record)),
                None => return cx.refuse(from, Refusal::NotServing),
            },
            AdminRequest::DescribeDeparture => AdminReply::Departure(self.describe_departure(cx)),
            AdminRequest::Withdraw => return self.withdraw(cx, from),
            AdminRequest::DescribeStored => AdminReply::Stored { bytes: self.shards.stored_bytes() },
            AdminRequest::DescribeReplicas => AdminReply::Replicas(self.describe_lost_replicas(cx)),
        };
        cx.respond_admin(from, reply);
    }

    /// Passes a change to the proposer, unless some member could not decode the resulting record.
    fn request_change(&mut self, cx: &mut Context, from: ReplyTo, request: AttributedChange) {
        // A new keyspace would begin without the newest guarantees. Every client repeats the change.
        if self.versions.is_negotiating(cx) {
            return cx.refuse(from, Refusal::NotServing);
        }
        // A node without a record knows no members, and the proposer refuses for it.
        if let Some(needed) = Capability::needed_for(&request.change)
            && !self.versions.cluster().supports(needed)
            && cx.record().is_some()
        {
            let old = self.versions.outdated_members(cx, needed.since());
            return cx.respond_admin(from, AdminReply::NotChanged(NotChanged::OldMembers(old)));
        }
        self.proposer().request_change(cx, from, request);
    }

    pub(super) fn on_client_request(&self, cx: &mut Context, from: ReplyTo, request: &ClientRequest) {
        // A removed node receives no more records, so its last one is permanently stale.
        let record = if self.consensus.is_removed() { None } else { cx.record() };
        let outcome = match (request, record) {
            (
                ClientRequest::Put(_)
                | ClientRequest::Get(_)
                | ClientRequest::DescribeHints
                | ClientRequest::DescribeRisks
                | ClientRequest::DescribeCuts
                | ClientRequest::DescribeExpiringClients
                | ClientRequest::DescribeDamage
                | ClientRequest::Execute(_)
                | ClientRequest::Scan(_)
                | ClientRequest::ScanRange(_)
                | ClientRequest::ScanGroups(_)
                | ClientRequest::Snapshot(_)
                | ClientRequest::Wait(_)
                | ClientRequest::Follow(_)
                | ClientRequest::Feed(_)
                | ClientRequest::CatchUp(_)
                | ClientRequest::CopyKey(_)
                | ClientRequest::Repair { .. },
                _,
            ) => {
                return cx.refuse(from, Refusal::NotAllowed);
            }
            // The node's monitoring answers these. No machine knows the network's byte counts.
            (
                ClientRequest::DescribeWanLinks
                | ClientRequest::DescribeDeadMembers
                | ClientRequest::DescribeKeyspaceSizes,
                _,
            ) => {
                return cx.refuse(from, Refusal::NotServing);
            }
            (_, None) => Outcome::Failed(Failure::NotReady),
            (ClientRequest::DescribeRing, Some(record)) => Outcome::Ring(self.describe_ring(cx, &record)),
            (ClientRequest::DescribeRecord, Some(record)) => Outcome::Record(record.redacted().encode()),
            (ClientRequest::DescribeCluster, Some(record)) => {
                Outcome::Cluster(Box::new(self.describe_cluster(cx, &record)))
            }
            (ClientRequest::DescribeKeyspaces, Some(record)) => {
                Outcome::Keyspaces(record.keyspace_definitions())
            }
            (ClientRequest::DescribeModes, Some(record)) => {
                let linearizable = record.keyspaces.iter().filter(|one| record.is_linearizable(one.id));
                Outcome::Modes(linearizable.map(|one| (one.id, one.name.clone())).collect())
            }
            (ClientRequest::DescribeGroups, Some(record)) => {
                Outcome::Groups(record.grouped.iter().copied().collect())
            }
            (ClientRequest::DescribeFeeds, Some(record)) => {
                Outcome::FeedRetentions(record.feeds.clone().into_iter().collect())
            }
            (ClientRequest::DescribeOptions, Some(record)) => {
                Outcome::Options(record.options.clone().into_iter().collect())
            }
            (ClientRequest::DescribeJoinPolicies, Some(record)) => {
                Outcome::JoinPolicies(record.join_policies.clone().into_iter().collect())
            }
            (ClientRequest::DescribeMaintenance, Some(_)) => {
                Outcome::Maintenance(self.topology.maintenance(cx))
            }
            (ClientRequest::DescribeRemovals, Some(record)) => {
                Outcome::Removals(self.topology.coming_removals(cx, self.swim.peers(), &record))
            }
            // Clients up to 0.3.0 mean their own release, which every member has reached.
            (ClientRequest::DescribeDifferences, Some(_)) => {
                Outcome::Differences(self.describe_differences(cx, Version::THREE))
            }
            (ClientRequest::DescribeDifferencesFrom(needed), Some(_)) => {
                Outcome::Differences(self.describe_differences(cx, *needed))
            }
        };
        let clock = Hlc::from_ms(self.clock_skew.current().correction.apply(cx.system_now()).wall_ms);
        cx.respond(from, Body::ClientReply(ClientReply { clock, outcome }));
    }

    fn describe_node(&self, cx: &Context) -> NodeDescription {
        let MemberConfig { member, name, dc, zone, weight, address, .. } = cx.local.config.clone();
        NodeDescription { member, name, dc, zone, weight, address, genesis: self.consensus.genesis() }
    }

    /// Starts the withdrawal of a node without a record, and reports its progress.
    fn withdraw(&mut self, cx: &mut Context, from: ReplyTo) {
        if self.consensus.has_withdrawn() {
            return cx.respond_admin(from, AdminReply::Departure(Departure::Removed));
        }
        if cx.record().is_none() {
            if cx.local.disk_failed {
                return cx.refuse(from, Refusal::DiskFailed);
            }
            self.application.withdrawal.begin();
        }
        let departure = self.describe_departure(cx);
        cx.respond_admin(from, AdminReply::Departure(departure));
    }

    fn describe_departure(&self, cx: &Context) -> Departure {
        let Some(record) = cx.record() else { return Departure::NoCluster };
        if self.consensus.is_removed() {
            return Departure::Removed;
        }
        let Some(own) = record.entry(&cx.me()) else { return Departure::Removed };
        if own.state != MemberState::Leaving {
            return Departure::Staying { ring_version: record.ring_version };
        }
        let replicas = count_replicas(&record).get(&cx.me()).copied().unwrap_or(0).into();
        let blockers = record.blockers(|node| self.swim.peers().is_up(node));
        let outage = record.site_outage(|node| self.swim.peers().is_up(node));
        Departure::Leaving { replicas, blockers: blockers.iter().map(|one| outage.explain(one)).collect() }
    }

    fn describe_lost_replicas(&self, cx: &Context) -> ReplicasDescription {
        let lost = self
            .shards
            .replicas()
            .flat_map(|replicas| replicas.joining.union(&replicas.stuck_holes).copied());
        let gone =
            self.shards.replicas().flat_map(|replicas| replicas.gone.union(&replicas.damaged_sole_replicas));
        let gone = gone.map(|&TreeId { partition, keyspace }| MerkleTreeName { partition, keyspace });
        ReplicasDescription { member: cx.local.config.member, lost: lost.collect(), gone: gone.collect() }
    }

    /// The record in format 1, which clients of every release read, and the members' addresses.
    fn describe_ring(&self, cx: &Context, record: &Record) -> RingReply {
        let mut addresses = self.swim.peers().addresses();
        addresses.push((cx.me(), cx.local.config.address));
        addresses.sort_unstable();
        RingReply { record: record.redacted().encode_as_genesis(), addresses }
    }

    fn describe_cluster(&self, cx: &Context, record: &Record) -> ClusterReply {
        let replicas = count_replicas(record);
        let view = |entry: &RosterEntry| {
            let RosterEntry { member: Member { node, .. }, name, dc, zone, weight, .. } = entry.clone();
            let (address, state, incarnation) = match self.swim.peers().get(&node) {
                Some(peer) => (Some(peer.address), peer.state, peer.incarnation),
                None if node == cx.me() => {
                    (Some(cx.local.config.address), PeerState::Alive, self.swim.incarnation())
                }
                // This member has never been in contact.
                None => (None, PeerState::Dead, 0),
            };
            let replicas = replicas.get(&node).copied().unwrap_or(0);
            MemberView { node, name, dc, zone, weight: weight.get(), address, state, incarnation, replicas }
        };
        let mut members: Vec<MemberView> = record.roster.iter().map(view).collect();
        members.sort_by(|a, b| a.name.cmp(&b.name).then(a.node.cmp(&b.node)));
        let name = record.cluster_name.clone();
        let id = record.cluster.to_string();
        ClusterReply {
            name,
            id,
            seen_by: cx.me(),
            step: record.ring_version,
            partitions: record.partitions,
            members,
        }
    }

    /// The members with a protocol version before `needed`, or with a skewed clock.
    fn describe_differences(&self, cx: &Context, needed: Version) -> DifferencesReply {
        let clocks = self.clock_skew.current();
        DifferencesReply {
            old: self.versions.outdated_members(cx, needed),
            clocks_ahead_ms: clocks.ahead_ms.clone().into_iter().collect(),
            clocks_agreed: clocks.agreed,
        }
    }
}

fn describe_access(record: &Record) -> AccessDescription {
    let members = record.roster.iter().map(|entry| (entry.member.node, entry.name.clone())).collect();
    AccessDescription { ring_version: record.ring_version, list: record.access.clone(), members }
}

/// The number of replicas on each node, summed over the replication profiles in use.
fn count_replicas(record: &Record) -> BTreeMap<NodeId, u32> {
    let profiles: BTreeSet<&Replicas> = record.keyspaces.iter().map(|keyspace| &keyspace.replicas).collect();
    let mut counts = BTreeMap::new();
    for profile in profiles {
        for partition in 0..record.partitions {
            for member in record.placement.replicas(profile, PartitionId(partition)) {
                *counts.entry(member.node).or_insert(0) += 1;
            }
        }
    }
    counts
}
