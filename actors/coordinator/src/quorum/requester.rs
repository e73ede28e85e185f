//! The client or coordinator that awaits a request's outcome, and the metrics of answered requests.

use crate::config::SAMPLED_WRITES_ONE_IN;
use crate::quorum::failure::outcome_kind;
use crate::quorum::operation::Cx;
use crate::quorum::shedding::Permit;
use crate::quorum::view::{View, answer_by};
use alloc::boxed::Box;
use anser_machine::{Count, Op, Outbox, Timeline, WriteTimes};
use anser_model::KeyspaceId;
use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick};

/// The sender of a request, and the labels for its metrics.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requester {
    pub address: Address,
    pub op: OpId,
    pub deadline: Tick,
    pub since: Tick,
    /// The wait in the mailbox before `since`, in microseconds.
    pub mailbox_us: u32,
    pub kind: Op,
    pub keyspace: Option<KeyspaceId>,
    /// The payload size of a client's request.
    pub request_bytes: usize,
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
        self.answer_write(outcome, None, cx);
    }

    /// Like [`Requester::answer`], for a request that may have been a put at the local replica.
    pub fn answer_write(self, outcome: Outcome, write: Option<WriteTimes>, cx: &mut Cx<'_>) {
        self.report_timeline(&outcome, write, cx);
        if let Some(permit) = self.permit {
            cx.view.shedder.finish(permit, self.since, answer_by(self.since, self.deadline), cx.now.tick);
        }
        if self.is_client() {
            if matches!(&outcome, Outcome::Failed(failure) if is_shortfall(failure)) {
                cx.out.count(Count::QuorumShortfall(self.kind));
            }
            cx.out.count(Count::Request {
                op: self.kind,
                keyspace: self.keyspace,
                outcome: outcome_kind(&outcome),
                us: cx.now.tick.since_us(self.since),
                request_bytes: self.request_bytes,
                reply_bytes: outcome.payload_bytes(),
            });
        }
        self.reply(outcome, cx.view, cx.out);
    }

    /// Reports the request's timeline if it is sampled or slow. A forwarded put is reported here too, since
    /// only the coordinator that replicates it sees its stages.
    fn report_timeline(&self, outcome: &Outcome, write: Option<WriteTimes>, cx: &mut Cx<'_>) {
        cx.view.local_writes += u64::from(write.is_some());
        let is_sampled = write.is_some() && cx.view.local_writes.is_multiple_of(SAMPLED_WRITES_ONE_IN);
        let mailbox_us = u64::from(self.mailbox_us);
        let us = mailbox_us.saturating_add(cx.now.tick.since_us(self.since));
        let is_slow = cx.view.config.slow_request_us.is_some_and(|slow_us| us >= slow_us);
        if is_sampled || (is_slow && (self.is_client() || write.is_some())) {
            cx.out.count(Count::Timeline(Box::new(Timeline {
                op: self.kind,
                keyspace: self.keyspace,
                outcome: outcome_kind(outcome),
                is_forwarded: !self.is_client(),
                is_sampled,
                is_slow,
                mailbox_us,
                started: self.since,
                write,
                answered: cx.now.tick,
            })));
        }
    }

    /// Sends the reply without counting the request.
    pub fn reply(self, outcome: Outcome, view: &View, out: &mut Outbox) {
        if matches!(&outcome, Outcome::Failed(failure) if failure.is_damaged_key()) {
            return self.refuse(Refusal::Lost, view, out);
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

/// Whether a request failed because too few replicas served it.
fn is_shortfall(failure: &Failure) -> bool {
    matches!(failure, Failure::Unknown { .. } | Failure::Unavailable { .. }) || failure.is_damaged_key()
}
