//! Warns about members whose older release keeps the cluster at an older protocol version.

use crate::runtime::status::facts::Known;
use crate::runtime::switchboard::Switchboard;
use anser_model::NodeId;
use anser_proto::Version;
use std::sync::Arc;
use std::time::Duration;

/// The time allowed for learning the members' versions before warning.
const UPGRADE_WITHIN: Duration = Duration::from_secs(30);

/// The members that are not known to support the newest protocol version.
fn old_members(known: &Known, me: NodeId) -> Vec<String> {
    let speaks = |node: &NodeId| *node == me || known.peers_speak.get(node) == Some(&Version::NEWEST);
    let roster = known.record.iter().flat_map(|record| &record.roster).map(|entry| entry.member.node);
    roster.filter(|node| !speaks(node)).map(|node| known.name_of(&node)).collect()
}

/// Logs the old members once, unless the cluster reaches the newest version first.
pub(crate) async fn watch(switchboard: Arc<Switchboard>) {
    loop {
        tokio::time::sleep(UPGRADE_WITHIN).await;
        let known = switchboard.peers().known();
        if known.cluster_speaks == Some(Version::NEWEST) {
            return;
        }
        let old = old_members(&known, switchboard.me());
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
