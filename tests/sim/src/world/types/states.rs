//! Checks the states of typed keys that replicas store, send and erase.

use super::batches::Append;
use crate::invariants::{
    merges_are_lawful, metadata_is_bounded, removals_are_final, requests_are_atomic, stamps_are_durable,
    updates_survive,
};
use crate::node::true_wall_ms;
use crate::oracle::Expected;
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::Situation;
use crate::world::World;
use crate::world::route::replicated_write;
use anser_machine::Lsn;
use anser_model::KeyState;
use anser_model::merkle::Fingerprint;
use anser_model::operation::Value;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope, Role};
use bytes::Bytes;
use std::rc::Rc;

/// By this time from now, every expiry time that clients set has been reached.
const ALL_DUE_MS: u64 = 7_200_000;

impl World {
    /// Observes a log record of a typed key.
    pub(in crate::world) fn observe_typed_append(
        &mut self,
        node: usize,
        slot: usize,
        lsn: Lsn,
        before: &KeyState,
        after: &Rc<KeyState>,
    ) {
        if **after == KeyState::default() {
            return self.observe_typed_erase(node, slot, before);
        }
        self.observe_change(Append { node, slot, lsn, before, after });
        let history = self.oracle.types.key_mut(slot);
        let durable = stamps_are_durable::check(history, after, Some(node));
        let fingerprint = Fingerprint::of(&[], after).0;
        let same_fingerprint = history.by_fingerprint.insert(fingerprint, Rc::clone(after));
        self.verify(Invariant::StampsAreDurable, durable);
        if same_fingerprint.as_ref() == Some(after) {
            return;
        }
        let history = self.oracle.types.key_mut(slot);
        let same_digest = history.by_digest.insert(after.digest(), Rc::clone(after));
        let whole = requests_are_atomic::check(history, after);
        self.verify(Invariant::RequestsAreAtomic, whole);
        for (hash, earlier) in [("fingerprint", same_fingerprint), ("digest", same_digest)] {
            self.verify(
                Invariant::MergesAreLawful,
                merges_are_lawful::check_hash(hash, after, earlier.as_deref()),
            );
        }
        self.verify_views(node, slot, after);
    }

    /// Checks the value of a state before any expiry, now, and after all expiry.
    fn verify_views(&mut self, node: usize, slot: usize, state: &KeyState) {
        let true_ms = true_wall_ms(self.now());
        let mut horizon = self.oracle.types.key(slot).horizon_of(state, 0);
        for now_ms in [0, true_ms, true_ms + ALL_DUE_MS] {
            horizon.now_ms = now_ms;
            let expected = self.oracle.types.key(slot).expect(&horizon, &horizon);
            let value = state.view(now_ms).map(|entry| entry.value);
            self.verify_value(slot, &expected, value.as_ref(), || format!("at {now_ms} ms on node {node}"));
            if now_ms == 0 {
                self.verify(Invariant::MetadataIsBounded, metadata_is_bounded::check_cells(state, &expected));
                let mut kinds = expected.elements.keys().map(|(kind, _)| kind);
                if kinds.next().is_some_and(|first| kinds.any(|kind| kind != first)) {
                    self.coverage.sometimes(Situation::TypesClashed);
                }
            }
            if !expected.may_expire {
                return;
            }
        }
    }

    /// Checks a value against the effects that it must and must not show. `origin` describes it.
    pub(super) fn verify_value(
        &mut self,
        slot: usize,
        expected: &Expected,
        value: Option<&Value>,
        origin: impl Fn() -> String,
    ) {
        let history = self.oracle.types.key(slot);
        for (invariant, result) in [
            (Invariant::RemovalsAreFinal, removals_are_final::check(history, expected, value)),
            (Invariant::UpdatesSurvive, updates_survive::check(history, expected, value)),
        ] {
            self.verify(invariant, result.map_err(|why| format!("key {slot} {}: {why}", origin())));
        }
    }

    /// Checks the laws of merging on a new state and those that two other nodes have on disk.
    pub(super) fn verify_merges(&mut self, Append { node, slot, after, .. }: Append<'_>) {
        let others = self.members().into_iter().filter(|other| *other != node);
        let mut states: Vec<&KeyState> =
            others.map(|other| self.oracle.stores[other].durable(slot)).collect();
        states.retain(|state| !state.is_empty());
        states.dedup();
        if let (Some(first), Some(last)) = (states.first(), states.last()) {
            self.verify(Invariant::MergesAreLawful, merges_are_lawful::check([first, after, last]));
        }
    }

    fn observe_typed_erase(&mut self, node: usize, slot: usize, dead: &KeyState) {
        let history = self.oracle.types.key(slot);
        let horizon =
            history.horizon_of(dead, self.oracle.types.clocks.latest_until(true_wall_ms(self.now())));
        let result = updates_survive::check_erased(node, &history.expect(&horizon, &horizon));
        self.verify(Invariant::UpdatesSurvive, result);
        self.verify(Invariant::RemovalsAreFinal, removals_are_final::check_erased(node, dead));
        self.oracle.types.key_mut(slot).collect(dead);
        if dead.has_cells() {
            self.coverage.sometimes(Situation::CellsCollected);
        }
    }

    /// Observes a message that an actor of node `n` sends.
    pub(in crate::world) fn observe_typed_message(&mut self, n: usize, envelope: &Envelope) {
        let mut asked = None;
        if envelope.from.role == Role::Replica && !envelope.body.is_request() {
            let request = (n, envelope.to, envelope.op);
            asked = self.replica_requests.slots.get(&request).copied();
            if asked.is_some() && envelope.body.is_final_reply() {
                self.replica_requests.slots.remove(&request);
                self.forget_batch(n, envelope.op);
            }
        }
        match &envelope.body {
            Body::Replicated(ReplicaReply::State { state, .. } | ReplicaReply::Minted { state, .. }) => {
                self.verify_sent(asked, state);
            }
            Body::Replicated(ReplicaReply::Applied(applied)) => self.verify_sent(asked, &applied.state),
            Body::Replicated(ReplicaReply::Page { entries, .. } | ReplicaReply::Range { entries, .. }) => {
                for entry in entries {
                    self.verify_sent(
                        self.oracle.typed_slot(entry.place.keyspace, &entry.place.key),
                        &entry.state,
                    );
                }
            }
            Body::Replicate(
                ReplicaRequest::StoreState { place, key, state }
                | ReplicaRequest::PurgeState { place, key, state },
            ) => self.verify_sent(self.oracle.typed_slot(place.keyspace, key), state),
            Body::Replicate(ReplicaRequest::ReadState { place, key, .. }) => {
                if let Some(slot) = self.oracle.typed_slot(place.keyspace, key) {
                    *self.replica_requests.reads.entry((n, slot)).or_default() += 1;
                }
            }
            Body::ForwardExecute(execute) if envelope.from.role == Role::Coordinator => {
                let is_probe = execute.is_probe();
                self.coverage.sometimes(if is_probe {
                    Situation::ExecutorProbed
                } else {
                    Situation::UpdateForwarded
                });
            }
            _ => {
                if let Some((keyspace, key, state)) = replicated_write(envelope) {
                    self.verify_sent(self.oracle.typed_slot(keyspace, key), state);
                }
            }
        }
    }

    /// Checks a state in a message, if it belongs to a typed key.
    fn verify_sent(&mut self, slot: Option<usize>, state: &Bytes) {
        let Some(slot) = slot.filter(|_| KeyState::encoded_has_cells(state)) else { return };
        // A change that a crash has undone is noticed when a replica stores it.
        if self.oracle.types.unsynced.iter().any(|(of, _)| *of == slot) {
            let state = KeyState::decode(state).expect("a machine sends valid states");
            let result = stamps_are_durable::check(self.oracle.types.key(slot), &state, None);
            self.verify(Invariant::StampsAreDurable, result);
        }
    }
}
