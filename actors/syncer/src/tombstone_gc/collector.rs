//! The stages of a tombstone GC run.
//!
//! A tombstone is removed once every replica stores it, and every member, dead ones included, rejects the
//! states that were read before then. [`Stage`] lists the steps. A member that is down or restarts aborts the
//! run before anything is removed, and the next run starts from the first stage.
//!
//! Invariant (I-23): when a replica removes a tombstone, no replica accepts a state that contains a
//! superseded version without that tombstone. Deliberately absent: the keys, which the shards handle.

use super::pause::Pause;
use crate::context::Context;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::GcPauseCause;
use anser_model::{GcGeneration, Hlc, NodeId, RingVersion};
use anser_proto::quorum::sync::{SyncReply, SyncRequest};
use anser_proto::{Refusal, Tick};

const STAGE_TIMEOUT_MS: u64 = 20_000;
/// A node with an empty data directory starts this far above a member's GC generation, because its lost
/// directory may have seen generations that no other node knows.
pub(super) const LOST_DIRECTORY_JUMP: u64 = 1 << 32;
/// GC generations this far apart show that a node has made that jump.
const GENERATION_SPREAD_MAX: u64 = 1 << 31;
/// Each run involves every member. Beyond this many members, the interval between a node's runs grows in
/// proportion, so that the runs of all nodes together are no more frequent.
const MEMBERS_PER_INTERVAL: u64 = 60;

/// The schedule of tombstone GC.
#[derive(Clone, Copy, Debug)]
pub struct GcSchedule {
    /// The interval between a node's runs, in milliseconds. It is longer in a cluster of over 60 members.
    pub every_ms: u64,
    /// The minimum age of a collected tombstone, in milliseconds: the clients' retry window plus a margin.
    pub after_ms: u64,
}

impl GcSchedule {
    /// Ten runs per retry window, and a margin of a fifth of the window.
    pub fn for_retry_window(window_ms: u64) -> GcSchedule {
        GcSchedule { every_ms: window_ms / 10, after_ms: window_ms + window_ms / 5 }
    }
}

impl Default for GcSchedule {
    fn default() -> GcSchedule {
        GcSchedule::for_retry_window(5 * 60_000)
    }
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The other members start rejecting late retries of writes up to the floor, and report their
    /// generations.
    FenceOthers,
    /// This node does the same, with the lowest floor that the other members accepted. It goes last because
    /// its clock may be wrong, and it would then reject new writes.
    FenceSelf,
    /// This node's shards ensure that all replicas store the tombstones up to the floor.
    Replicate,
    /// All members move to a generation above every reported one, and reject the states that were read
    /// earlier.
    Raise,
    /// This node's shards have all replicas remove the tombstones.
    Remove,
}

/// The recipient of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    /// A member's syncer.
    Member(NodeId),
    /// A shard of this node.
    Shard(u32),
}

/// Requests for the caller to send.
pub(super) type GcRequests = Vec<(Target, SyncRequest)>;

#[derive(Debug)]
struct CollectorRun {
    stage: Stage,
    /// Every member must stay at this ring version throughout the run.
    ring_version: RingVersion,
    floor: Hlc,
    /// The range of the reported GC generations.
    lowest: GcGeneration,
    highest: GcGeneration,
    /// The instance number in each member's first reply. It changes if the member restarts or loses data.
    instances: BTreeMap<NodeId, u64>,
    awaited: BTreeSet<Target>,
    /// The number of tombstones that all replicas store.
    replicated: u64,
    /// The number of those that all replicas have removed, without trimmed contexts.
    removed: u64,
    deadline: Tick,
}

impl CollectorRun {
    /// Enters a stage, and returns its requests.
    fn enter(&mut self, cx: &Context, stage: Stage, targets: BTreeSet<Target>) -> GcRequests {
        let floor = self.floor;
        // `highest` is final after `Replicate`, so `Raise` and `Remove` name the same generation.
        let raised = GcGeneration(self.highest.0.saturating_add(1));
        let request = match stage {
            // A fence never falls, so generation 0 raises only the floor. The generation must wait until all
            // replicas have the tombstones, or a state without them could still be read in the new one.
            Stage::FenceOthers | Stage::FenceSelf => {
                SyncRequest::Fence { gc_generation: GcGeneration(0), floor }
            }
            Stage::Replicate => SyncRequest::ReplicateTombstones { floor },
            Stage::Raise => SyncRequest::Fence { gc_generation: raised, floor },
            Stage::Remove => SyncRequest::PurgeTombstones { gc_generation: raised },
        };
        self.stage = stage;
        self.awaited = targets;
        self.deadline = cx.now.plus_ms(STAGE_TIMEOUT_MS);
        self.awaited.iter().map(|target| (*target, request.clone())).collect()
    }

    /// Records a reply. Returns false if the run must be aborted.
    fn accept(&mut self, from: Target, reply: &SyncReply) -> bool {
        match (self.stage, from, reply) {
            (
                Stage::FenceOthers | Stage::FenceSelf,
                Target::Member(node),
                &SyncReply::Fenced { gc_generation, floor, instance, since },
            ) => {
                self.instances.insert(node, instance);
                // Above the lowest floor, some member would still accept the retry of a deleted write.
                self.floor = self.floor.min(floor);
                self.lowest = self.lowest.min(gc_generation);
                self.highest = self.highest.max(gc_generation);
                // Under another ring record, a key may have a replica that this run does not reach.
                since == self.ring_version
            }
            (Stage::Raise, Target::Member(node), SyncReply::Fenced { instance, since, .. }) => {
                // A member that has restarted or lost data may no longer have the tombstones that it stored.
                self.instances.get(&node) == Some(instance) && *since == self.ring_version
            }
            (
                Stage::Replicate,
                Target::Shard(_),
                &SyncReply::TombstonesReplicated { keys, gc_generation },
            ) => {
                // Another node's run may have raised the generation meanwhile. States without the tombstones
                // may have been read in it, so this run must exceed it too.
                self.replicated += keys;
                self.highest = self.highest.max(gc_generation);
                true
            }
            (Stage::Remove, Target::Shard(_), &SyncReply::TombstonesPurged { keys }) => {
                self.removed += keys;
                true
            }
            (_, _, _) => false,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Collector {
    /// `None` disables GC.
    schedule: Option<GcSchedule>,
    next_run: Tick,
    /// Whether the first run has been scheduled.
    is_staggered: bool,
    /// The floor of the last run, if the next one continues its work.
    unfinished: Option<Hlc>,
    run: Option<CollectorRun>,
    pub pause: Pause,
}

impl Collector {
    pub fn new(schedule: Option<GcSchedule>) -> Collector {
        Collector { schedule, ..Collector::default() }
    }

    pub fn next_deadline(&self) -> Option<Tick> {
        self.schedule.map(|_| self.run.as_ref().map_or(self.next_run, |run| run.deadline))
    }

    pub fn is_enabled(&self) -> bool {
        self.schedule.is_some()
    }

    /// The floor of the next run, if that is due.
    pub fn due_floor(&mut self, cx: &Context) -> Option<Hlc> {
        let schedule = self.schedule?;
        if !core::mem::replace(&mut self.is_staggered, true) {
            // Members that start together must not all run together.
            let roster = cx.local.record.iter().flat_map(|record| &record.roster);
            let rank = roster.take_while(|entry| entry.member.node != cx.local.id).count() as u64;
            let delay_ms = (self.interval_ms(cx) - schedule.every_ms) * rank / cx.members().max(1);
            self.next_run = cx.now.plus_ms(delay_ms);
        }
        // Younger tombstones stay, because a client may still retry the writes that they supersede.
        let floor = Hlc::from_ms(cx.wall_ms.saturating_sub(schedule.after_ms));
        (self.run.is_none() && self.next_run <= cx.now)
            .then(|| self.unfinished.map_or(floor, |unfinished| unfinished.min(floor)))
    }

    /// Starts a run with the `others`, which are all members except this node.
    pub fn start(
        &mut self,
        cx: &Context,
        ring_version: RingVersion,
        floor: Hlc,
        others: Vec<NodeId>,
    ) -> GcRequests {
        let run = self.run.insert(CollectorRun {
            stage: Stage::FenceOthers,
            ring_version,
            floor,
            lowest: GcGeneration(u64::MAX),
            highest: GcGeneration(0),
            instances: BTreeMap::new(),
            awaited: BTreeSet::new(),
            replicated: 0,
            removed: 0,
            deadline: cx.now,
        });
        // Only a reply ends a stage, so a stage without targets would time out.
        match others.is_empty() {
            true => run.enter(cx, Stage::FenceSelf, [Target::Member(cx.local.id)].into()),
            false => run.enter(cx, Stage::FenceOthers, others.into_iter().map(Target::Member).collect()),
        }
    }

    /// Handles a reply, and starts the next stage after the last one. `shards` is this node's number of
    /// shards.
    pub fn on_reply(&mut self, cx: &Context, from: Target, reply: &SyncReply, shards: u32) -> GcRequests {
        let Some(run) = self.run.as_mut().filter(|run| run.awaited.contains(&from)) else {
            return Vec::new();
        };
        run.awaited.remove(&from);
        if !run.accept(from, reply) {
            self.end_run(cx);
            return Vec::new();
        }
        // A quorum is not enough: a single member without the fence could bring a deleted value back.
        if !run.awaited.is_empty() {
            return Vec::new();
        }
        let members: BTreeSet<Target> = run.instances.keys().copied().map(Target::Member).collect();
        let shards = (0..shards).map(Target::Shard).collect();
        match run.stage {
            Stage::FenceOthers => {
                return run.enter(cx, Stage::FenceSelf, [Target::Member(cx.local.id)].into());
            }
            Stage::FenceSelf if run.highest.0.saturating_sub(run.lowest.0) >= GENERATION_SPREAD_MAX => {
                // Moves all members to the highest generation first, and starts again.
                let request = SyncRequest::Fence { gc_generation: run.highest, floor: run.floor };
                self.run = None;
                self.next_run = cx.now;
                return members.into_iter().map(|member| (member, request.clone())).collect();
            }
            Stage::FenceSelf => return run.enter(cx, Stage::Replicate, shards),
            // A new generation makes requests in flight repeat their work, so it is not raised for nothing.
            Stage::Replicate if run.replicated == 0 => self.skip_run(cx),
            Stage::Replicate => return run.enter(cx, Stage::Raise, members),
            Stage::Raise => return run.enter(cx, Stage::Remove, shards),
            // The replicas refuse a run whose generation another run has exceeded. If it started again at
            // once, it would exceed that run's generation in turn, and neither would ever remove a key.
            Stage::Remove if run.removed == 0 => self.skip_run(cx),
            // There may be more tombstones, so the next run starts immediately. It keeps the floor: under
            // steady deletes, a newer one would find a few more each time, and the runs would never pause.
            Stage::Remove => {
                self.unfinished = Some(run.floor);
                self.pause.end();
                self.run = None;
                self.next_run = cx.now;
            }
        }
        Vec::new()
    }

    pub fn on_refusal(&mut self, cx: &Context, from: Target, refusal: Refusal) {
        if self.run.as_ref().is_some_and(|run| run.awaited.contains(&from)) {
            let cause = if refusal == Refusal::Busy { GcPauseCause::SlowLink } else { GcPauseCause::Refused };
            self.postpone(cx, cause, members_among([from]));
        }
    }

    /// Aborts the run if its stage has timed out.
    pub fn expire_stage(&mut self, cx: &Context) {
        if let Some(run) = self.run.take_if(|run| run.deadline <= cx.now) {
            self.postpone(cx, GcPauseCause::NoReply, members_among(run.awaited));
        }
    }

    /// Aborts or skips a run, and records the members that are responsible.
    pub fn postpone(&mut self, cx: &Context, cause: GcPauseCause, members: BTreeSet<NodeId>) {
        self.pause.obstruct(cx, cause, members);
        self.end_run(cx);
    }

    /// Ends or skips a run that removes nothing.
    pub fn skip_run(&mut self, cx: &Context) {
        self.pause.end();
        self.end_run(cx);
    }

    fn end_run(&mut self, cx: &Context) {
        self.run = None;
        self.unfinished = None;
        self.next_run = cx.now.plus_ms(self.interval_ms(cx));
    }

    fn interval_ms(&self, cx: &Context) -> u64 {
        let every_ms = self.schedule.map_or(0, |schedule| schedule.every_ms);
        every_ms * cx.members().max(MEMBERS_PER_INTERVAL) / MEMBERS_PER_INTERVAL
    }
}

fn members_among(targets: impl IntoIterator<Item = Target>) -> BTreeSet<NodeId> {
    let member = |target| match target {
        Target::Member(node) => Some(node),
        Target::Shard(_) => None,
    };
    targets.into_iter().filter_map(member).collect()
}
