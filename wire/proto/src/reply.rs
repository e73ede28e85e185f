//! Reply handling common to all sub-protocols: building a refusal, and recognizing pages and final replies.

use crate::envelope::{Body, Envelope, Refusal};
use crate::replicate::ReplicaReply;
use crate::sync::SyncReply;

impl Envelope {
    /// The reply that refuses this request.
    pub fn refusal(&self, why: Refusal) -> Envelope {
        Envelope {
            from: self.to,
            to: self.from,
            op: self.op,
            step: self.step,
            deadline: self.deadline,
            body: Body::Refused(why),
        }
    }
}

impl Body {
    /// Whether this is a page of keys for anti-entropy, hinted handoff, rebuild or rebalancing.
    pub fn is_page(&self) -> bool {
        matches!(self, Body::Replicated(ReplicaReply::Page { .. } | ReplicaReply::Range { .. }))
    }

    /// Whether this is the final reply to its request.
    pub fn is_final_reply(&self) -> bool {
        match self {
            // A mint gets two replies: `Minted`, then `Durable` or `InMemory`.
            Body::Replicated(ReplicaReply::Minted { .. }) | Body::Gossip(_) => false,
            Body::Replicated(ReplicaReply::Register(reply)) => !reply.precedes_durable(),
            Body::Synced(
                SyncReply::PageInTransit
                | SyncReply::PageCancelled
                | SyncReply::FetchingTree { .. }
                | SyncReply::TreeFetched { .. }
                | SyncReply::BacklogArriving
                | SyncReply::Condition(_),
            ) => false,
            Body::Replicated(
                ReplicaReply::Durable
                | ReplicaReply::DurableAll { .. }
                | ReplicaReply::InMemory
                | ReplicaReply::State { .. }
                | ReplicaReply::Digest { .. }
                | ReplicaReply::Page { .. }
                | ReplicaReply::Nodes { .. }
                | ReplicaReply::Keys(_)
                | ReplicaReply::Applied(_)
                | ReplicaReply::Stamp { .. }
                | ReplicaReply::Range { .. },
            )
            | Body::ForwardPutReply(_)
            | Body::ClientReply(_)
            | Body::AdminReply(_)
            | Body::Refused(_)
            | Body::Synced(_) => true,
            Body::Replicate(_)
            | Body::ForwardPut(_)
            | Body::ForwardExecute(_)
            | Body::Client(_)
            | Body::Admin(_)
            | Body::Sync(_)
            | Body::Relay(_) => false,
        }
    }
}
