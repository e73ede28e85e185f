//! Asks every live member for the sizes of its keyspaces, and adds them up.

use super::survey;
use crate::client::Client;
use crate::transport::peer::Peer;
use crate::transport::shared::ClientCore;
use anser_model::KeyspaceName;
use anser_model::ring::NodeName;
use anser_proto::client::{ClientRequest, ClusterReply, Outcome};
use anser_proto::keyspace_limit::{KeyspaceLimit, KeyspaceSize};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::{Capability, Role};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::JoinSet;

/// The result of [`Client::keyspace_sizes`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyspaceSizes {
    /// The estimated bytes on disk of each keyspace, over all its replicas. Empty if no member has replied.
    pub bytes: BTreeMap<KeyspaceName, u64>,
    /// The keyspaces that refuse writes because they have reached a limit on some member. If both limits are
    /// reached, this is the quota.
    pub full: BTreeMap<KeyspaceName, KeyspaceLimit>,
    /// The members that the sums omit, sorted: they are down, did not reply, or run a release before 0.7.0.
    pub omitted: Vec<NodeName>,
}

impl Client {
    /// Sums the size of each keyspace over the members that `cluster` does not list as dead. Recent writes
    /// count once they are flushed from memory to tables.
    pub async fn keyspace_sizes(&self, cluster: &ClusterReply) -> KeyspaceSizes {
        let view = self.shared.view();
        let mut requests = JoinSet::new();
        for member in &cluster.members {
            let shared = Arc::clone(&self.shared);
            let name = member.name.clone();
            let peer = view.peer(&member.node).filter(|_| member.state != PeerState::Dead).cloned();
            requests.spawn(async move { (name, ask(&shared, peer).await) });
        }
        let mut total = KeyspaceSizes::default();
        for (name, reply) in requests.join_all().await {
            let Some(sizes) = reply else {
                total.omitted.push(name);
                continue;
            };
            for KeyspaceSize { name: keyspace, bytes, reached } in sizes {
                if let Some(limit) = reached {
                    let known = total.full.entry(keyspace.clone()).or_insert(limit);
                    *known = limit.min(*known);
                }
                let sum = total.bytes.entry(keyspace).or_default();
                *sum = sum.saturating_add(bytes);
            }
        }
        total.omitted.sort();
        total
    }
}

async fn ask(shared: &ClientCore, peer: Option<Arc<Peer>>) -> Option<Vec<KeyspaceSize>> {
    // An older node could not decode the request.
    if !survey::version_of(shared, peer.as_ref()?).await?.supports(Capability::UsageReports) {
        return None;
    }
    match survey::ask(shared, peer, Role::Membership, ClientRequest::DescribeKeyspaceSizes).await? {
        Outcome::KeyspaceSizes(sizes) => Some(sizes),
        _ => None,
    }
}
