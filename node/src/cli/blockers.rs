//! The reasons why a topology change does not finish, as `cluster status`, `cluster ring` and waiting commands report them.

use anser_client::ring::{Blocker, Ring};
use anser_client::{Client, ClusterReply};

/// One line per blocker, each with its remedy.
pub(super) fn lines(blockers: &[Blocker]) -> Vec<String> {
    blockers.iter().map(|blocker| format!("blocked: {blocker}")).collect()
}

/// The known reasons for a stall. Asks every member, which needs an operator's certificate and may take seconds.
pub(super) async fn diagnose(client: &Client, cluster: &ClusterReply, ring: &Ring) -> Vec<String> {
    let mut reasons = lines(&ring.blockers(cluster));
    if reasons.is_empty() && client.losses().await.is_ok_and(|losses| !losses.is_empty()) {
        reasons.push(
            "blocked: replicas or votes were lost and cannot be rebuilt; see `anser cluster accept-loss`"
                .to_owned(),
        );
    }
    reasons
}
