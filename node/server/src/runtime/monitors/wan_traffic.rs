//! Samples the network's byte counts, from which the traffic per data centre is computed.

use crate::metrics::WAN_SAMPLE_INTERVAL;
use crate::runtime::switchboard::Switchboard;
use anser_quic::NetworkHandle;
use std::sync::Arc;

/// Samples until the task is aborted.
pub(crate) async fn watch(switchboard: Arc<Switchboard>, network: NetworkHandle) {
    loop {
        switchboard.meter().sample_traffic(&network.stats().peers.totals());
        tokio::time::sleep(WAN_SAMPLE_INTERVAL).await;
    }
}
