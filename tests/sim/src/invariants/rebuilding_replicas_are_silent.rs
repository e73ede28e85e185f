//! A replica that has lost its data serves no reads or pages, and neither mints, proposes nor votes, until it
//! is rebuilt.

use anser_proto::register::RegisterReply;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Envelope};

/// Checks a message from a rebuilding replica.
pub(crate) fn check(sent: &Envelope) -> Result<(), String> {
    match &sent.body {
        // The rebuild compares the replica's own keys with those of a remote source.
        Body::Replicated(ReplicaReply::Range { .. }) if sent.to == sent.from => Ok(()),
        Body::Replicated(ReplicaReply::Register(RegisterReply::OwnerChanged)) => Ok(()),
        Body::Replicated(
            ReplicaReply::Durable | ReplicaReply::DurableAll { .. } | ReplicaReply::InMemory,
        ) => Ok(()),
        // These carry no data.
        Body::Replicated(ReplicaReply::Armed | ReplicaReply::Changed) => Ok(()),
        Body::Replicated(_) => Err(format!("a rebuilding replica sent {:?}", sent.body)),
        _ => Ok(()),
    }
}
