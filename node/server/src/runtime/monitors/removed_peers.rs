//! Has the network forget the nodes that the cluster has removed.
//!
//! This repeats, since a removed node may still be connected, or connect again to learn of its removal.

use crate::runtime::switchboard::Switchboard;
use anser_quic::NetworkHandle;
use std::sync::Arc;
use std::time::Duration;

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(30);

/// Checks until the task is aborted.
pub(crate) async fn watch(switchboard: Arc<Switchboard>, network: NetworkHandle) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if let Some(record) = switchboard.peers().facts().record {
            network.forget_peers(|node| record.has_removed(node));
        }
    }
}
