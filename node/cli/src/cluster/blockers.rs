//! Finds the reasons why a topology change cannot finish, for `cluster status`, `cluster ring` and the
//! commands that wait for rebalancing.

use anser_client::ring::{Blocker, Ring};
use anser_client::{Client, ClusterReply};
use anser_model::ring::SiteOutage;
use anser_proto::quorum::gossip::PeerState;

/// The blockers that follow from the ring, and the full disks that live members report.
pub(super) async fn find(client: &Client, cluster: &ClusterReply, ring: &Ring) -> Vec<Blocker> {
    let alive = || cluster.members.iter().filter(|member| member.state == PeerState::Alive);
    let full = client.full_disks(&alive().map(|member| member.node).collect()).await;
    let full = alive().filter(|member| full.contains(&member.node));
    let mut blockers = ring.blockers(cluster);
    blockers.extend(full.map(|member| Blocker::DiskFull { node: member.name.clone() }));
    blockers
}

/// One line per blocker, each with its remedy.
pub(super) fn lines(blockers: &[Blocker], outage: &SiteOutage) -> Vec<String> {
    blockers.iter().map(|blocker| format!("blocked: {}", outage.explain(blocker))).collect()
}

/// The known reasons for a stall. Asks every member, which needs an operator's certificate and may take
/// seconds.
pub(super) async fn diagnose(client: &Client, cluster: &ClusterReply, ring: &Ring) -> Vec<String> {
    let mut reasons = lines(&find(client, cluster, ring).await, &ring.site_outage(cluster));
    if reasons.is_empty() && client.losses().await.is_ok_and(|losses| !losses.is_empty()) {
        reasons.push(
            "blocked: replicas or votes were lost and cannot be rebuilt; see `anser cluster accept-loss`"
                .to_owned(),
        );
    }
    reasons
}
