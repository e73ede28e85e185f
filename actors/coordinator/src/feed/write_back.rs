//! Stores a key's merged state on a quorum before the key is reported.
//!
//! Invariant (I-297): only durable copies count, also with durability `interval`. The consumer's checkpoint
//! passes the state's entry, so a later round that found an older state would never be corrected.

use super::scope::FeedScope;
use crate::quorum::failure::{ReplicaRefusal, classify_refusal};
use crate::quorum::operation::{Cx, Progress};
use crate::quorum::replication::Replication;
use crate::quorum::view::RequestHeader;
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use anser_model::{Key, KeyState, NodeId};
use anser_proto::client::Failure;
use anser_proto::feed::changes::{ChangeListing, LookUpChanges};
use anser_proto::queries::scan::WantedStates;
use anser_proto::replicate::{KeyLocation, ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Refusal, Tick};

#[derive(Debug)]
pub(super) struct WriteBack {
    header: RequestHeader,
    place: KeyLocation,
    key: Key,
    replication: Replication,
    holders: Vec<NodeId>,
    asked: Vec<NodeId>,
}

impl WriteBack {
    pub fn new(
        header: RequestHeader,
        place: KeyLocation,
        key: Key,
        state: &KeyState,
        holders: Vec<NodeId>,
    ) -> WriteBack {
        let replication = Replication::new(state.encode(), place.gc_generation);
        WriteBack { header, place, key, replication, holders, asked: Vec::new() }
    }

    /// Sends the state to those of the `intact` replicas that lack it.
    pub fn start(&mut self, intact: &[NodeId], cx: &mut Cx<'_>) {
        self.asked = intact.iter().copied().filter(|node| !self.holders.contains(node)).collect();
        for node in &self.asked {
            self.store(*node, cx);
        }
    }

    pub fn wakes_at(&self) -> Option<Tick> {
        self.replication.wakes_at()
    }

    pub fn on_answer(&mut self, node: NodeId, body: Body, cx: &mut Cx<'_>) -> Result<(), Failure> {
        if self.holders.contains(&node) {
            return Ok(());
        }
        match body {
            Body::Replicated(ReplicaReply::Durable | ReplicaReply::Hidden) => self.holders.push(node),
            Body::Replicated(ReplicaReply::InMemory) => self.await_sync(node, cx),
            Body::Replicated(ReplicaReply::Changes(found)) if self.is_included_in(&found) => {
                self.holders.push(node)
            }
            // The replica has restarted before its sync.
            Body::Replicated(ReplicaReply::Changes(_)) => {
                self.replication.refused(node, Refusal::Crashed, cx.now.tick);
            }
            Body::Refused(refusal) => match classify_refusal(refusal) {
                // The state may include a value whose tombstone has since been erased.
                ReplicaRefusal::GcGeneration(newer) => {
                    cx.view.learn_gc_generation(newer);
                    return Err(Failure::NotReady);
                }
                ReplicaRefusal::RingVersion => return Err(Failure::NotReady),
                ReplicaRefusal::Later | ReplicaRefusal::Never => {
                    self.replication.refused(node, refusal, cx.now.tick);
                }
            },
            _ => {}
        }
        Ok(())
    }

    /// Ends the write-back if its result is certain, and otherwise sends the retries that are due.
    pub fn advance(&mut self, scope: &FeedScope, cx: &mut Cx<'_>) -> Progress<()> {
        if scope.quorum.met_by(&self.holders) {
            return Progress::Done(());
        }
        for node in self.replication.due(cx.now.tick) {
            self.store(node, cx);
        }
        let has_failed =
            |node: &NodeId| cx.view.is_dead(node) || self.replication.given_up().any(|it| it == *node);
        let may_hold =
            |node: &NodeId| self.holders.contains(node) || (self.asked.contains(node) && !has_failed(node));
        if scope.quorum.met_if(may_hold) {
            Progress::Wait
        } else {
            Progress::Failed(scope.shortfall(may_hold))
        }
    }

    fn store(&self, node: NodeId, cx: &mut Cx<'_>) {
        let state = self.replication.state().clone();
        let store = ReplicaRequest::StoreState { place: self.place, key: self.key.clone(), state };
        cx.view.ask(node, self.header, store, cx.out);
    }

    /// Looks the key up, since that reply waits for the sync. Storing it again would not do: the newest entry
    /// of a busy key is never synced.
    fn await_sync(&self, node: NodeId, cx: &mut Cx<'_>) {
        let lookup = LookUpChanges {
            partition: self.place.partition,
            keyspace: self.place.keyspace,
            gc_generation: self.place.gc_generation,
            keys: vec![self.key.clone()],
            states: WantedStates::Except(Vec::new()),
            checkpoint: None,
            pin: None,
        };
        cx.view.ask(node, self.header, ReplicaRequest::LookUpChanges(Box::new(lookup)), cx.out);
    }

    /// Whether a lookup has found the written state, or a newer one.
    fn is_included_in(&self, found: &ChangeListing) -> bool {
        let Some(stored) = found.entries.first().and_then(|entry| entry.state.as_ref()) else { return false };
        let Ok(mut stored) = KeyState::decode_shared(stored) else { return false };
        let Ok(written) = KeyState::decode_shared(self.replication.state()) else { return false };
        let before = stored.digest();
        stored.merge(&written);
        stored.digest() == before
    }
}
