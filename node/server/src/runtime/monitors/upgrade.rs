//! Warns about members whose older release keeps the cluster at an older protocol version.

use crate::runtime::facts::Facts;
use crate::runtime::switchboard::Switchboard;
use anser_model::NodeId;
use anser_proto::Version;
use std::sync::Arc;
use std::time::Duration;

/// The time allowed for learning the members' versions before warning.
const WARN_AFTER: Duration = Duration::from_secs(30);

/// The members that are not known to support the newest protocol version.
fn old_members(facts: &Facts, me: NodeId) -> Vec<String> {
    let protocol = |node: &NodeId| *node == me || facts.peer_versions.get(node) == Some(&Version::NEWEST);
    let roster = facts.record.iter().flat_map(|record| &record.roster).map(|entry| entry.member.node);
    roster.filter(|node| !protocol(node)).map(|node| facts.name_of(&node)).collect()
}

/// Logs the old members once, unless the cluster reaches the newest version first.
pub(crate) async fn watch(switchboard: Arc<Switchboard>) {
    loop {
        tokio::time::sleep(WARN_AFTER).await;
        let facts = switchboard.peers().facts();
        if facts.cluster_version == Some(Version::NEWEST) {
            return;
        }
        let old = old_members(&facts, switchboard.me());
        if !old.is_empty() {
            tracing::warn!(
                "members not yet known to support protocol version {}: {}. The cluster keeps using its current protocol version \
                 until all members are upgraded",
                Version::NEWEST,
                old.join(", ")
            );
            return;
        }
    }
}
