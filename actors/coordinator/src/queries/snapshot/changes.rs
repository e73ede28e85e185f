//! Reads a page of an exact point: lists the changed keys of some pins, and then looks them up in a quorum.
//!
//! Invariant (I-310): a key is left out only if it is unchanged on a continuous majority of the replica set.
//! Its content never comes from the listings, since an unchanged entry may have the highest proposal.
//!
//! Deliberately absent: retries and a choice of pins. Changes are few, so every pin is asked once, and the
//! client repeats a page that fails.

use super::outcome;
use crate::quorum::failure::count_u32;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader, View};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;
use anser_model::{GcGeneration, Key, KeyState, NodeId};
use anser_proto::client::Failure;
use anser_proto::feed::changes::{ChangeListing, LOOKUP_KEYS_MAX, ListChanges, LookUpChanges};
use anser_proto::queries::pin::PinReply;
use anser_proto::queries::range::{Boundary, KeyBounds, PageOrder};
use anser_proto::queries::scan::{KeySelection, ListKeys, WantedStates};
use anser_proto::queries::snapshot::{
    ExactKey, ExactPage, ExactSelection, Pin, PinQuorum, ReadChanges, SnapshotReply,
};
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Tick};
use bytes::Bytes;

/// A pin's part in the current phase.
#[derive(Debug)]
enum PinStatus {
    Asked,
    Answered(Box<ChangeListing>),
    /// The replica is not continuous with its checkpoint.
    New,
    /// The pin has ended.
    Gone,
    /// The node is down, or has refused.
    Unusable,
}

#[derive(Debug)]
pub(crate) struct ExactPageRead {
    /// Each phase has its own attempt number.
    header: RequestHeader,
    request: ReadChanges,
    /// The pins that the current phase needs.
    quorum: PinQuorum,
    statuses: BTreeMap<NodeId, PinStatus>,
    /// The keys that are looked up, in order. Empty while the pins are listed.
    keys: Vec<Key>,
    /// The nearest end of a listing.
    next: Option<Boundary>,
}

impl OpMachine for ExactPageRead {
    fn wakes_at(&self) -> Tick {
        self.header.deadline
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        match input {
            Input::Answer(from, attempt, body) if attempt == self.header.attempt => {
                self.on_answer(from.node, body)
            }
            Input::Timeout if cx.now.tick >= self.header.deadline => {
                let acked = count_u32(self.answers().count());
                return Progress::Failed(Failure::Unknown { acked, needed: count_u32(self.quorum.needed()) });
            }
            _ => {}
        }
        self.advance(cx)
    }
}

impl ExactPageRead {
    pub fn start(
        op: OpNumber,
        answer_by: Tick,
        request: ReadChanges,
        cx: &mut Cx<'_>,
    ) -> (ExactPageRead, Progress) {
        let epoch = cx.view.ring_version();
        let mut read = ExactPageRead {
            header: RequestHeader { op, attempt: Attempt::default(), epoch, deadline: answer_by },
            quorum: request.quorum.clone(),
            request,
            statuses: BTreeMap::new(),
            keys: Vec::new(),
            next: None,
        };
        match &read.request.keys {
            // An incoming replica is never continuous, and the old set has voted on every decided write.
            ExactSelection::Changed { .. } => read.quorum.sets.truncate(1),
            ExactSelection::Primary(key) => read.keys = vec![key.clone()],
        }
        let progress = read.begin_phase(cx);
        (read, progress)
    }

    fn begin_phase(&mut self, cx: &mut Cx<'_>) -> Progress {
        self.header.attempt = self.header.attempt.next();
        self.statuses.clear();
        for pin in self.quorum.pins() {
            if !cx.view.is_dead(&pin.node) {
                cx.view.ask(pin.node, self.header, self.request_for(pin), cx.out);
            }
            self.statuses.insert(pin.node, PinStatus::Asked);
        }
        self.advance(cx)
    }

    fn is_listing(&self) -> bool {
        self.keys.is_empty()
    }

    fn request_for(&self, pin: Pin) -> ReplicaRequest {
        let ReadChanges { keyspace_id: keyspace, partition, .. } = self.request;
        // A pin has no GC generation.
        let gc_generation = GcGeneration(0);
        match &self.request.keys {
            ExactSelection::Changed { checkpoints, from, last } if self.is_listing() => {
                let keys = KeySelection {
                    keyspace,
                    partition,
                    first: from.position,
                    last: *last,
                    prefix: Bytes::new(),
                    has_values: false,
                    defers_large: false,
                };
                let bounds = KeyBounds {
                    from: from.key.clone(),
                    to: None,
                    is_reverse: false,
                    listed_max: count_u32(LOOKUP_KEYS_MAX),
                    is_foreground: false,
                };
                let own =
                    checkpoints.iter().find(|(shard, _)| shard.node == pin.node && shard.serves(partition));
                ReplicaRequest::ListChanges(Box::new(ListChanges {
                    list: ListKeys { keys, gc_generation, states: WantedStates::None },
                    bounds: Some(bounds),
                    checkpoint: own.map(|(_, checkpoint)| *checkpoint),
                    is_full: false,
                    pin: Some(pin.token),
                }))
            }
            _ => ReplicaRequest::LookUpChanges(Box::new(LookUpChanges {
                partition,
                keyspace,
                gc_generation,
                keys: self.keys.iter().take(LOOKUP_KEYS_MAX).cloned().collect(),
                states: WantedStates::Except(Vec::new()),
                checkpoint: None,
                pin: Some(pin.token),
            })),
        }
    }

    fn on_answer(&mut self, from: NodeId, body: Body) {
        let is_listing = self.is_listing();
        let Some(status @ PinStatus::Asked) = self.statuses.get_mut(&from) else { return };
        *status = match body {
            Body::Replicated(ReplicaReply::Changes(answer)) if is_listing && !answer.is_continuous => {
                PinStatus::New
            }
            Body::Replicated(ReplicaReply::Changes(answer)) => PinStatus::Answered(answer),
            Body::Replicated(ReplicaReply::Pin(PinReply::Gone)) => PinStatus::Gone,
            _ => PinStatus::Unusable,
        };
    }

    fn advance(&mut self, cx: &mut Cx<'_>) -> Progress {
        self.note_deaths(cx.view);
        if self.has_quorum(|status| matches!(status, PinStatus::Answered(_))) {
            return if self.is_listing() { self.look_up_listed(cx) } else { self.finish() };
        }
        if self.has_quorum(|status| matches!(status, PinStatus::Asked | PinStatus::Answered(_))) {
            return Progress::Wait;
        }
        if !self.has_quorum(|status| !matches!(status, PinStatus::Gone)) {
            return Progress::Done(outcome(SnapshotReply::Lost));
        }
        if !self.has_quorum(|status| !matches!(status, PinStatus::Gone | PinStatus::New)) {
            return Progress::Done(outcome(SnapshotReply::NotContinuous));
        }
        let alive = count_u32(self.answers().count());
        Progress::Failed(Failure::Unavailable { needed: count_u32(self.quorum.needed()), alive })
    }

    fn note_deaths(&mut self, view: &View) {
        for (node, status) in &mut self.statuses {
            match status {
                PinStatus::Asked if view.is_removed(node) => *status = PinStatus::Gone,
                PinStatus::Asked if view.is_dead(node) => *status = PinStatus::Unusable,
                _ => {}
            }
        }
    }

    fn has_quorum(&self, counts: fn(&PinStatus) -> bool) -> bool {
        self.quorum.is_met_if(|pin| self.statuses.get(&pin.node).is_some_and(counts))
    }

    fn answers(&self) -> impl Iterator<Item = &ChangeListing> {
        self.statuses.values().filter_map(|status| match status {
            PinStatus::Answered(answer) => Some(&**answer),
            _ => None,
        })
    }

    /// Looks up the keys that any pin has listed, as far as all listings reach.
    fn look_up_listed(&mut self, cx: &mut Cx<'_>) -> Progress {
        self.next = self.answers().filter_map(|listing| listing.next.clone()).min();
        let mut listed = BTreeSet::new();
        for entry in self.answers().flat_map(|listing| &listing.entries) {
            let position = entry.fingerprint.position;
            if PageOrder::Ascending.includes(self.next.as_ref(), position, entry.key.as_bytes()) {
                listed.insert((position, entry.key.clone()));
            }
        }
        if listed.is_empty() {
            return self.reply(Vec::new());
        }
        self.keys = listed.into_iter().map(|(_, key)| key).collect();
        self.quorum = self.request.quorum.clone();
        self.begin_phase(cx)
    }

    /// Replies with the first keys, as far as all lookups reach.
    fn finish(&mut self) -> Progress {
        let keys = self.keys.iter().enumerate();
        let entries: Vec<ExactKey> = keys.map_while(|(index, key)| self.merge(index, key)).collect();
        let Some(last) = entries.last() else { return Progress::Failed(Failure::NotReady) };
        if entries.len() < self.keys.len() {
            self.next = Some(Boundary::above(last.pinned.position, &last.pinned.key));
        }
        self.reply(entries)
    }

    /// The highest proposal of a key; `None` unless every answer has a valid state for it.
    fn merge(&self, index: usize, key: &Key) -> Option<ExactKey> {
        let mut position = 0;
        let mut highest = KeyState::default();
        for answer in self.answers() {
            let entry = answer.entries.get(index).filter(|entry| entry.key == *key)?;
            position = entry.fingerprint.position;
            highest.merge(&KeyState::decode_shared(entry.state.as_ref()?).ok()?);
        }
        Some(ExactKey::of(position, key.clone(), &highest.into_register()))
    }

    fn reply(&mut self, entries: Vec<ExactKey>) -> Progress {
        Progress::Done(outcome(SnapshotReply::Changes(ExactPage { entries, next: self.next.take() })))
    }
}
