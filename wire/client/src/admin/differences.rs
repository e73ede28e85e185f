//! The report of protocol version and clock differences between members.

use crate::client::Client;
use crate::error::{ClusterError, GetError, RingError};
use crate::transport::peer::Peer;
use crate::transport::routing::route;
use anser_model::NodeId;
use anser_proto::Version;
use anser_proto::client::{ClientRequest, DifferencesReply, Outcome};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The time to find a node with the newest protocol version.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Protocol version and clock differences between members, as seen by one node. Both lists are empty in a
/// healthy cluster. Returned by [`Client::differences`](crate::Client::differences).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Differences {
    /// Members that are not known to support the replying node's newest protocol version. They keep the
    /// cluster protocol version from rising.
    pub old: Vec<NodeId>,
    /// Members whose clocks are off by more than a second, with their offsets in milliseconds (positive if
    /// ahead). The reference is the majority's time or, without a majority, the replying node's.
    pub clocks_ahead_ms: Vec<(NodeId, i64)>,
    /// Whether the clocks of a majority of the members agree.
    pub clocks_agreed: bool,
}

impl From<DifferencesReply> for Differences {
    fn from(reply: DifferencesReply) -> Differences {
        let DifferencesReply { old, clocks_ahead_ms, clocks_agreed } = reply;
        Differences { old, clocks_ahead_ms, clocks_agreed }
    }
}

impl Client {
    /// Returns the members with an older protocol version or a skewed clock, as seen by one node. Returns
    /// `None` if no node is reachable.
    ///
    /// # Errors
    /// The same as for [`Client::cluster`].
    pub async fn differences(&self) -> Result<Option<Differences>, ClusterError> {
        self.shared.runtime.check_request().map_err(GetError::of)?;
        for peer in route::any_order(&self.shared.view(), &mut self.shared.random()) {
            if let Some(version) = peer.version(&self.shared.endpoint).await {
                // An older node finds no member older than itself, so the upgrade would look complete.
                let peer =
                    if version < Version::NEWEST { self.upgraded_peer().await.unwrap_or(peer) } else { peer };
                let request = ClientRequest::DescribeDifferencesFrom(Version::NEWEST);
                return match self.describe(&[peer], request).await? {
                    Outcome::Differences(reply) => Ok(Some(reply.into())),
                    other => Err(GetError::Nonsense(format!("{other:?}")).into()),
                };
            }
        }
        Ok(None)
    }

    /// The first node that answers with the newest protocol version.
    async fn upgraded_peer(&self) -> Option<Arc<Peer>> {
        let mut probes = JoinSet::new();
        for peer in &self.shared.view().peers {
            let peer = Arc::clone(peer);
            let shared = Arc::clone(&self.shared);
            probes.spawn(async move {
                let version = peer.version_within(&shared.endpoint, SEARCH_TIMEOUT).await;
                (version == Some(Version::NEWEST)).then_some(peer)
            });
        }
        while let Some(probe) = probes.join_next().await {
            if let Ok(Some(peer)) = probe {
                return Some(peer);
            }
        }
        None
    }

    /// The members that do not support [`KeyspaceHandle::replace`](crate::KeyspaceHandle::replace). The list
    /// is always empty, since this client needs release 0.6.0 or later on every member.
    pub async fn members_without_replace(&self) -> Result<Vec<NodeId>, RingError> {
        Ok(Vec::new())
    }
}
