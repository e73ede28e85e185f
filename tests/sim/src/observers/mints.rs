//! Tracks coordinators' mint requests, and those whose outcome is in doubt.

use super::View;
use crate::actor::is_coordinator;
use crate::clients::{Awaited, ClientOperation};
use crate::invariants::in_doubt_mints_are_unknown;
use crate::recorder::Invariant;
use anser_model::RequestId;
use anser_proto::client::{ClientReply, ClientRequest};
use anser_proto::replicate::ReplicaRequest;
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role};
use std::collections::{BTreeMap, BTreeSet};

/// The mint requests in flight, by the coordinator's node and the request ID.
#[derive(Debug, Default)]
pub(crate) struct Mints {
    /// The operation IDs and recipients of the requests.
    asked: BTreeMap<(usize, RequestId), Vec<(OpId, Address)>>,
    /// Writes that may or may not have been minted, until their client gets a reply.
    open: BTreeSet<(usize, RequestId)>,
}

impl Mints {
    /// Observes a message from a coordinator.
    pub(super) fn observe_coordinator(&mut self, view: &mut View<'_>, n: usize, envelope: &Envelope) {
        let rid = match &envelope.body {
            Body::ForwardPut(put) => put.rid,
            Body::Replicate(
                ReplicaRequest::MintVersion { write, .. } | ReplicaRequest::MintRemote { write, .. },
            ) => write.rid,
            Body::ClientReply(reply) if envelope.to.role == Role::Session => {
                return self.observe_client_answered(view, n, envelope, reply);
            }
            _ => return,
        };
        self.asked.entry((n, rid)).or_default().push((envelope.op, envelope.to));
    }

    /// Checks a reply to a client's first attempt. The reply to a retry may be caused by an earlier attempt.
    fn observe_client_answered(
        &mut self,
        view: &mut View<'_>,
        n: usize,
        envelope: &Envelope,
        reply: &ClientReply,
    ) {
        let Some(client) = view.clients.get(envelope.to.slot as usize) else { return };
        let awaited = Awaited::Reply { node: n, seq: envelope.op.seq };
        let Some(delivery) = client.delivery.as_ref().filter(|delivery| delivery.awaited == awaited) else {
            return;
        };
        let Some(ClientOperation { request: ClientRequest::Put(put), .. }) = &client.current else { return };
        let rid = put.rid;
        self.asked.remove(&(n, rid));
        if self.open.remove(&(n, rid)) && delivery.attempts == 1 {
            let result = in_doubt_mints_are_unknown::check(&rid, &reply.outcome);
            view.recorder.verify(Invariant::InDoubtMintsAreUnknown, result);
        }
    }

    /// Observes a message to an actor: a crash or disk failure puts a requested mint in doubt.
    pub fn observe_answered(&mut self, n: usize, actor: usize, answer: &Envelope) {
        let in_doubt = matches!(answer.body, Body::Refused(Refusal::Crashed | Refusal::DiskFailed));
        if is_coordinator(actor) && in_doubt {
            let asked = (answer.op, answer.from);
            let mut known = self.asked.iter();
            if let Some((key, _)) = known.find(|((node, _), all)| *node == n && all.contains(&asked)) {
                self.open.insert(*key);
            }
        }
    }

    /// Forgets the mint requests of a coordinator that has crashed.
    pub fn forget(&mut self, n: usize) {
        self.asked.retain(|(node, _), _| *node != n);
        self.open.retain(|(node, _)| *node != n);
    }
}
