//! Observes typed keys in available keyspaces.
//!
//! [`batches`] observes the replicas that execute commands, [`states`] checks every state that is stored or
//! sent, [`stubs`] checks shrinking, and [`writers`] follows syncs and writer IDs. [`prefetches`] matches
//! updates with their probes, and [`answered`] compares `Set`s with the earlier answers of their nodes.

mod answered;
mod batches;
mod prefetches;
pub(crate) mod states;
mod stubs;
pub(crate) mod writers;

use super::View;
use crate::invariants::{merges_are_lawful, requests_are_atomic, stamps_are_durable};
use crate::network::replicated_write;
use crate::recorder::{Invariant, Situation};
use anser_machine::Lsn;
use anser_model::merkle::Fingerprint;
use anser_model::state::Write;
use anser_model::{KeyState, RequestId, RingVersion};
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::types::update::ApplyCommands;
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};
use std::collections::HashMap;
use std::rc::Rc;

/// The requests for typed keys that replicas have received.
#[derive(Debug, Default)]
pub(crate) struct TypedKeys {
    /// The batches that are neither executed nor answered, oldest first.
    batches: Vec<ReceivedBatch>,
    answered: answered::AnsweredWrites,
    mints: HashMap<RequestId, Write>,
    /// The slot of the batch that the last append has executed.
    executed: Option<usize>,
    /// The number of reads that coordinators have sent, by node and slot.
    reads: HashMap<(usize, usize), u64>,
    probes: prefetches::SentProbes,
    /// The slot of each unanswered request whose reply has a state, by node, sender and operation.
    slots: HashMap<(usize, Address, OpId), usize>,
}

#[derive(Debug)]
struct ReceivedBatch {
    node: usize,
    slot: usize,
    /// The node's boot, and the generation of its replica actor.
    receiver: (u32, u32),
    arrival: Arrival,
    op: OpId,
    epoch: RingVersion,
    request: ApplyCommands,
}

/// The virtual time at which a replica received a batch, and the batch's deadline on that replica's clock.
#[derive(Clone, Copy, Debug)]
struct Arrival {
    at: u64,
    deadline: Tick,
}

/// One log record of a typed key.
#[derive(Clone, Copy)]
struct Append<'a> {
    pub node: usize,
    pub slot: usize,
    pub lsn: Lsn,
    pub before: &'a KeyState,
    pub after: &'a Rc<KeyState>,
}

impl TypedKeys {
    /// Observes a log record of a typed key.
    pub(super) fn observe_append(
        &mut self,
        view: &mut View<'_>,
        node: usize,
        slot: usize,
        lsn: Lsn,
        before: &KeyState,
        after: &Rc<KeyState>,
    ) {
        if **after == KeyState::default() {
            return states::observe_typed_erase(view, node, slot, before);
        }
        self.observe_change(view, Append { node, slot, lsn, before, after });
        stubs::observe_append(view, Append { node, slot, lsn, before, after });
        let history = view.oracle.types.key_mut(slot);
        let durable = stamps_are_durable::check(history, after, Some(node));
        let fingerprint = Fingerprint::of(&[], after).0;
        let same_fingerprint = history.by_fingerprint.insert(fingerprint, Rc::clone(after));
        view.recorder.verify(Invariant::StampsAreDurable, durable);
        if same_fingerprint.as_ref() == Some(after) {
            return;
        }
        let history = view.oracle.types.key_mut(slot);
        let same_digest = history.by_digest.insert(after.digest(), Rc::clone(after));
        let whole = requests_are_atomic::check(history, after);
        view.recorder.verify(Invariant::RequestsAreAtomic, whole);
        for (hash, earlier) in [("fingerprint", same_fingerprint), ("digest", same_digest)] {
            view.recorder.verify(
                Invariant::MergesAreLawful,
                merges_are_lawful::check_hash(hash, after, earlier.as_deref()),
            );
        }
        states::verify_views(view, node, slot, after);
    }

    /// Observes a message that an actor of node `n` sends.
    pub(super) fn observe_message(&mut self, view: &mut View<'_>, n: usize, envelope: &Envelope) {
        view.oracle.types.clocks.note_system(n, view.nodes[n].wall_offset_ms);
        if view.profile.has_lone_sets {
            self.answered.observe_message(view, n, envelope);
        }
        let mut asked = None;
        if envelope.from.role == Role::Replica && !envelope.body.is_request() {
            let request = (n, envelope.to, envelope.op);
            asked = self.slots.get(&request).copied();
            if asked.is_some() && envelope.body.is_final_reply() {
                self.slots.remove(&request);
                self.forget_batch(n, envelope.op);
            }
        }
        match &envelope.body {
            Body::Replicated(ReplicaReply::State { state, .. } | ReplicaReply::Minted { state, .. }) => {
                states::verify_sent(view, n, asked, state);
            }
            Body::Replicated(ReplicaReply::Applied(applied)) => {
                states::verify_sent(view, n, asked, &applied.state)
            }
            Body::Replicated(reply) if let Some(entries) = reply.page_entries() => {
                for entry in entries {
                    states::verify_sent(
                        view,
                        n,
                        view.oracle.typed_slot(entry.place.keyspace, &entry.place.key),
                        &entry.state,
                    );
                }
            }
            Body::Replicate(
                ReplicaRequest::StoreState { place, key, state }
                | ReplicaRequest::PurgeState { place, key, state },
            ) => states::verify_sent(view, n, view.oracle.typed_slot(place.keyspace, key), state),
            Body::Replicate(ReplicaRequest::ReadState { place, key, .. }) => {
                if let Some(slot) = view.oracle.typed_slot(place.keyspace, key) {
                    *self.reads.entry((n, slot)).or_default() += 1;
                }
            }
            Body::ForwardUpdate(update) => {
                let executor = view.oracle.node(&envelope.to.node);
                self.observe_early_read(view, n, executor, update);
            }
            Body::ForwardExecute(execute) if envelope.from.role == Role::Coordinator => {
                self.observe_forward(view, envelope, execute);
                let is_probe = execute.is_probe();
                view.recorder.sometimes(if is_probe {
                    Situation::ExecutorProbed
                } else {
                    Situation::UpdateForwarded
                });
            }
            _ => {
                if let Some((keyspace, key, state)) = replicated_write(envelope) {
                    states::verify_sent(view, n, view.oracle.typed_slot(keyspace, key), state);
                }
            }
        }
    }

    /// Returns the slot of the batch that the last append has executed, once.
    pub fn take_executed(&mut self) -> Option<usize> {
        self.executed.take()
    }
}
