//! A build is sent only what its version has; what a new one adds begins once all members are known, durably, to speak it.

use anser_model::KeyState;
use anser_proto::gossip::Gossip;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::sync::SyncReply;
use anser_proto::{Body, Version};

/// The first version that has a message.
fn since(body: &Body) -> Version {
    match body {
        Body::Synced(SyncReply::PageInTransit | SyncReply::PageCancelled) => Version::THREE,
        Body::Gossip(Gossip::Compare | Gossip::Compared { .. })
        | Body::Replicated(
            ReplicaReply::DurableAll { .. } | ReplicaReply::Nodes { .. } | ReplicaReply::Range { .. },
        )
        | Body::Replicate(ReplicaRequest::ReadNodes { .. } | ReplicaRequest::ReadRange { .. })
        | Body::Sync(_)
        | Body::Synced(_) => Version::TWO,
        Body::Replicate(ReplicaRequest::StoreState { state, .. })
        | Body::Replicated(ReplicaReply::State { state, .. })
            if KeyState::decode(state).is_ok_and(|state| state.swept().is_some()) =>
        {
            Version::TWO
        }
        Body::Gossip(Gossip::RemovedWithProof { .. }) => Version::THREE,
        _ => Version::ONE,
    }
}

/// A message arrives at a node, where both ends speak `version`.
pub fn check(body: &Body, version: Version) -> Result<(), String> {
    if since(body) <= version {
        Ok(())
    } else {
        Err(format!("a node was told {body:?} on a connection that speaks version {version}"))
    }
}

/// A node says that all members speak `version`; the `oldest` that one speaks, and whether its own folder says so by then.
pub fn check_conclusion(version: Version, oldest: Version, durable: bool) -> Result<(), String> {
    if version <= oldest && durable {
        Ok(())
    } else {
        Err(format!("version {version} was begun while a member speaks {oldest}; durable: {durable}"))
    }
}
