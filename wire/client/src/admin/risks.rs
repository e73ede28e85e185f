//! Asks a node for the risks to the cluster's data, for the command line.

use crate::client::Client;
use crate::ring::{Ring, dead_members};
use anser_model::ring::{DcName, LiveReplicas, SiteOutage};
use anser_model::{KeyspaceId, KeyspaceName, NodeId, PartitionId};
use anser_proto::client::{ClientRequest, ClusterReply, Outcome};
use anser_proto::damage::DamageReport;
use anser_proto::drivers::retry::Attempt;
use anser_proto::quorum::cut::CutReport;
use anser_proto::risk::{ComingRemoval, DeadMember, ExpiringClient, RisksReply};
use anser_proto::{Capability, Role};
use anser_quic::Kind;
use std::collections::BTreeMap;
use std::time::Duration;

/// Time for a member to accept the connection and reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The most members that are asked.
const ATTEMPTS_MAX: usize = 3;

impl Client {
    /// The risks that the node which described `cluster` knows of, or else another live member. `None` if
    /// none replies. It may change in any release.
    #[doc(hidden)]
    pub async fn risks(&self, cluster: &ClusterReply) -> Option<RisksReply> {
        match self.ask_member(cluster, Role::Syncer, ClientRequest::DescribeRisks).await? {
            Outcome::Risks(risks) => Some(*risks),
            _ => None,
        }
    }

    /// Like [`Client::risks`], for the clients whose certificates expire soon. It may change in any release.
    #[doc(hidden)]
    pub async fn expiring_clients(&self, cluster: &ClusterReply) -> Option<Vec<ExpiringClient>> {
        // A node would count and log the request of a client as denied.
        if self.shared.endpoint.credentials().identity().kind != Kind::Operator {
            return None;
        }
        match self.ask_member(cluster, Role::Syncer, ClientRequest::DescribeExpiringClients).await? {
            Outcome::ExpiringClients(clients) => Some(clients),
            _ => None,
        }
    }

    /// Like [`Client::risks`], for the members that report a partial cut. It may change in any release.
    #[doc(hidden)]
    pub async fn cuts(&self, cluster: &ClusterReply) -> Option<Vec<(NodeId, CutReport)>> {
        match self.ask_member(cluster, Role::Syncer, ClientRequest::DescribeCuts).await? {
            Outcome::Cuts(cuts) => Some(cuts),
            _ => None,
        }
    }

    /// Like [`Client::risks`], for the members that will be removed unless they return. It may change in any
    /// release.
    #[doc(hidden)]
    pub async fn removals(&self, cluster: &ClusterReply) -> Option<Vec<ComingRemoval>> {
        let request = ClientRequest::DescribeRemovals;
        match self.ask_member(cluster, Role::Membership, request).await? {
            Outcome::Removals(removals) => Some(removals),
            _ => None,
        }
    }

    /// Like [`Client::risks`], for the members with open holes or quarantined directories. It may change in
    /// any release.
    #[doc(hidden)]
    pub async fn damage(&self, cluster: &ClusterReply) -> Option<Vec<(NodeId, DamageReport)>> {
        match self.ask_member(cluster, Role::Syncer, ClientRequest::DescribeDamage).await? {
            Outcome::Damage(reports) => Some(reports),
            _ => None,
        }
    }

    /// Like [`Client::risks`], for the members that `cluster` reports as dead. Nodes of 0.6.0 do not reply.
    /// It may change in any release.
    #[doc(hidden)]
    pub async fn dead_members(&self, cluster: &ClusterReply) -> Option<Vec<DeadMember>> {
        let dead = dead_members(cluster);
        if dead.is_empty() {
            return Some(Vec::new());
        }
        let request = ClientRequest::DescribeDeadMembers;
        let needed = Some(Capability::DeadMemberReports);
        let reply = self.ask_capable_member(cluster, Role::Membership, request, needed).await?;
        let Outcome::DeadMembers(mut reports) = reply else { return None };
        reports.retain(|report| {
            cluster.members.iter().any(|member| member.name == report.member && dead.contains(&member.node))
        });
        Some(reports)
    }

    pub(super) async fn ask_member(
        &self,
        cluster: &ClusterReply,
        role: Role,
        request: ClientRequest,
    ) -> Option<Outcome> {
        self.ask_capable_member(cluster, role, request, None).await
    }

    /// Skips the members that lack the `needed` capability, since they could not decode the request.
    async fn ask_capable_member(
        &self,
        cluster: &ClusterReply,
        role: Role,
        request: ClientRequest,
        needed: Option<Capability>,
    ) -> Option<Outcome> {
        let dead = dead_members(cluster);
        let view = self.shared.view();
        let mut peers: Vec<_> = view.peers.iter().filter(|peer| !dead.contains(&peer.node)).collect();
        peers.sort_by_key(|peer| peer.node != cluster.seen_by);
        for peer in peers.into_iter().take(ATTEMPTS_MAX) {
            if let Some(needed) = needed {
                let version = peer.version_within(&self.shared.endpoint, REPLY_TIMEOUT).await;
                if !version.is_some_and(|version| version.supports(needed)) {
                    continue;
                }
            }
            let ask = self.shared.send(peer, role, request.clone(), REPLY_TIMEOUT);
            if let Ok(Attempt::Done(outcome)) = tokio::time::timeout(REPLY_TIMEOUT, ask).await {
                return Some(outcome);
            }
        }
        None
    }
}

impl Ring {
    /// The data centres whose members `cluster` all reports as dead. It may change in any release.
    #[doc(hidden)]
    pub fn site_outage(&self, cluster: &ClusterReply) -> SiteOutage {
        let dead = dead_members(cluster);
        self.record.site_outage(|node| !dead.contains(node))
    }

    /// The data centre that has the voting majority, although none would need it. It may change in any
    /// release.
    #[doc(hidden)]
    pub fn needless_voting_majority(&self) -> Option<&DcName> {
        self.record.needless_voting_majority()
    }

    /// The partitions by live replicas. A replica is live unless its member is dead, or is rebuilding it. It
    /// may change in any release.
    #[doc(hidden)]
    pub fn live_replicas(&self, cluster: &ClusterReply, risks: Option<&RisksReply>) -> Vec<LiveReplicas> {
        let dead = dead_members(cluster);
        let rebuilding = risks.iter().flat_map(|risks| &risks.rebuilding);
        let rebuilding: BTreeMap<NodeId, &[PartitionId]> =
            rebuilding.map(|(node, partitions)| (*node, partitions.as_slice())).collect();
        self.record.live_replicas(|node, partition| {
            !dead.contains(node)
                && rebuilding.get(node).is_none_or(|all| all.binary_search(&partition).is_err())
        })
    }

    /// The name of a keyspace, unless it was dropped. It may change in any release.
    #[doc(hidden)]
    pub fn keyspace_name(&self, id: KeyspaceId) -> Option<&KeyspaceName> {
        self.record.keyspace_by_id(id).map(|keyspace| &keyspace.name)
    }
}
