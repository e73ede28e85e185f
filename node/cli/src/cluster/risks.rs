//! What threatens the cluster's data, for `cluster status` and `cluster ring`: replicas that are not live,
//! blockers, coming removals, partial cuts, disk damage, and the members' risk reports.

use super::{blockers, removals};
use crate::output::json::Explained;
use crate::output::name_of;
use anser_client::ring::{Blocker, Ring};
use anser_client::{Client, ClusterReply};
use anser_model::NodeId;
use anser_model::ring::{DcName, LiveReplicas, SiteOutage};
use anser_node::runtime::{DiskDamage, MemberRisks, PartialCuts, Risk, RiskContext};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::risk::{ComingRemoval, DeadMember};
use serde::Serialize;
use std::collections::BTreeMap;

/// The risks to a cluster's data.
#[derive(Debug, Default)]
pub(super) struct Risks {
    pub live_replicas: Vec<LiveReplicasJson>,
    blockers: Vec<Blocker>,
    outage: SiteOutage,
    needless_majority: Option<DcName>,
    /// The reports of the members that are up; `None` if no node replies.
    pub members: Option<BTreeMap<NodeId, MemberRisks>>,
    /// `None` if no node replies.
    pub cuts: Option<PartialCuts>,
    pub expiring_clients: Option<Risk>,
    /// `None` if no node reports them.
    pub removals: Option<Vec<ComingRemoval>>,
    /// `None` if no node reports them.
    pub dead_members: Option<Vec<DeadMember>>,
    /// `None` if no node reports it.
    pub damage: Option<DiskDamage>,
}

/// The partitions of the keyspaces that share a replication setting.
#[derive(Clone, Debug, Serialize)]
pub(super) struct LiveReplicasJson {
    keyspaces: Vec<String>,
    /// At index `n`, the number of partitions with `n` live replicas.
    partitions: Vec<usize>,
    /// The partitions with a replica that is not live.
    degraded: usize,
}

impl Risks {
    pub async fn find(client: &Client, cluster: &ClusterReply, ring: &Ring) -> Risks {
        let (mut blockers, reply, clients, cuts, removals, dead_members, damage) = tokio::join!(
            blockers::find(client, cluster, ring),
            client.risks(cluster),
            client.expiring_clients(cluster),
            client.cuts(cluster),
            client.removals(cluster),
            client.dead_members(cluster),
            client.damage(cluster)
        );
        blockers.extend(reply.iter().flat_map(|reply| reply.held_healing.clone()).map(Blocker::HealingHeld));
        blockers.extend(removals.iter().flatten().filter_map(removals::blocker));
        let live_replicas = ring.live_replicas(cluster, reply.as_ref());
        let expiring_clients =
            reply.as_ref().and_then(|reply| Risk::of_expiring_clients(clients.as_deref()?, reply.now_ms));
        let outage = ring.site_outage(cluster);
        let is_gc_paused =
            reply.iter().flat_map(|reply| &reply.reports).any(|(_, report)| report.gc_pause.is_some());
        let last_removal_ms = if is_gc_paused { client.last_removal_ms(cluster).await } else { None };
        let members = reply.map(|reply| {
            let context = RiskContext {
                now_ms: reply.now_ms,
                is_site_down: !outage.dcs().is_empty(),
                last_removal_ms,
                member: &|node| name_of(cluster, node),
                keyspace: &|id| ring.keyspace_name(id).map(ToString::to_string),
            };
            reply
                .reports
                .iter()
                .map(|(node, report)| (*node, MemberRisks::new(node, report, &context)))
                .collect()
        });
        let live_name = |node: &NodeId| {
            let member = cluster.members.iter().find(|member| member.node == *node)?;
            (member.state != PeerState::Dead).then(|| member.name.to_string())
        };
        let cuts =
            cuts.map(|cuts| PartialCuts::new(cuts.iter().map(|(node, report)| (node, report)), live_name));
        let damage = damage.map(|reports| {
            DiskDamage::new(
                reports.iter().map(|(node, report)| (node, report)),
                |node| name_of(cluster, node),
                |id| ring.keyspace_name(id).map(ToString::to_string),
            )
        });
        Risks {
            live_replicas: live_replicas.into_iter().map(Into::into).collect(),
            blockers,
            outage,
            needless_majority: ring.needless_voting_majority().cloned(),
            members,
            cuts,
            expiring_clients,
            removals,
            dead_members,
            damage,
        }
    }

    /// Whether every replica is live.
    pub fn is_fully_replicated(&self) -> bool {
        self.live_replicas.iter().all(|live| live.degraded == 0)
    }

    /// One line per replication setting with a replica that is not live, then one per blocker.
    pub fn ring_lines(&self) -> Vec<String> {
        let degraded = self.live_replicas.iter().filter(|live| live.degraded > 0);
        degraded.map(LiveReplicasJson::line).chain(blockers::lines(&self.blockers, &self.outage)).collect()
    }

    /// The blockers with their messages, for JSON.
    pub fn explained_blockers(&self) -> Vec<Explained<Blocker>> {
        self.blockers
            .iter()
            .map(|blocker| Explained::new(blocker.clone(), self.outage.explain(blocker)))
            .collect()
    }

    /// One line per coming removal that is not a blocker.
    pub fn removal_lines(&self) -> Vec<String> {
        self.removals
            .iter()
            .flatten()
            .filter_map(|removal| removals::announcement(removal, &self.outage))
            .collect()
    }

    /// The risks of whole data centres, and those that the members report.
    pub fn reported(&self) -> Option<Vec<Risk>> {
        let cut = self.cuts.as_ref().and_then(PartialCuts::risk);
        let damage = self.damage.iter().flat_map(DiskDamage::risks);
        let sites = Risk::of_sites(&self.outage, self.needless_majority.as_ref()).into_iter();
        let members = Risk::list(self.members.as_ref()?.values());
        Some(sites.chain(damage).chain(members).chain(cut).chain(self.expiring_clients.clone()).collect())
    }
}

impl LiveReplicasJson {
    fn line(&self) -> String {
        let counts = self.partitions.iter().enumerate().filter(|(_, partitions)| **partitions > 0);
        let counts: Vec<String> =
            counts.map(|(live, partitions)| format!("{partitions} with {live}")).collect();
        format!(
            "partitions of keyspace {} by live replicas: {}",
            self.keyspaces.join(", "),
            counts.join(", ")
        )
    }
}

impl From<LiveReplicas> for LiveReplicasJson {
    fn from(live: LiveReplicas) -> LiveReplicasJson {
        let keyspaces = live.keyspaces.iter().map(ToString::to_string).collect();
        LiveReplicasJson { keyspaces, partitions: live.partitions, degraded: live.degraded }
    }
}
