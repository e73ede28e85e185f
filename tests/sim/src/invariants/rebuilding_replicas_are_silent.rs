//! A replica that has lost its data serves no reads or pages, and mints nothing, until it is rebuilt.

use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Envelope};

/// Checks a message from a rebuilding replica.
pub(crate) fn check(said: &Envelope) -> Result<(), String> {
    match &said.body {
        Body::Replicated(
            ReplicaReply::Minted { .. }
            | ReplicaReply::State { .. }
            | ReplicaReply::Digest { .. }
            | ReplicaReply::Page { .. }
            | ReplicaReply::Nodes { .. }
            | ReplicaReply::Range { .. },
        ) => Err(format!("a rebuilding replica sent {:?}", said.body)),
        _ => Ok(()),
    }
}
