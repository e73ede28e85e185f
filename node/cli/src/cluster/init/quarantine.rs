//! Asks a node for its quarantined directories, before a step that would abandon their data.

use super::admin_request;
use anser_model::ring::NodeName;
use anser_proto::Capability;
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_quic::ClientConnection;
use anyhow::{Result, bail, ensure};

/// How to initialize a cluster nevertheless.
pub const INIT_REMEDY: &str = "start a member that still has its data, or pass --ignore-quarantine to start \
    an empty cluster";
/// How to decommission a node nevertheless.
pub const REMOVAL_REMEDY: &str = "delete the directories and wait a few seconds, or keep its disk and omit \
    --keep-quarantined (in the Helm chart, set decommission.deleteVolumes=false)";

/// Whether the node's release reports its quarantined directories, and refuses a new cluster beside them.
pub fn is_guarded(connection: &ClientConnection) -> bool {
    connection.version().supports(Capability::DamageRecovery)
}

/// Fails if the node reports a quarantined directory.
pub async fn require_none(connection: &ClientConnection, name: &NodeName, remedy: &str) -> Result<()> {
    if !is_guarded(connection) {
        return Ok(());
    }
    let label = format!("node {name}");
    let reply = admin_request(connection, &label, AdminRequest::DescribeQuarantine).await?;
    let AdminReply::Quarantined(paths) = reply else {
        bail!("{label} sent an unexpected reply; check that all nodes run the same version");
    };
    ensure!(
        paths.is_empty(),
        "{label} has quarantined data in {}; save it with `anser store salvage`; then {remedy}",
        paths.join(", ")
    );
    Ok(())
}
