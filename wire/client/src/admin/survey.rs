//! Sends one request to every member, for answers that a single node cannot give.

use crate::transport::peer::Peer;
use crate::transport::shared::ClientCore;
use anser_model::ring::NodeName;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::drivers::retry::Attempt;
use anser_proto::{Role, Version};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Most waits for a connection to a member. A single wait is too short for a busy or distant one.
const DIAL_WAITS_MAX: u32 = 4;
/// Time for a connected member to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks all members concurrently. The outcome is `None` for a member that did not reply.
pub(crate) async fn ask_members(
    shared: &Arc<ClientCore>,
    role: Role,
    request: &ClientRequest,
) -> Vec<(NodeName, Option<Outcome>)> {
    let view = shared.view();
    let mut requests = JoinSet::new();
    for entry in &view.record.roster {
        let shared = Arc::clone(shared);
        let name = entry.name.clone();
        let request = request.clone();
        let peer = view.peer(&entry.member.node).cloned();
        requests.spawn(async move { (name, ask(&shared, peer, role, request).await) });
    }
    requests.join_all().await
}

/// Asks one member. `None` if it does not reply.
pub(super) async fn ask(
    shared: &ClientCore,
    peer: Option<Arc<Peer>>,
    role: Role,
    request: ClientRequest,
) -> Option<Outcome> {
    let peer = peer?;
    version_of(shared, &peer).await?;
    match shared.send(&peer, role, request, REPLY_TIMEOUT).await {
        Attempt::Done(outcome) => Some(outcome),
        _ => None,
    }
}

/// Connects to a member, and returns the connection's protocol version. `None` if it cannot be reached.
pub(super) async fn version_of(shared: &ClientCore, peer: &Arc<Peer>) -> Option<Version> {
    for _ in 0..DIAL_WAITS_MAX {
        if let Some(version) = peer.version(&shared.endpoint).await {
            return Some(version);
        }
    }
    None
}
