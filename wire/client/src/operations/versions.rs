//! Asks which members run a release that lacks a protocol version.

use super::changes::{MEMBERS_KNOWN_WITHIN, PAUSE, older_than, order};
use crate::error::RingError;
use crate::transport::cluster_version::WANTED_VERSION;
use crate::transport::shared::Shared;
use anser_model::NodeId;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::retry::Attempt;
use anser_proto::{Capability, Role, Version};
use std::time::{Duration, Instant};

/// Time for a connected node to report its members' protocol versions.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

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
    needed: Version,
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

/// A protocol version that every member supports. It is the oldest one if no node says within `timeout`.
pub(crate) async fn cluster_version(shared: &Shared, timeout: Duration) -> Version {
    if let Some(version) = shared.cluster_version.known() {
        return version;
    }
    let old = tokio::time::timeout(timeout, old_members(shared, WANTED_VERSION)).await;
    shared.cluster_version.learn(matches!(old, Ok(Ok(old)) if old.is_empty()))
}

/// The members that are not known to support `needed`, according to the first node that replies.
async fn old_members(shared: &Shared, needed: Version) -> Result<Vec<NodeId>, RingError> {
    for peer in order(shared) {
        let Some(version) = peer.version(&shared.endpoint).await else { continue };
        if version < needed {
            let mut old = older_than(shared, needed).await;
            old.extend(Some(peer.node).filter(|node| !old.contains(node)));
            return Ok(old);
        }
        let request = differences_request(version, needed);
        match shared.send(&peer, Role::Membership, request, REPLY_TIMEOUT).await {
            Attempt::Done(Outcome::Differences(reply)) => return Ok(reply.old),
            Attempt::Denied(Failure::NotAllowed) => return Err(RingError::NotAllowed),
            _ => {}
        }
    }
    Err(RingError::Unreachable)
}
