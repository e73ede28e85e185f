//! Reports a data centre, zone or weight in `node.toml` that differs from the ring record.
//!
//! These settings are read when a node joins. From then on the ring is authoritative, since all nodes must
//! agree on placement.

use crate::config::NodeConfig;
use crate::runtime::switchboard::Switchboard;
use anser_model::ring::RosterEntry;
use std::sync::Arc;
use std::time::Duration;

/// How often a starting or joining node looks for its entry in the ring.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Logs the differences once, as soon as this node is a member.
pub(crate) async fn watch(config: NodeConfig, switchboard: Arc<Switchboard>) {
    loop {
        let record = switchboard.peers().facts().record;
        if let Some(entry) = record.as_ref().and_then(|record| record.entry(&switchboard.me())) {
            return report(&config, entry);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn report(config: &NodeConfig, entry: &RosterEntry) {
    let rejoin = "remove the node and join it again with a new key";
    let reweigh = format!("run `anser cluster weight {} {}`", entry.name, config.weight.get());
    for (setting, configured, in_ring, remedy) in [
        ("dc", config.dc.to_string(), entry.dc.to_string(), rejoin),
        ("zone", config.zone.to_string(), entry.zone.to_string(), rejoin),
        ("weight", config.weight.get().to_string(), entry.weight.get().to_string(), &reweigh),
    ] {
        if configured != in_ring {
            tracing::warn!(
                "[node] {setting} is {configured} in the configuration but {in_ring} in the ring; the ring's value is used. \
                 Set it to {in_ring}, or to change the ring, {remedy}"
            );
        }
    }
}
