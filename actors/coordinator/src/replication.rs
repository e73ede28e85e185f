//! Tracks the replication of one key state: acknowledgements, retries and reloads. Sends nothing itself.
//!
//! Invariant (I-10, I-11): only a replica's own acknowledgement counts, and only a durable one unless the
//! keyspace's durability is `interval`.

use crate::config::{RELOADS_MAX, TRIES_MAX, pause_us};
use crate::failure::{CopyAnswer, of_copy};
use crate::fallbacks::Fallbacks;
use crate::view::Generation;
use alloc::vec::Vec;
use anser_model::{GcGeneration, Need, NodeId};
use anser_proto::{Refusal, Tick};
use bytes::Bytes;

/// A replica's acknowledgement.
#[derive(Clone, Copy, Debug)]
struct Ack {
    node: NodeId,
    /// The latest attempt that it acknowledged.
    generation: Generation,
    /// False only for acknowledgements from memory, in keyspaces with durability `interval`.
    durable: bool,
}

/// The replicas that acknowledged the state.
#[derive(Debug, Default)]
pub(crate) struct Acks {
    acks: Vec<Ack>,
    /// The first attempt of the key's current epoch. Earlier acknowledgements do not count: the replica may
    /// have left the replica set and returned empty.
    floor: Generation,
    /// A replica that lost its data, and the first attempt after the loss.
    lost: Option<(NodeId, Generation)>,
}

impl Acks {
    /// Records an acknowledgement, unless it predates the current epoch or the replica's data loss.
    pub fn add(&mut self, node: NodeId, generation: Generation, durable: bool) {
        let is_void = self.lost.is_some_and(|(lost, since)| lost == node && generation < since);
        if generation < self.floor || is_void {
            return;
        }
        match self.acks.iter_mut().find(|ack| ack.node == node) {
            Some(ack) => {
                ack.generation = ack.generation.max(generation);
                ack.durable |= durable;
            }
            None => self.acks.push(Ack { node, generation, durable }),
        }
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
    pub fn meet(&self, need: &Need, fallbacks: &Fallbacks) -> bool {
        fallbacks.meet(need, |node| self.has(node))
    }

    /// Invalidates `node`'s acknowledgements of attempts before `since`, including those still in flight.
    /// Returns whether one had arrived.
    pub fn lose(&mut self, node: NodeId, since: Generation) -> bool {
        self.lost = Some((node, since));
        let before = self.acks.len();
        self.acks.retain(|ack| ack.node != node);
        self.acks.len() < before
    }

    /// Discards all acknowledgements, because the key's epoch changed before attempt `began`.
    pub fn begin_epoch(&mut self, began: Generation) {
        self.floor = began;
        self.acks.clear();
    }
}

/// The retry state of a replica that refused the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    /// The retry was sent.
    Asked,
    /// The retry is due at this time.
    Again(Tick),
    /// The refusal is permanent, or the retries are exhausted.
    GivenUp,
}

#[derive(Clone, Copy, Debug)]
struct Laggard {
    node: NodeId,
    tries: u8,
    standing: Standing,
}

/// Progress of reloading the state from the local replica, which a newer GC generation requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reload {
    No,
    Asked(Generation),
    At(Tick),
}

/// A key state that is being sent to the replicas.
#[derive(Debug)]
pub(crate) struct Copying {
    state: Bytes,
    gc_generation: GcGeneration,
    laggards: Vec<Laggard>,
    reload: Reload,
    reloads: u8,
    /// After an epoch change, the local replica must acknowledge the state before it is sent to the other
    /// replicas.
    to_be_held: bool,
}

impl Copying {
    pub fn new(state: Bytes, gc_generation: GcGeneration) -> Copying {
        Copying {
            state,
            gc_generation,
            laggards: Vec::new(),
            reload: Reload::No,
            reloads: 0,
            to_be_held: false,
        }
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
        match of_copy(refusal) {
            CopyAnswer::Later | CopyAnswer::RingVersion => self.lag(node, Some(now)),
            CopyAnswer::Never => self.lag(node, None),
            CopyAnswer::GcGeneration(gc_generation) if gc_generation > self.gc_generation => {
                match self.reload {
                    Reload::No if self.reloads < RELOADS_MAX => return Some(gc_generation),
                    Reload::No => self.lag(node, None),
                    // The replica will receive the state when the pending reload completes.
                    Reload::Asked(_) | Reload::At(_) => {}
                }
            }
            // A reply to a request from before the reload.
            CopyAnswer::GcGeneration(_) => {}
        }
        None
    }

    /// Schedules a retry after `again_from` plus backoff. Gives up if that is `None`, or the retries are
    /// exhausted.
    fn lag(&mut self, node: NodeId, again_from: Option<Tick>) {
        let at = match self.laggards.iter().position(|laggard| laggard.node == node) {
            Some(at) => at,
            None => {
                self.laggards.push(Laggard { node, tries: 0, standing: Standing::Asked });
                self.laggards.len() - 1
            }
        };
        if let Some(laggard) = self.laggards.get_mut(at) {
            laggard.standing = match again_from {
                Some(now) if laggard.tries < TRIES_MAX => {
                    Standing::Again(now.plus_us(pause_us(laggard.tries)))
                }
                Some(_) | None => Standing::GivenUp,
            };
            laggard.tries = laggard.tries.saturating_add(1);
        }
    }

    pub fn given_up(&self) -> impl Iterator<Item = NodeId> + '_ {
        let given_up = self.laggards.iter().filter(|laggard| laggard.standing == Standing::GivenUp);
        given_up.map(|laggard| laggard.node)
    }

    /// Records that the reload request was sent.
    pub fn reloading(&mut self, generation: Generation) {
        self.reload = Reload::Asked(generation);
        self.reloads = self.reloads.saturating_add(1);
    }

    /// Whether a reply to this attempt answers the reload request.
    pub fn is_reload(&self, generation: Generation) -> bool {
        self.reload == Reload::Asked(generation)
    }

    /// Schedules another reload, up to `RELOADS_MAX` times.
    pub fn reload_failed(&mut self, now: Tick) {
        let again = self.reloads < RELOADS_MAX;
        self.reload = if again { Reload::At(now.plus_us(pause_us(self.reloads))) } else { Reload::No };
    }

    /// Replaces the state with the reloaded one, and resets all retries.
    pub fn reloaded(&mut self, state: Bytes, gc_generation: GcGeneration) {
        self.state = state;
        self.gc_generation = self.gc_generation.max(gc_generation);
        self.reload = Reload::No;
        self.laggards.clear();
    }

    /// Resets all retries after an epoch change, and requires a local acknowledgement first.
    pub fn rerouted(&mut self) {
        self.laggards.clear();
        self.to_be_held = true;
    }

    /// Whether the local replica has yet to acknowledge the state in the current epoch.
    pub fn is_to_be_held(&self) -> bool {
        self.to_be_held
    }

    /// Records the local acknowledgement. Returns whether it was awaited.
    pub fn held_again(&mut self) -> bool {
        core::mem::take(&mut self.to_be_held)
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
        for laggard in &mut self.laggards {
            if let Standing::Again(at) = laggard.standing
                && at <= now
            {
                laggard.standing = Standing::Asked;
                due.push(laggard.node);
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
        let again = self.laggards.iter().filter_map(|laggard| match laggard.standing {
            Standing::Again(at) => Some(at),
            Standing::Asked | Standing::GivenUp => None,
        });
        again.chain(reload).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::level::Site;
    use anser_model::ring::DcName;
    use anser_model::{Level, RingVersion};

    const A: NodeId = NodeId([1; 16]);
    const B: NodeId = NodeId([2; 16]);
    const C: NodeId = NodeId([3; 16]);

    fn need(rows: &[&[NodeId]]) -> Need {
        let dc = DcName::new("dc1").unwrap();
        let site = |node: &NodeId| Site { node: *node, dc: dc.clone() };
        let rows: Vec<Vec<Site>> = rows.iter().map(|nodes| nodes.iter().map(site).collect()).collect();
        Level::Quorum.need_in_rows(&rows, &dc).unwrap()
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
        acks.add(A, Generation(1), true);
        acks.add(B, Generation(1), true);
        assert!(!acks.meet(&need, &Fallbacks::default()), "the new replica set has only one acknowledgement");
        acks.add(B, Generation(1), true);
        assert_eq!(nodes(&acks), [A, B]);
        acks.add(e, Generation(1), true);
        assert!(acks.meet(&need, &Fallbacks::default()));
    }

    #[test]
    fn epoch_change_discards_acks() {
        let mut acks = Acks::default();
        acks.add(A, Generation(1), true);
        acks.begin_epoch(Generation(2));
        acks.add(B, Generation(2), true);
        acks.add(C, Generation(1), true);
        assert_eq!(nodes(&acks), [B], "the other acknowledgements belong to the previous epoch");
    }

    #[test]
    fn data_loss_invalidates_earlier_acks() {
        let mut acks = Acks::default();
        acks.add(A, Generation(1), true);
        acks.add(B, Generation(1), true);
        assert!(acks.lose(A, Generation(2)));
        acks.add(A, Generation(1), true);
        assert_eq!(nodes(&acks), [B], "this acknowledgement was in flight during the loss");
        acks.add(A, Generation(2), true);
        assert_eq!(nodes(&acks), [B, A]);
        assert!(!acks.lose(C, Generation(3)));
        acks.add(C, Generation(2), true);
        assert_eq!(nodes(&acks), [B, A]);
    }

    #[test]
    fn refused_stores_are_tried_again_a_bounded_number_of_times() {
        let mut copying = Copying::new(Bytes::new(), GcGeneration(0));
        let mut tries = 0;
        let mut now = Tick(0);
        while copying.given_up().next().is_none() {
            assert_eq!(copying.refused(B, Refusal::Busy, now), None);
            if let Some(at) = copying.wakes_at() {
                assert!(copying.due(Tick(at.0 - 1)).is_empty());
                assert_eq!(copying.due(at), [B]);
                assert!(copying.due(at).is_empty(), "once");
                (now, tries) = (at, tries + 1);
            }
        }
        assert_eq!(tries, TRIES_MAX);
        copying.refused(C, Refusal::DiskFailed, now);
        assert_eq!(copying.given_up().collect::<Vec<_>>(), [B, C]);
        copying.refused(C, Refusal::StaleStep(RingVersion(2)), now);
        assert_eq!(copying.given_up().collect::<Vec<_>>(), [B], "a stale ring version is retried");
    }

    #[test]
    fn newer_gc_generation_triggers_one_reload() {
        let mut copying = Copying::new(Bytes::new(), GcGeneration(0));
        assert_eq!(
            copying.refused(B, Refusal::StaleGcGeneration(GcGeneration(3)), Tick(0)),
            Some(GcGeneration(3))
        );
        copying.reloading(Generation(2));
        assert_eq!(copying.refused(C, Refusal::StaleGcGeneration(GcGeneration(3)), Tick(0)), None);
        assert!(copying.is_reload(Generation(2)) && !copying.is_reload(Generation(1)));
        copying.reload_failed(Tick(0));
        assert!(!copying.reload_is_due(Tick(0)) && copying.reload_is_due(copying.wakes_at().unwrap()));
        copying.reloading(Generation(3));
        copying.reloaded(Bytes::from_static(b"new"), GcGeneration(3));
        assert_eq!((copying.gc_generation(), copying.wakes_at()), (GcGeneration(3), None));
        assert_eq!(copying.refused(C, Refusal::StaleGcGeneration(GcGeneration(3)), Tick(0)), None, "late");
    }
}
