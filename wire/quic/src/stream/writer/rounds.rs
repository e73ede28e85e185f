//! Recognizes the large messages of consensus that need not be sent.
//!
//! A proposal is its key's whole state. A proposer repeats it while a replica is silent, and starts the next
//! round once a quorum has voted. On a slow link, the repetitions and the proposals for a replica outside the
//! quorum would form a backlog, which delays every later round. Consensus tolerates the loss of any message.

use anser_model::{Key, KeyspaceId};
use anser_proto::consensus::register::RegisterAction;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Address, Body, Envelope, OpId};

/// Identifies a proposal, or a reply to a proposer.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RoundMessage {
    from: Address,
    to: Address,
    op: OpId,
    /// The key of a proposal; `None` for a reply.
    proposed: Option<(KeyspaceId, Key)>,
}

impl RoundMessage {
    /// `None` for any other message.
    pub fn of(envelope: &Envelope) -> Option<RoundMessage> {
        let proposed = match &envelope.body {
            Body::Replicate(ReplicaRequest::Register(request)) => match request.action {
                RegisterAction::Accept { .. } | RegisterAction::AcceptFromReserve { .. } => {
                    Some((request.place.keyspace, request.key.clone()))
                }
                _ => return None,
            },
            Body::Replicated(ReplicaReply::Register(_)) => None,
            _ => return None,
        };
        Some(RoundMessage { from: envelope.from, to: envelope.to, op: envelope.op, proposed })
    }

    /// Whether this is a later proposal of the same proposer, which ignores the votes on the `earlier` one.
    pub fn supersedes(&self, earlier: &RoundMessage) -> bool {
        self.proposed.is_some()
            && self.proposed == earlier.proposed
            && self.from == earlier.from
            && self.op != earlier.op
    }
}
