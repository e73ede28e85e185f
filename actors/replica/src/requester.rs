//! The return address of a request, and the origin of a reply.

use anser_machine::{Now, Outbox};
use anser_model::{NodeId, PartitionId, RingVersion};
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Tick};

/// The header of a request, kept until the request is answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requester {
    pub from: Address,
    pub to: Address,
    pub op: OpId,
    /// The epoch of the request. The reply carries the same epoch, even if the ring has changed since.
    pub ring_version: RingVersion,
    /// When the requester stops waiting.
    pub deadline: Tick,
    pub partition: PartitionId,
}

impl Requester {
    /// Replies to a [`anser_proto::replicate::ReplicaRequest`].
    pub fn reply(&self, reply: ReplicaReply, out: &mut Outbox) {
        self.respond(Body::Replicated(reply), out);
    }

    /// Replies with any message.
    pub fn respond(&self, body: Body, out: &mut Outbox) {
        out.send(self.envelope(self.ring_version, body));
    }

    /// Refuses the request, and reports `ring_version` as the replica's ring version.
    pub fn refuse(&self, refusal: Refusal, ring_version: RingVersion, out: &mut Outbox) {
        out.send(self.envelope(ring_version, Body::Refused(refusal)));
    }

    pub fn has_expired(&self, now: Now) -> bool {
        self.deadline < now.tick
    }

    fn envelope(&self, ring_version: RingVersion, body: Body) -> Envelope {
        Envelope { from: self.to, to: self.from, op: self.op, ring_version, deadline: self.deadline, body }
    }
}

/// A reply to one of the shard's own requests.
pub(crate) struct ShardResponse {
    pub op: OpId,
    pub from: NodeId,
    pub reply: Body,
}
