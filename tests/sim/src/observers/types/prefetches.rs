//! Matches a forwarded update with the probe that asked its executor for a prefetch.
//!
//! The update counts as having reached the executor with that probe, but only if the probe's sender already
//! had the update. Any other update still needs a read that began after its own arrival (I-253).

use super::TypedKeys;
use crate::observers::View;
use crate::recorder::Situation;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::{Address, Envelope, OpId};
use std::collections::HashMap;

/// The low bits of a sequence number, in which a probe and its update differ.
const ATTEMPT_BITS: u32 = 8;

/// The probes that no update has followed yet, by sender, receiver and operation.
pub(super) type SentProbes = HashMap<(Address, Address, OpId), SentProbe>;

/// The situation in which a probe was sent.
#[derive(Debug)]
pub(super) struct SentProbe {
    /// The requests for its key that had reached the sender, and had not been answered.
    requests: Vec<usize>,
    /// The number of reads of its key that the executor had sent.
    reads: u64,
}

impl TypedKeys {
    /// Observes a probe or an update that one coordinator sends to another.
    pub(super) fn observe_forward(
        &mut self,
        view: &mut View<'_>,
        envelope: &Envelope,
        execute: &ExecuteRequest,
    ) {
        let sender = view.oracle.node(&envelope.from.node);
        let executor = view.oracle.node(&envelope.to.node);
        let op = OpId { seq: envelope.op.seq >> ATTEMPT_BITS, ..envelope.op };
        let id = (envelope.from, envelope.to, op);
        if execute.is_probe() && execute.read_level.is_some() {
            let Some(keyspace) = view.oracle.newest.keyspace(&execute.keyspace) else { return };
            let Some(slot) = view.oracle.typed_slot(keyspace.id, &execute.key) else { return };
            let mut requests = Vec::new();
            for (number, request) in view.oracle.types.requests.iter().enumerate() {
                let is_open = request.slot == slot && request.replies.is_empty();
                if is_open && request.arrivals.iter().any(|(node, _)| *node == sender) {
                    requests.push(number);
                }
            }
            let reads = self.reads.get(&(executor, slot)).copied().unwrap_or(0);
            self.probes.insert(id, SentProbe { requests, reads });
        } else if let Some(probe) = self.probes.remove(&id)
            && let Some(number) = view.oracle.types.request_with(&execute.request.commands)
            && probe.requests.contains(&number)
        {
            view.recorder.sometimes(Situation::PrefetchRequested);
            view.oracle.types.requests[number].arrivals.push((executor, probe.reads));
        }
    }
}
