//! Tracks the replication of one key state: acknowledgements, retries and reloads. Sends nothing itself.
//!
//! A *reload* reads the state again from the local replica, after tombstone GC has outdated the one in hand.
//!
//! Invariant (I-10, I-11): only a replica's own acknowledgement counts, and only a durable one unless the
//! keyspace's durability is `interval`.

use crate::config::{RELOADS_MAX, TRIES_MAX, retry_delay_us};
use crate::quorum::failure::{ReplicaRefusal, classify_refusal};
use crate::quorum::fallbacks::FallbackNodes;
use crate::quorum::view::Attempt;
use alloc::vec::Vec;
use anser_model::{GcGeneration, NodeId, Requirement};
use anser_proto::{Refusal, Tick};
use bytes::Bytes;
use smallvec::SmallVec;

/// A replica's acknowledgement.
#[derive(Clone, Copy, Debug)]
struct Ack {
    node: NodeId,
    /// The latest attempt that it acknowledged.
    attempt: Attempt,
    /// False only for acknowledgements from memory, in keyspaces with durability `interval`.
    durable: bool,
}

/// The replicas that acknowledged the state.
#[derive(Debug, Default)]
pub(crate) struct Acks {
    acks: SmallVec<[Ack; 3]>,
    /// The first attempt of the key's current epoch. Earlier acknowledgements do not count: the replica may
    /// have left the replica set and returned empty.
    floor: Attempt,
    /// A replica that lost its data, and the first attempt after the loss.
    lost: Option<(NodeId, Attempt)>,
}

impl Acks {
    /// Records an acknowledgement, unless it predates the current epoch or the replica's data loss.
    pub fn add(&mut self, node: NodeId, attempt: Attempt, durable: bool) {
        let is_invalid = self.lost.is_some_and(|(lost, since)| lost == node && attempt < since);
        if attempt < self.floor || is_invalid {
            return;
        }
        match self.acks.iter_mut().find(|ack| ack.node == node) {
            Some(ack) => {
                ack.attempt = ack.attempt.max(attempt);
                ack.durable |= durable;
            }
            None => self.acks.push(Ack { node, attempt, durable }),
        }
    }

    /// Whether the attempt was made in the key's current epoch.
    pub fn is_in_epoch(&self, attempt: Attempt) -> bool {
        self.floor <= attempt
    }

    pub fn count(&self) -> usize {
        self.acks.len()
    }

    pub fn has(&self, node: &NodeId) -> bool {
        self.acks.iter().any(|ack| ack.node == *node)
    }

    /// The replicas that have synced the state.
    pub fn durable(&self) -> impl Iterator<Item = &NodeId> {
        self.acks.iter().filter(|ack| ack.durable).map(|ack| &ack.node)
    }

    /// Whether the acknowledgements meet `need`, counting fallback nodes for their replicas.
    pub fn meet(&self, need: &Requirement, fallbacks: &FallbackNodes, excluded: &[NodeId]) -> bool {
        fallbacks.meet_for_write(need, excluded, |node| self.has(node))
    }

    /// Invalidates `node`'s acknowledgements of attempts before `since`, including those still in flight.
    /// Returns whether one had arrived.
    pub fn lose(&mut self, node: NodeId, since: Attempt) -> bool {
        self.lost = Some((node, since));
        let before = self.acks.len();
        self.acks.retain(|ack| ack.node != node);
        self.acks.len() < before
    }

    /// Discards all acknowledgements, because the key's epoch changed before attempt `began`.
    pub fn begin_epoch(&mut self, began: Attempt) {
        self.floor = began;
        self.acks.clear();
    }
}

/// The retry state of a replica that refused the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetryState {
    /// The retry was sent.
    Asked,
    /// The retry is due at this time.
    Again(Tick),
    /// The refusal is permanent, or the retries are exhausted.
    GivenUp,
}

#[derive(Clone, Copy, Debug)]
struct Retry {
    node: NodeId,
    tries: u8,
    state: RetryState,
}

/// Progress of reloading the state from the local replica, which a newer GC generation requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reload {
    No,
    Asked(Attempt),
    At(Tick),
}

/// A key state that is being sent to the replicas.
#[derive(Debug)]
pub(crate) struct Replication {
    state: Bytes,
    gc_generation: GcGeneration,
    retries: Vec<Retry>,
    reload: Reload,
    reloads: u8,
}

impl Replication {
    pub fn new(state: Bytes, gc_generation: GcGeneration) -> Replication {
        Replication { state, gc_generation, retries: Vec::new(), reload: Reload::No, reloads: 0 }
    }

    /// The encoded key state.
    pub fn state(&self) -> &Bytes {
        &self.state
    }

    /// The GC generation in which the state was minted or last reloaded.
    pub fn gc_generation(&self) -> GcGeneration {
        self.gc_generation
    }

    /// Records a refusal. Returns a GC generation if the state must be reloaded in it.
    pub fn refused(&mut self, node: NodeId, refusal: Refusal, now: Tick) -> Option<GcGeneration> {
        match classify_refusal(refusal) {
            ReplicaRefusal::Later | ReplicaRefusal::RingVersion => self.schedule_retry(node, Some(now)),
            ReplicaRefusal::Never => self.schedule_retry(node, None),
            ReplicaRefusal::GcGeneration(gc_generation) if gc_generation > self.gc_generation => {
                match self.reload {
                    Reload::No if self.reloads < RELOADS_MAX => return Some(gc_generation),
                    Reload::No => self.schedule_retry(node, None),
                    // The replica will receive the state when the pending reload completes.
                    Reload::Asked(_) | Reload::At(_) => {}
                }
            }
            // A reply to a request from before the reload.
            ReplicaRefusal::GcGeneration(_) => {}
        }
        None
    }

    /// Schedules a retry after `again_from` plus backoff. Gives up if that is `None`, or the retries are
    /// exhausted.
    fn schedule_retry(&mut self, node: NodeId, again_from: Option<Tick>) {
        let at = match self.retries.iter().position(|retry| retry.node == node) {
            Some(at) => at,
            None => {
                self.retries.push(Retry { node, tries: 0, state: RetryState::Asked });
                self.retries.len() - 1
            }
        };
        if let Some(retry) = self.retries.get_mut(at) {
            retry.state = match again_from {
                Some(now) if retry.tries < TRIES_MAX => {
                    RetryState::Again(now.plus_us(retry_delay_us(retry.tries)))
                }
                Some(_) | None => RetryState::GivenUp,
            };
            retry.tries = retry.tries.saturating_add(1);
        }
    }

    pub fn given_up(&self) -> impl Iterator<Item = NodeId> + '_ {
        let given_up = self.retries.iter().filter(|retry| retry.state == RetryState::GivenUp);
        given_up.map(|retry| retry.node)
    }

    /// Records that the reload request was sent.
    pub fn reloading(&mut self, attempt: Attempt) {
        self.reload = Reload::Asked(attempt);
        self.reloads = self.reloads.saturating_add(1);
    }

    /// Whether a reply to this attempt answers the reload request.
    pub fn is_reload(&self, attempt: Attempt) -> bool {
        self.reload == Reload::Asked(attempt)
    }

    /// Schedules another reload, up to `RELOADS_MAX` times.
    pub fn reload_failed(&mut self, now: Tick) {
        let again = self.reloads < RELOADS_MAX;
        self.reload = if again { Reload::At(now.plus_us(retry_delay_us(self.reloads))) } else { Reload::No };
    }

    /// Replaces the state with the reloaded one, and resets all retries.
    pub fn reloaded(&mut self, state: Bytes, gc_generation: GcGeneration) {
        self.state = state;
        self.gc_generation = self.gc_generation.max(gc_generation);
        self.reload = Reload::No;
        self.retries.clear();
    }

    /// Resets all retries after an epoch change.
    pub fn reset_retries(&mut self) {
        self.retries.clear();
    }

    pub fn reload_is_due(&self, now: Tick) -> bool {
        match self.reload {
            Reload::No | Reload::Asked(_) => false,
            Reload::At(at) => at <= now,
        }
    }

    /// Returns the replicas whose retry is due, and marks those retries as sent.
    pub fn due(&mut self, now: Tick) -> Vec<NodeId> {
        let mut due = Vec::new();
        for retry in &mut self.retries {
            if let RetryState::Again(at) = retry.state
                && at <= now
            {
                retry.state = RetryState::Asked;
                due.push(retry.node);
            }
        }
        due
    }

    /// The time of the next retry or reload.
    pub fn wakes_at(&self) -> Option<Tick> {
        let reload = match self.reload {
            Reload::No | Reload::Asked(_) => None,
            Reload::At(at) => Some(at),
        };
        let again = self.retries.iter().filter_map(|retry| match retry.state {
            RetryState::Again(at) => Some(at),
            RetryState::Asked | RetryState::GivenUp => None,
        });
        again.chain(reload).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::level::ReplicaSite;
    use anser_model::ring::DcName;
    use anser_model::{Level, RingVersion};

    const A: NodeId = NodeId([1; 16]);
    const B: NodeId = NodeId([2; 16]);
    const C: NodeId = NodeId([3; 16]);

    fn need(sets: &[&[NodeId]]) -> Requirement {
        let dc = DcName::new("dc1").unwrap();
        let site = |node: &NodeId| ReplicaSite { node: *node, dc: dc.clone() };
        let sets: Vec<Vec<ReplicaSite>> = sets.iter().map(|nodes| nodes.iter().map(site).collect()).collect();
        Level::Quorum.need_in_rows(&sets, &dc).unwrap()
    }

    fn nodes(acks: &Acks) -> Vec<NodeId> {
        acks.acks.iter().map(|ack| ack.node).collect()
    }

    #[test]
    fn quorum_is_required_in_both_replica_sets() {
        let d = NodeId([4; 16]);
        let e = NodeId([5; 16]);
        let need = need(&[&[A, B, C], &[A, d, e]]);
        let mut acks = Acks::default();
        acks.add(A, Attempt(1), true);
        acks.add(B, Attempt(1), true);
        assert!(
            !acks.meet(&need, &FallbackNodes::default(), &[]),
            "the new replica set has only one acknowledgement"
        );
        acks.add(B, Attempt(1), true);
        assert_eq!(nodes(&acks), [A, B]);
        acks.add(e, Attempt(1), true);
        assert!(acks.meet(&need, &FallbackNodes::default(), &[]));
    }

    #[test]
    fn epoch_change_discards_acks() {
        let mut acks = Acks::default();
        acks.add(A, Attempt(1), true);
        acks.begin_epoch(Attempt(2));
        acks.add(B, Attempt(2), true);
        acks.add(C, Attempt(1), true);
        assert_eq!(nodes(&acks), [B], "the other acknowledgements belong to the previous epoch");
    }

    #[test]
    fn data_loss_invalidates_earlier_acks() {
        let mut acks = Acks::default();
        acks.add(A, Attempt(1), true);
        acks.add(B, Attempt(1), true);
        assert!(acks.lose(A, Attempt(2)));
        acks.add(A, Attempt(1), true);
        assert_eq!(nodes(&acks), [B], "this acknowledgement was in flight during the loss");
        acks.add(A, Attempt(2), true);
        assert_eq!(nodes(&acks), [B, A]);
        assert!(!acks.lose(C, Attempt(3)));
        acks.add(C, Attempt(2), true);
        assert_eq!(nodes(&acks), [B, A]);
    }

    #[test]
    fn refused_stores_are_tried_again_a_bounded_number_of_times() {
        let mut replication = Replication::new(Bytes::new(), GcGeneration(0));
        let mut tries = 0;
        let mut now = Tick(0);
        while replication.given_up().next().is_none() {
            assert_eq!(replication.refused(B, Refusal::Busy, now), None);
            if let Some(at) = replication.wakes_at() {
                assert!(replication.due(Tick(at.0 - 1)).is_empty());
                assert_eq!(replication.due(at), [B]);
                assert!(replication.due(at).is_empty(), "once");
                now = at;
                tries += 1;
            }
        }
        assert_eq!(tries, TRIES_MAX);
        replication.refused(C, Refusal::DiskFailed, now);
        assert_eq!(replication.given_up().collect::<Vec<_>>(), [B, C]);
        replication.refused(C, Refusal::StaleStep(RingVersion(2)), now);
        assert_eq!(replication.given_up().collect::<Vec<_>>(), [B], "a stale ring version is retried");
    }

    #[test]
    fn newer_gc_generation_triggers_one_reload() {
        let mut replication = Replication::new(Bytes::new(), GcGeneration(0));
        assert_eq!(
            replication.refused(B, Refusal::StaleGcGeneration(GcGeneration(3)), Tick(0)),
            Some(GcGeneration(3))
        );
        replication.reloading(Attempt(2));
        assert_eq!(replication.refused(C, Refusal::StaleGcGeneration(GcGeneration(3)), Tick(0)), None);
        assert!(replication.is_reload(Attempt(2)) && !replication.is_reload(Attempt(1)));
        replication.reload_failed(Tick(0));
        assert!(
            !replication.reload_is_due(Tick(0)) && replication.reload_is_due(replication.wakes_at().unwrap())
        );
        replication.reloading(Attempt(3));
        replication.reloaded(Bytes::from_static(b"new"), GcGeneration(3));
        assert_eq!((replication.gc_generation(), replication.wakes_at()), (GcGeneration(3), None));
        assert_eq!(
            replication.refused(C, Refusal::StaleGcGeneration(GcGeneration(3)), Tick(0)),
            None,
            "late"
        );
    }
}
