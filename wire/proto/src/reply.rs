//! Reply handling common to all sub-protocols: building a refusal, and recognizing pages and final replies.

use crate::envelope::{Body, Envelope, Refusal};
use crate::replicate::ReplicaReply;

impl Envelope {
    /// The reply that refuses this request.
    pub fn refusal(&self, why: Refusal) -> Envelope {
        Envelope {
            from: self.to,
            to: self.from,
            op: self.op,
            ring_version: self.ring_version,
            deadline: self.deadline,
            body: Body::Refused(why),
        }
    }
}

impl Body {
    /// Whether this is a page of keys for anti-entropy, hinted handoff, rebuild or rebalancing.
    pub fn is_page(&self) -> bool {
        matches!(self, Body::Replicated(reply) if reply.page_entries().is_some())
    }

    /// Whether this is the final reply to its request.
    pub fn is_final_reply(&self) -> bool {
        match self {
            Body::Gossip(_) | Body::Blocked | Body::Indirect(_) | Body::Replicated(ReplicaReply::Changed) => {
                false
            }
            Body::Replicated(reply) => !reply.precedes_durable(),
            Body::Synced(reply) => !reply.is_notice(),
            body => !body.is_request(),
        }
    }
}
