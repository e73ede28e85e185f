//! The copies of a minted state: who acknowledged it, who is to be asked again, whether the level can still be met.
//!
//! Plain decisions; nothing is sent here. Keeps I-10 and I-11: only a replica's own word counts, and only that it is durable where the keyspace asks
//! for that.

use crate::config::{RELOADS_MAX, TRIES_MAX, pause_us};
use crate::failure::{CopyAnswer, of_copy};
use crate::fallbacks::Fallbacks;
use crate::view::Generation;
use alloc::vec::Vec;
use anser_model::{GcGeneration, Need, NodeId};
use anser_proto::{Refusal, Tick};
use bytes::Bytes;

/// A replica that holds the state.
#[derive(Clone, Copy, Debug)]
struct Ack {
    node: NodeId,
    /// The last requests that it said so to.
    generation: Generation,
    /// Whether it holds it durably: all do, but in keyspaces of durability `interval`.
    durable: bool,
}

/// The replicas that acknowledged the state.
#[derive(Debug, Default)]
pub(crate) struct Acks {
    acks: Vec<Ack>,
    /// The first requests of the key's present epoch. Answers to earlier ones don't count: a replica may have left the row since, and
    /// come back empty.
    floor: Generation,
    /// A replica that lost what it held, and the first requests since.
    lost: Option<(NodeId, Generation)>,
}

impl Acks {
    /// A replica says that it holds it, durably or in memory.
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

    /// How many hold it.
    pub fn count(&self) -> usize {
        self.acks.len()
    }

    /// Whether a replica holds it.
    pub fn has(&self, node: &NodeId) -> bool {
        self.acks.iter().any(|ack| ack.node == *node)
    }

    /// Who holds it durably.
    pub fn durable(&self) -> impl Iterator<Item = &NodeId> {
        self.acks.iter().filter(|ack| ack.durable).map(|ack| &ack.node)
    }

    /// Whether a need is met, with those who stand in.
    pub fn meet(&self, need: &Need, fallbacks: &Fallbacks) -> bool {
        fallbacks.meet(need, |node| self.has(node))
    }

    /// A replica lost what it held: what it said to requests before `since` is void, heard already or not. Whether it had
    /// been heard.
    pub fn lose(&mut self, node: NodeId, since: Generation) -> bool {
        self.lost = Some((node, since));
        let before = self.acks.len();
        self.acks.retain(|ack| ack.node != node);
        self.acks.len() < before
    }

    /// The key is of another epoch now; requests from `began` on are of it.
    pub fn begin_epoch(&mut self, began: Generation) {
        self.floor = began;
        self.acks.clear();
    }
}

/// How it stands with a replica that did not take the state at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    /// Asked again.
    Asked,
    /// To be asked again.
    Again(Tick),
    /// Asked no more.
    GivenUp,
}

#[derive(Clone, Copy, Debug)]
struct Laggard {
    node: NodeId,
    tries: u8,
    standing: Standing,
}

/// Whether the state is being reloaded from the own copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reload {
    No,
    Asked(Generation),
    At(Tick),
}

/// A minted state on its way to the replicas.
#[derive(Debug)]
pub(crate) struct Copying {
    state: Bytes,
    gc_generation: GcGeneration,
    laggards: Vec<Laggard>,
    reload: Reload,
    reloads: u8,
    /// Whether the own copy must hold it again, at another epoch, before others are sent it.
    to_be_held: bool,
}

impl Copying {
    /// A state, just minted in a round.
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

    /// The state, encoded.
    pub fn state(&self) -> &Bytes {
        &self.state
    }

    /// The round that it was minted or reloaded in.
    pub fn gc_generation(&self) -> GcGeneration {
        self.gc_generation
    }

    /// A replica refused it. Gives the round in which the state is to be reloaded, if it is.
    pub fn refused(&mut self, node: NodeId, refusal: Refusal, now: Tick) -> Option<GcGeneration> {
        match of_copy(refusal) {
            CopyAnswer::Later | CopyAnswer::RingVersion => self.lag(node, Some(now)),
            CopyAnswer::Never => self.lag(node, None),
            CopyAnswer::GcGeneration(gc_generation) if gc_generation > self.gc_generation => {
                match self.reload {
                    Reload::No if self.reloads < RELOADS_MAX => return Some(gc_generation),
                    Reload::No => self.lag(node, None),
                    // It gets the reloaded state with the others.
                    Reload::Asked(_) | Reload::At(_) => {}
                }
            }
            // An answer to what was sent before the reload.
            CopyAnswer::GcGeneration(_) => {}
        }
        None
    }

    /// Notes a refusal; with a time, it is asked again after a pause, unless that was tried often enough.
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

    /// The replicas that are asked no more.
    pub fn given_up(&self) -> impl Iterator<Item = NodeId> + '_ {
        let given_up = self.laggards.iter().filter(|laggard| laggard.standing == Standing::GivenUp);
        given_up.map(|laggard| laggard.node)
    }

    /// The own copy was asked for its state.
    pub fn reloading(&mut self, generation: Generation) {
        self.reload = Reload::Asked(generation);
        self.reloads = self.reloads.saturating_add(1);
    }

    /// Whether an answer is the one to the reload.
    pub fn is_reload(&self, generation: Generation) -> bool {
        self.reload == Reload::Asked(generation)
    }

    /// The own copy did not give its state: it is asked again after a pause, a bounded number of times.
    pub fn reload_failed(&mut self, now: Tick) {
        let again = self.reloads < RELOADS_MAX;
        self.reload = if again { Reload::At(now.plus_us(pause_us(self.reloads))) } else { Reload::No };
    }

    /// The own copy's state now, for all who don't hold it yet.
    pub fn reloaded(&mut self, state: Bytes, gc_generation: GcGeneration) {
        self.state = state;
        self.gc_generation = self.gc_generation.max(gc_generation);
        self.reload = Reload::No;
        self.laggards.clear();
    }

    /// The key is of another epoch: whoever lagged is asked anew, and the own copy first.
    pub fn rerouted(&mut self) {
        self.laggards.clear();
        self.to_be_held = true;
    }

    /// Whether the own copy has not said at this epoch yet that it holds it.
    pub fn is_to_be_held(&self) -> bool {
        self.to_be_held
    }

    /// It has. Whether that was waited for.
    pub fn held_again(&mut self) -> bool {
        core::mem::take(&mut self.to_be_held)
    }

    /// Whether the reload is due now.
    pub fn reload_is_due(&self, now: Tick) -> bool {
        match self.reload {
            Reload::No | Reload::Asked(_) => false,
            Reload::At(at) => at <= now,
        }
    }

    /// The replicas that are due to be asked again; they count as asked from now on.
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

    /// When it wants to be woken.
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
    fn each_row_is_met_on_its_own() {
        let d = NodeId([4; 16]);
        let e = NodeId([5; 16]);
        let need = need(&[&[A, B, C], &[A, d, e]]);
        let mut acks = Acks::default();
        acks.add(A, Generation(1), true);
        acks.add(B, Generation(1), true);
        assert!(!acks.meet(&need, &Fallbacks::default()), "the row to come has one");
        acks.add(B, Generation(1), true);
        assert_eq!(nodes(&acks), [A, B]);
        acks.add(e, Generation(1), true);
        assert!(acks.meet(&need, &Fallbacks::default()));
    }

    #[test]
    fn acks_end_with_their_epoch() {
        let mut acks = Acks::default();
        acks.add(A, Generation(1), true);
        acks.begin_epoch(Generation(2));
        acks.add(B, Generation(2), true);
        acks.add(C, Generation(1), true);
        assert_eq!(nodes(&acks), [B], "the others spoke of the epoch before");
    }

    #[test]
    fn what_a_replica_said_before_it_lost_it_is_void() {
        let mut acks = Acks::default();
        acks.add(A, Generation(1), true);
        acks.add(B, Generation(1), true);
        assert!(acks.lose(A, Generation(2)));
        acks.add(A, Generation(1), true);
        assert_eq!(nodes(&acks), [B], "on its way when it was lost");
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
        assert_eq!(copying.given_up().collect::<Vec<_>>(), [B], "it knew a newer step");
    }

    #[test]
    fn a_newer_round_reloads_once_for_all() {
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
