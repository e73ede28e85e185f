//! Finds the members that refuse writes for lack of disk space.
//!
//! A node's repair status includes that flag, and reading the status starts no repair.

use crate::attempt;
use crate::changes::is_old;
use crate::client::Shared;
use crate::peer::Peer;
use crate::pursuit::Answer;
use anser_model::NodeId;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::{Body, Role};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Time for a member to accept the connection and reply. Short, since a member that is down costs the caller all of it.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks the given members concurrently.
pub(crate) async fn full_members(shared: &Arc<Shared>, members: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let mut requests = JoinSet::new();
    for peer in shared.view().peers.iter().filter(|peer| members.contains(&peer.node)) {
        let (shared, peer) = (Arc::clone(shared), Arc::clone(peer));
        requests.spawn(async move {
            let is_full = tokio::time::timeout(REPLY_TIMEOUT, is_full(&shared, &peer)).await;
            is_full.unwrap_or(false).then_some(peer.node)
        });
    }
    requests.join_all().await.into_iter().flatten().collect()
}

async fn is_full(shared: &Shared, peer: &Arc<Peer>) -> bool {
    if is_old(shared, peer).await {
        return false;
    }
    let body = Body::Client(ClientRequest::Repair { begin: false, keyspace: None });
    let reply = peer.call(&shared.endpoint, Role::Syncer, body, REPLY_TIMEOUT).await;
    matches!(attempt::answer(reply).0, Answer::Done(Outcome::Repair(status)) if status.is_full)
}
