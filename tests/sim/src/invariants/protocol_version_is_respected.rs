//! A node receives only messages of its protocol version. Features of a new version start only after all
//! members are durably known to support it.

use anser_proto::admin::AdminRequest;
use anser_proto::consensus::register::{RegisterAction, RegisterReply};
use anser_proto::quorum::sync::SyncReply;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Version};

/// The oldest protocol version at which a node may receive a message.
fn since(body: &Body) -> Version {
    match body {
        Body::ForwardExecute(execute) | Body::Detour(execute) if execute.request.extension.is_some() => {
            Version::SEVEN
        }
        Body::Replicate(ReplicaRequest::Register(request))
            if matches!(request.action, RegisterAction::AcceptFromReserve { .. }) =>
        {
            Version::SEVEN
        }
        Body::Replicate(ReplicaRequest::TrimContext { .. }) => Version::SEVEN,
        Body::Replicated(
            ReplicaReply::Register(RegisterReply::VotedWithoutRoom { .. })
            | ReplicaReply::Hidden
            | ReplicaReply::ListedWithResume(_),
        ) => Version::SEVEN,
        Body::Admin(AdminRequest::SampleRequests { .. }) => Version::SEVEN,
        Body::Synced(
            SyncReply::UsageReport(_) | SyncReply::UsageSummary(_) | SyncReply::FullKeyspaces(_),
        ) => Version::SEVEN,
        _ => Version::OLDEST,
    }
}

/// Checks a message on a connection that negotiated `version`.
pub fn check(body: &Body, version: Version) -> Result<(), String> {
    if since(body) <= version {
        Ok(())
    } else {
        Err(format!("a node received {body:?} on a connection with protocol version {version}"))
    }
}

/// I-320: checks a proposal that keeps a reply. `oldest` is the lowest version of any member.
pub fn check_kept_reply(oldest: Version) -> Result<(), String> {
    if oldest >= Version::SEVEN {
        Ok(())
    } else {
        Err(format!("a reply was kept while a member runs {oldest}"))
    }
}

/// Checks a node's adoption of the cluster protocol `version`. `oldest` is the lowest version of any member,
/// and `durable` whether the node's directory already records the adoption.
pub fn check_adoption(version: Version, oldest: Version, durable: bool) -> Result<(), String> {
    if version <= oldest && durable {
        Ok(())
    } else {
        Err(format!(
            "protocol version {version} was adopted while a member runs {oldest}; durable: {durable}"
        ))
    }
}
