//! Asks a node for its quarantined directories, before a step that would abandon their data.

use super::admin_request;
use anser_model::ring::NodeName;
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_quic::ClientConnection;
use anyhow::{Result, bail, ensure};

/// The paths of the quarantined directories that a node reports.
pub async fn list(connection: &ClientConnection, name: &NodeName) -> Result<Vec<String>> {
    let label = format!("node {name}");
    let reply = admin_request(connection, &label, AdminRequest::DescribeQuarantine).await?;
    let AdminReply::Quarantined(paths) = reply else {
        bail!("{label} sent an unexpected reply; check that all nodes run the same version");
    };
    Ok(paths)
}

/// Refuses a new cluster beside a node's quarantined directories.
pub fn require_none(name: &NodeName, paths: &[String]) -> Result<()> {
    ensure!(
        paths.is_empty(),
        "node {name} has quarantined data in {}; save it with `anser store salvage`; then start a member that \
         still has its data, or pass --ignore-quarantine to start an empty cluster",
        paths.join(", ")
    );
    Ok(())
}
