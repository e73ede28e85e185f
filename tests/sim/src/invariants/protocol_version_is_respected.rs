//! A node receives only messages of its protocol version. Features of a new version start only after all
//! members are durably known to support it.

use anser_proto::client::ClientRequest;
use anser_proto::consensus::register::{RegisterAction, RegisterReply};
use anser_proto::gateway::GatewayRequest;
use anser_proto::quorum::gossip::Gossip;
use anser_proto::quorum::sync::SyncReply;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Version};

/// The oldest protocol version at which a node may receive a message.
fn since(body: &Body) -> Version {
    match body {
        Body::Gossip(Gossip::HandedOff { .. } | Gossip::Withdraw(_)) => Version::SIX,
        Body::Gossip(gossip) if has_confirmations(gossip) => Version::SIX,
        Body::Replicate(ReplicaRequest::ReadHole(_)) | Body::Replicated(ReplicaReply::HolePage(_)) => {
            Version::SIX
        }
        Body::Replicate(ReplicaRequest::MintRemote { .. }) => Version::SIX,
        Body::Synced(SyncReply::Damage(_) | SyncReply::ExpiringClients(_)) => Version::SIX,
        Body::Client(ClientRequest::CatchUp(_) | ClientRequest::CopyKey(_)) => Version::SIX,
        Body::Client(ClientRequest::Feed(_) | ClientRequest::DescribeFeeds) => Version::SIX,
        Body::Gateway(GatewayRequest::DescribeSentinel) => Version::SIX,
        Body::Synced(SyncReply::CatchUpWanted(_) | SyncReply::CaughtUp { .. }) => Version::SIX,
        Body::Replicate(
            ReplicaRequest::PollShard(_) | ReplicaRequest::ListChanges(_) | ReplicaRequest::LookUpChanges(_),
        )
        | Body::Replicated(ReplicaReply::Polled(_) | ReplicaReply::Changes(_)) => Version::SIX,
        Body::ForwardExecute(execute) | Body::Detour(execute) if execute.request.extension.is_some() => {
            Version::SEVEN
        }
        Body::Replicate(ReplicaRequest::Register(request))
            if matches!(request.action, RegisterAction::AcceptFromReserve { .. }) =>
        {
            Version::SEVEN
        }
        Body::Replicated(ReplicaReply::Register(RegisterReply::VotedWithoutRoom { .. })) => Version::SEVEN,
        _ => Version::OLDEST,
    }
}

fn has_confirmations(gossip: &Gossip) -> bool {
    // A record starts with its format.
    let needs_them = |record: &[u8]| record.first().is_some_and(|format| *format >= 8);
    match gossip {
        Gossip::Accept { record, .. } => needs_them(record),
        Gossip::PushRing { records } => records.iter().any(|record| needs_them(record)),
        _ => false,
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

/// I-265: checks a proposal that holds a stream. `oldest` is the lowest version of any member.
pub fn check_stream(oldest: Version) -> Result<(), String> {
    if oldest >= Version::SIX {
        Ok(())
    } else {
        Err(format!("a stream was stored while a member runs {oldest}"))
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
