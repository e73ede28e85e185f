//! The client or coordinator that awaits a request's outcome, and the metrics of answered requests.

use crate::failure::outcome_kind;
use crate::operation::Cx;
use crate::shedding::Permit;
use crate::view::{View, answer_by};
use anser_machine::{Count, Op, Outbox};
use anser_model::KeyspaceId;
use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::{Address, Body, Capability, Envelope, OpId, Refusal, Role, Tick};

/// The sender of a request, and the labels for its metrics.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requester {
    pub address: Address,
    pub op: OpId,
    pub deadline: Tick,
    pub since: Tick,
    pub kind: Op,
    pub keyspace: Option<KeyspaceId>,
    /// Set for an admitted client request, which must end with [`Requester::answer`].
    pub permit: Option<Permit>,
    /// Whether the sender cannot reach the key's proposer, and asks this coordinator to route the request.
    pub is_detour: bool,
}

impl Requester {
    pub fn is_client(&self) -> bool {
        self.address.role == Role::Session
    }

    /// Whether the request comes from another node's coordinator.
    pub fn is_peer(&self, view: &View) -> bool {
        !self.is_client() && self.address.node != view.config.me
    }

    /// Sends the reply. A forwarded request is counted only by the coordinator that the client contacted.
    pub fn answer(self, outcome: Outcome, cx: &mut Cx<'_>) {
        if let Some(permit) = self.permit {
            cx.view.shedder.finish(permit, self.since, answer_by(self.since, self.deadline), cx.now.tick);
        }
        if self.is_client() {
            if let Outcome::Failed(Failure::Unknown { .. } | Failure::Unavailable { .. }) = &outcome {
                cx.out.count(Count::QuorumShortfall(self.kind));
            }
            let us = cx.now.tick.since_us(self.since);
            let outcome = outcome_kind(&outcome);
            cx.out.count(Count::Request { op: self.kind, keyspace: self.keyspace, outcome, us });
        }
        self.reply(outcome, cx.view, cx.out);
    }

    /// Sends the reply without counting the request.
    pub fn reply(self, mut outcome: Outcome, view: &View, out: &mut Outbox) {
        // The reply may pass through another member.
        if let Outcome::Failed(failure) = &mut outcome
            && !view.supports(Capability::Objections)
        {
            failure.replace_objection_with_text();
        }
        let reply = ClientReply { clock: view.clock(), outcome };
        self.send(
            if self.is_client() { Body::ClientReply(reply) } else { Body::ForwardPutReply(reply) },
            view,
            out,
        );
    }

    pub fn refuse(self, refusal: Refusal, view: &View, out: &mut Outbox) {
        self.send(Body::Refused(refusal), view, out);
    }

    pub fn send(self, body: Body, view: &View, out: &mut Outbox) {
        out.send(Envelope {
            from: view.address(),
            to: self.address,
            op: self.op,
            ring_version: view.ring_version(),
            deadline: self.deadline,
            body,
        });
    }
}
