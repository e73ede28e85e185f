//! A node receives only messages of its protocol version. Features of a new version start only after all
//! members are durably known to support it.

use anser_model::KeyState;
use anser_proto::gossip::Gossip;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::sync::SyncReply;
use anser_proto::{Body, Refusal, Version};

/// The protocol version that introduced a message.
fn since(body: &Body) -> Version {
    match body {
        Body::Synced(
            SyncReply::PageInTransit
            | SyncReply::PageCancelled
            | SyncReply::FetchingTree { .. }
            | SyncReply::TreeFetched { .. }
            | SyncReply::BacklogArriving
            | SyncReply::Condition(_),
        ) => Version::THREE,
        Body::Gossip(Gossip::QueryClock | Gossip::QueryClockReply { .. })
        | Body::Replicated(
            ReplicaReply::DurableAll { .. } | ReplicaReply::Nodes { .. } | ReplicaReply::Range { .. },
        )
        | Body::Replicate(ReplicaRequest::ReadNodes { .. } | ReplicaRequest::ReadRange { .. })
        | Body::Sync(_)
        | Body::Synced(_) => Version::TWO,
        Body::Replicate(ReplicaRequest::StoreState { state, .. })
        | Body::Replicated(ReplicaReply::State { state, .. })
            if KeyState::decode(state).is_ok_and(|state| state.watermark().is_some()) =>
        {
            Version::TWO
        }
        Body::Replicate(ReplicaRequest::ListKeys(_)) | Body::Replicated(ReplicaReply::Keys(_)) => {
            Version::THREE
        }
        Body::Gossip(Gossip::RemovedWithProof { .. } | Gossip::PushRingDelta { .. })
        | Body::Relay(_)
        | Body::ForwardExecute(_)
        | Body::Replicate(ReplicaRequest::Register(_))
        | Body::Replicated(ReplicaReply::Register(_))
        | Body::Refused(Refusal::Lost) => Version::THREE,
        _ => Version::ONE,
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
