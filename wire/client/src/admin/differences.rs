//! The report of protocol version and clock differences between members.

use crate::client::Client;
use crate::operations::changes::{MEMBERS_KNOWN_WITHIN, PAUSE, RingError, older_than, order};
use crate::transport::shared::Shared;
use anser_model::NodeId;
use anser_proto::client::{ClientRequest, DifferencesReply, Failure, Outcome};
use anser_proto::retry::Attempt;
use anser_proto::{Capability, Role, Version};
use std::time::{Duration, Instant};

/// Time for a connected node to report its members' protocol versions.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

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
    /// The members that are not known to support [`KeyspaceHandle::replace`](crate::KeyspaceHandle::replace).
    /// [`Differences::old`] cannot decide that, since an older node does not count its own release as old.
    /// It takes a few seconds to confirm a list that is not empty.
    ///
    /// # Errors
    /// [`RingError::Unreachable`] or [`RingError::NotAllowed`].
    pub async fn members_without_replace(&self) -> Result<Vec<NodeId>, RingError> {
        confirmed_old_members(&self.shared, Capability::Replace).await
    }
}

/// The request that asks a node of version `node` for the members before version `needed`.
pub(crate) fn differences_request(node: Version, needed: Version) -> ClientRequest {
    match needed > Version::THREE && node.supports(Capability::VersionDifferences) {
        true => ClientRequest::DescribeDifferencesFrom(needed),
        false => ClientRequest::DescribeDifferences,
    }
}

/// Like [`old_members`], but gives nodes that have just started the time to learn the members' versions.
pub(crate) async fn confirmed_old_members(
    shared: &Shared,
    needed: Capability,
) -> Result<Vec<NodeId>, RingError> {
    let started = Instant::now();
    loop {
        let old = old_members(shared, needed).await?;
        if old.is_empty() || started.elapsed() >= MEMBERS_KNOWN_WITHIN {
            return Ok(old);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The members that are not known to support `needed`, according to the first node that replies.
pub(crate) async fn old_members(shared: &Shared, needed: Capability) -> Result<Vec<NodeId>, RingError> {
    for peer in order(shared) {
        let Some(version) = peer.version(&shared.endpoint).await else { continue };
        if !version.supports(needed) {
            let mut old = older_than(shared, needed.since()).await;
            old.extend(Some(peer.node).filter(|node| !old.contains(node)));
            return Ok(old);
        }
        let request = differences_request(version, needed.since());
        match shared.send(&peer, Role::Membership, request, REPLY_TIMEOUT).await {
            Attempt::Done(Outcome::Differences(reply)) => return Ok(reply.old),
            Attempt::Denied(Failure::NotAllowed) => return Err(RingError::NotAllowed),
            _ => {}
        }
    }
    Err(RingError::Unreachable)
}
