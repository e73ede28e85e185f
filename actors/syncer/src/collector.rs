//! Forgets deletes, by proof and not by age: a deleted key is forgotten once every replica holds the delete, and every member, dead ones
//! included, has closed the door to what was read before.
//!
//! A run has four stages. *Ask*: each member refuses late attempts of old writes from now on, and tells its round; this node the last, with
//! what all others took: its own clock may be wrong, and then it would refuse new writes. *Hold*: this node's
//! shards make sure that all replicas hold what was deleted by then. *Raise*: each member goes to a round above all that were told, in which
//! it refuses whatever was read before. *Forget*: all replicas do. Who was away, or was started anew meanwhile, ends the run; nothing was
//! forgotten then, and the next one begins at the first stage.
//!
//! Keeps I-23: when a replica forgets a key, nothing that any copy takes has a version that the delete settled, without the delete.
//! Deliberately absent: the keys, which are the shards' business.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::{GcGeneration, Hlc, NodeId, RingVersion};
use anser_proto::Tick;
use anser_proto::sync::{SyncReply, SyncRequest};

/// Each stage may take so long.
const STAGE_MS: u64 = 20_000;
/// Rounds further apart than this are those of a folder that was lost between: see [`ABOVE`].
const APART_MAX: u64 = 1 << 31;
/// So far above what a member tells begins a node with an empty folder: the lost one may have heard of rounds that nobody else knows.
pub(crate) const ABOVE: u64 = 1 << 32;

/// When deletes are forgotten.
#[derive(Clone, Copy, Debug)]
pub struct Forgetting {
    /// Between two runs, in milliseconds.
    pub every_ms: u64,
    /// For how long a client may try a write again, and some more: only what is older is forgotten.
    pub after_ms: u64,
}

impl Default for Forgetting {
    fn default() -> Forgetting {
        Forgetting { every_ms: 30_000, after_ms: 6 * 60_000 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Ask,
    AskOwn,
    Hold,
    Raise,
    Forget,
}

/// Whom a question goes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Whom {
    /// A member's syncer.
    Member(NodeId),
    /// A shard of this node.
    Shard(u32),
}

#[derive(Debug)]
struct Run {
    stage: Stage,
    step: RingVersion,
    floor: Hlc,
    /// The highest round that was told, and the lowest.
    rounds: (GcGeneration, GcGeneration),
    /// What each member was when it was asked first.
    lives: BTreeMap<NodeId, u64>,
    left: BTreeSet<Whom>,
    held: u64,
    until: Tick,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Collector {
    me: NodeId,
    config: Option<Forgetting>,
    next: Tick,
    run: Option<Run>,
    /// Members that did not answer when it was tried last.
    waits_for: BTreeSet<NodeId>,
}

impl Collector {
    /// One that forgets as told, or never.
    pub fn new(me: NodeId, config: Option<Forgetting>) -> Collector {
        Collector { me, config, next: Tick(0), run: None, waits_for: BTreeSet::new() }
    }

    /// When something is to be done.
    pub fn wakes_at(&self) -> Option<Tick> {
        self.config?;
        Some(self.run.as_ref().map_or(self.next, |run| run.until))
    }

    /// Members without whose word nothing is forgotten.
    pub fn waits_for(&self) -> &BTreeSet<NodeId> {
        &self.waits_for
    }

    /// Whether a run is to begin.
    pub fn is_due(&self, now: Tick) -> bool {
        self.config.is_some() && self.run.is_none() && self.next <= now
    }

    /// There is nothing to forget, or not yet.
    pub fn put_off(&mut self, now: Tick) {
        if let Some(config) = self.config {
            self.next = now.plus_ms(config.every_ms);
        }
    }

    /// Begins a run: who is asked what.
    pub fn begin(
        &mut self,
        (now, wall_ms): (Tick, u64),
        step: RingVersion,
        members: impl Iterator<Item = NodeId>,
    ) -> Vec<(Whom, SyncRequest)> {
        let me = Whom::Member(self.me);
        let Some(config) = self.config else { return Vec::new() };
        let floor = Hlc::from_ms(wall_ms.saturating_sub(config.after_ms));
        let others: BTreeSet<Whom> = members.map(Whom::Member).filter(|whom| *whom != me).collect();
        let (stage, left) = match others.is_empty() {
            true => (Stage::AskOwn, BTreeSet::from([me])),
            false => (Stage::Ask, others),
        };
        let all = left
            .iter()
            .map(|whom| (*whom, SyncRequest::Fence { gc_generation: GcGeneration(0), floor }))
            .collect();
        self.run = Some(Run {
            stage,
            step,
            floor,
            rounds: (GcGeneration(0), GcGeneration(u64::MAX)),
            lives: BTreeMap::new(),
            left,
            held: 0,
            until: now.plus_ms(STAGE_MS),
        });
        all
    }

    /// Somebody has answered: who is asked what next. `shards` are this node's.
    pub fn hear(
        &mut self,
        now: Tick,
        from: Whom,
        reply: &SyncReply,
        shards: impl Iterator<Item = u32>,
    ) -> Vec<(Whom, SyncRequest)> {
        let Some(run) = &mut self.run else { return Vec::new() };
        if !run.left.remove(&from) {
            return Vec::new();
        }
        let goes_on = match (run.stage, from, reply) {
            (
                Stage::Ask | Stage::AskOwn,
                Whom::Member(node),
                SyncReply::Fenced { gc_generation, floor, generation, since },
            ) => {
                run.lives.insert(node, *generation);
                run.floor = run.floor.min(*floor);
                run.rounds = (run.rounds.0.max(*gc_generation), run.rounds.1.min(*gc_generation));
                *since == run.step
            }
            (Stage::Raise, Whom::Member(node), SyncReply::Fenced { generation, since, .. }) => {
                run.lives.get(&node) == Some(generation) && *since == run.step
            }
            (Stage::Hold, Whom::Shard(_), SyncReply::Held { keys, gc_generation }) => {
                run.held += keys;
                run.rounds.0 = run.rounds.0.max(*gc_generation);
                true
            }
            (Stage::Forget, Whom::Shard(_), SyncReply::Forgotten { .. }) => true,
            (_, _, _) => false,
        };
        if !goes_on {
            self.end(now, false);
            return Vec::new();
        }
        if run.left.is_empty() { self.next_stage(now, shards) } else { Vec::new() }
    }

    fn next_stage(&mut self, now: Tick, shards: impl Iterator<Item = u32>) -> Vec<(Whom, SyncRequest)> {
        let Some(run) = &mut self.run else { return Vec::new() };
        self.waits_for.clear();
        let raised = GcGeneration(run.rounds.0.0.saturating_add(1));
        let (stage, request) = match run.stage {
            Stage::Ask => {
                (Stage::AskOwn, SyncRequest::Fence { gc_generation: GcGeneration(0), floor: run.floor })
            }
            Stage::AskOwn if run.rounds.0.0.saturating_sub(run.rounds.1.0) >= APART_MAX => {
                // All go to the highest first, so that the next run finds them together.
                let request = SyncRequest::Fence { gc_generation: run.rounds.0, floor: run.floor };
                let all = run.lives.keys().map(|node| (Whom::Member(*node), request.clone())).collect();
                self.end(now, true);
                return all;
            }
            Stage::AskOwn => (Stage::Hold, SyncRequest::Hold { floor: run.floor }),
            Stage::Hold if run.held == 0 => {
                self.end(now, false);
                return Vec::new();
            }
            Stage::Hold => (Stage::Raise, SyncRequest::Fence { gc_generation: raised, floor: run.floor }),
            Stage::Raise => (Stage::Forget, SyncRequest::Forget { gc_generation: raised }),
            Stage::Forget => {
                // There may be more.
                self.end(now, true);
                return Vec::new();
            }
        };
        run.left = match stage {
            Stage::AskOwn => BTreeSet::from([Whom::Member(self.me)]),
            Stage::Ask | Stage::Raise => run.lives.keys().copied().map(Whom::Member).collect(),
            Stage::Hold | Stage::Forget => shards.map(Whom::Shard).collect(),
        };
        (run.stage, run.until) = (stage, now.plus_ms(STAGE_MS));
        run.left.iter().map(|whom| (*whom, request.clone())).collect()
    }

    /// Somebody can't, or has not answered for long.
    pub fn fail(&mut self, now: Tick, whom: Option<Whom>) {
        let Some(run) = &self.run else { return };
        let silent = |whom: &Whom| match whom {
            Whom::Member(node) => Some(*node),
            Whom::Shard(_) => None,
        };
        self.waits_for = match &whom {
            Some(whom) if run.left.contains(whom) => silent(whom).into_iter().collect(),
            Some(_) => return,
            None => run.left.iter().filter_map(silent).collect(),
        };
        self.end(now, false);
    }

    /// Who has not answered in time ends the run.
    pub fn give_up_late(&mut self, now: Tick) {
        if self.run.as_ref().is_some_and(|run| run.until <= now) {
            self.fail(now, None);
        }
    }

    fn end(&mut self, now: Tick, again: bool) {
        self.run = None;
        match again {
            true => self.next = now,
            false => self.put_off(now),
        }
    }

    /// Members that seem not alive: nothing is begun without them.
    pub fn wait_for(&mut self, now: Tick, away: BTreeSet<NodeId>) {
        self.waits_for = away;
        self.put_off(now);
    }
}
