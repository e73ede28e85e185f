//! A replica that has lost its data serves no reads or pages, and neither mints, proposes nor votes, until it
//! is rebuilt.
//!
//! I-14: a replica acknowledges and returns data only in its current epoch. The simulator checks it only
//! indirectly. Also checked by `acks_survive_replica_loss`.

use anser_proto::consensus::register::RegisterReply;
use anser_proto::queries::pin::PinReply;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Envelope};

/// Checks a message from a rebuilding replica.
pub(crate) fn check(sent: &Envelope) -> Result<(), String> {
    // The rebuild compares the replica's own keys with those of a remote source. A sole replica reads
    // its own hidden entries once its loss is accepted.
    let is_own_range =
        matches!(sent.body, Body::Replicated(ReplicaReply::Range { .. } | ReplicaReply::HolePage(_)))
            && sent.to == sent.from;
    if is_own_range || is_silent(&sent.body) {
        return Ok(());
    }
    Err(format!("a rebuilding replica sent {:?}", sent.body))
}

/// Whether a message reveals nothing of a replica's data.
pub(super) fn is_silent(body: &Body) -> bool {
    let Body::Replicated(reply) = body else { return true };
    matches!(
        reply,
        ReplicaReply::Register(RegisterReply::OwnerChanged | RegisterReply::Waiters { .. })
            | ReplicaReply::Durable
            | ReplicaReply::DurableAll { .. }
            | ReplicaReply::InMemory
            | ReplicaReply::Hidden
            | ReplicaReply::Pin(
                PinReply::Shards(_)
                    | PinReply::Held(_)
                    | PinReply::Declined(_)
                    | PinReply::Kept
                    | PinReply::Gone
            )
            | ReplicaReply::Polled(_)
            | ReplicaReply::Armed
            | ReplicaReply::Journal(_)
            | ReplicaReply::Changed
    )
}
