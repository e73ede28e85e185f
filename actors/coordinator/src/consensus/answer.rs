//! The replies that calls and proposers await.

use anser_model::GcGeneration;
use anser_proto::client::ClientReply;
use anser_proto::consensus::register::RegisterReply;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Refusal};
use bytes::Bytes;

#[derive(Debug)]
pub(super) enum Answer {
    Register(RegisterReply),
    /// The local replica has synced the result of `Propose`.
    Durable,
    /// Another replica's answer to a fast read.
    Digest(u64, GcGeneration),
    /// The local replica's state of a page.
    State(Bytes),
    /// Another proposer's answer to a forwarded request.
    Forwarded(ClientReply),
    /// That proposer has found the key locked, and its answer follows.
    Blocked,
    Refused(Refusal),
}

impl Answer {
    /// `None` for a message that answers no request of this module.
    pub fn of(body: Body) -> Option<Answer> {
        match body {
            Body::Replicated(ReplicaReply::Register(reply)) => Some(Answer::Register(reply)),
            Body::Replicated(ReplicaReply::Durable) => Some(Answer::Durable),
            Body::Replicated(ReplicaReply::Digest { digest, gc_generation }) => {
                Some(Answer::Digest(digest, gc_generation))
            }
            Body::Replicated(ReplicaReply::State { state, .. }) => Some(Answer::State(state)),
            Body::ForwardPutReply(reply) => Some(Answer::Forwarded(reply)),
            Body::Blocked => Some(Answer::Blocked),
            Body::Refused(refusal) => Some(Answer::Refused(refusal)),
            _ => None,
        }
    }
}
