//! Finds the members that refuse writes for lack of disk space.
//!
//! A node's repair status includes that flag, and reading the status starts no repair.

use crate::client::Client;
use crate::transport::peer::Peer;
use crate::transport::shared::ClientCore;
use anser_model::NodeId;
use anser_proto::Role;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::drivers::retry::Attempt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Time for a member to accept the connection and reply. Short, since a member that is down costs the caller
/// all of it.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

impl Client {
    /// Returns those of `members` that refuse writes because their disk is full or read-only.
    ///
    /// Omits members that do not reply within a second, or joined in the last few seconds.
    pub async fn full_disks(&self, members: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut requests = JoinSet::new();
        for peer in self.shared.view().peers.iter().filter(|peer| members.contains(&peer.node)) {
            let shared = Arc::clone(&self.shared);
            let peer = Arc::clone(peer);
            requests.spawn(async move {
                let is_full = tokio::time::timeout(REPLY_TIMEOUT, is_full(&shared, &peer)).await;
                is_full.unwrap_or(false).then_some(peer.node)
            });
        }
        requests.join_all().await.into_iter().flatten().collect()
    }
}

async fn is_full(shared: &ClientCore, peer: &Arc<Peer>) -> bool {
    let request = ClientRequest::Repair { begin: false, keyspace: None };
    let reply = shared.send(peer, Role::Syncer, request, REPLY_TIMEOUT).await;
    matches!(reply, Attempt::Done(Outcome::Repair(status)) if status.is_full)
}
