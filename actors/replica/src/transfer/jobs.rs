//! The job queue: derives the rebuilds and moves that a shard needs from the ring and the replica status.
//!
//! A *job* restores or moves the data of one partition, in one session per source and scope. For a move:
//!
//! 1. `plan` finds the move in the ring record, and creates its job. A new epoch starts the job again.
//! 2. `advance` chooses a source by the source rule, and returns a session that compares one Merkle tree.
//! 3. After each session the job chooses again, until it has read enough.
//! 4. The shard's summary then reports the move as complete, and the membership actor passes that on.
//!
//! The other jobs repair damage, and their rules make up most of this file.
//!
//! Invariant: a replica serves again, or is reported as filled, only when its job has read enough
//! [`Sources`] within the current epoch. A joining replica that loses data is not rebuilt: the ring must
//! abandon the move and start it again.
//!
//! Deliberately absent: completing a move, which takes a ring change.

use super::budget::Priority;
use super::job::{Choice, TransferJob};
use super::may_run_jobs;
use super::session::{Failure, Outcome, Scope, Session};
use super::sources::Sources;
use crate::shard::assignment::{IncomingMove, ShardAssignment};
use crate::shard::{AcceptedKeys, HoleId, Shard, ShardNotice};
use crate::span;
use alloc::collections::{BTreeMap, BTreeSet};
use anser_machine::{AcceptedLoss, IncomingTransfers, Now, Peers};
use anser_model::merkle::TreeId;
use anser_model::ring::{MoveProgress, Replicas};
use anser_model::{Hlc, NodeId, PartitionId};
use anser_proto::damage::HoleWait;
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{KeySet, KeySpan, PageKey};
use anser_proto::{Refusal, Tick};

/// Interval between checks for stalled rebuilds.
const STALL_CHECK_MS: u64 = 1_000;

/// Identifies a job by its purpose and partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum JobId {
    /// Restore a lost replica.
    Rebuild(PartitionId),
    /// Restore the keys of a hole.
    Fill(HoleId, KeySpan),
    /// Check that the keys of a suspect block could be restored.
    Verify(KeySpan),
    /// Fetch the data of a move, for the keyspaces with this replication setting.
    Move(PartitionId, Replicas),
}

impl JobId {
    fn of_move(incoming: &IncomingMove) -> JobId {
        JobId::Move(incoming.partition, incoming.profile.clone())
    }

    pub fn priority(&self) -> Priority {
        if self.rebuilt_partition().is_some() { Priority::Rebuild } else { Priority::Rebalance }
    }

    /// The partition of a job that reads its sources as a rebuild does.
    fn rebuilt_partition(&self) -> Option<PartitionId> {
        match self {
            JobId::Rebuild(partition) => Some(*partition),
            JobId::Fill(_, keys) | JobId::Verify(keys) => Some(keys.partition),
            JobId::Move(..) => None,
        }
    }

    /// The keys that the job's full reads cover.
    fn keys(&self) -> KeySpan {
        match self {
            JobId::Rebuild(partition) | JobId::Move(partition, _) => span::of_partition(*partition),
            JobId::Fill(_, keys) | JobId::Verify(keys) => keys.clone(),
        }
    }
}

/// Whether a hole lies in a replica that joins. The hole stays open until the ring has abandoned that move.
fn fails_a_move(ring: &ShardAssignment, hole: &KeySpan) -> bool {
    let mut joined = ring.incoming().iter().filter(|incoming| ring.is_joiner(incoming));
    joined.any(|incoming| ring.trees_in(hole).any(|tree| incoming.trees.contains(&tree)))
}

/// The current replicas of some keys, including the local one.
fn replicas_of(ring: &ShardAssignment, keys: &KeySpan) -> BTreeSet<NodeId> {
    ring.trees_in(keys).flat_map(|tree| ring.current_replicas(tree)).collect()
}

/// The replicas of a job's keys that are neither removed nor `abandoned`.
fn remaining_replicas(ring: &ShardAssignment, id: &JobId, abandoned: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let mut replicas = replicas_of(ring, &id.keys());
    replicas.retain(|node| ring.is_member(node) && !abandoned.contains(node));
    replicas
}

/// The nodes that a rebuild of some keys reads if they answer.
fn optional_sources(
    ring: &ShardAssignment,
    me: NodeId,
    id: &JobId,
    intact: Option<&BTreeSet<NodeId>>,
) -> BTreeSet<NodeId> {
    let keys = id.keys();
    let replicas = replicas_of(ring, &keys);
    // A hole in hints has no source.
    let mut nodes = if replicas.is_empty() { BTreeSet::new() } else { ring.fallbacks(keys.partition) };
    // This node may be a fallback of one keyspace, and a replica of another with more replicas.
    nodes.remove(&me);
    if let Some(intact) = intact {
        nodes.extend(replicas.difference(intact).filter(|node| **node != me && ring.is_member(node)));
    }
    nodes
}

/// All jobs of a shard.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    jobs: BTreeMap<JobId, TransferJob>,
    dead: BTreeSet<NodeId>,
    /// The nodes that have been dead ever since an operator accepted a loss without them.
    abandoned: BTreeSet<NodeId>,
    /// Fallback nodes that failed to return their hints. All rebuilds skip them, until none is left.
    unavailable_fallbacks: BTreeSet<NodeId>,
    stalls_checked_at: Tick,
    /// Whether the progress of the holes must be saved now. Each check for stalls ends a batch.
    has_batch_ended: bool,
}

impl Jobs {
    /// Adds the jobs that are needed now, restarts those whose epoch has changed, and removes the rest.
    pub fn plan<'a>(&mut self, shard: &Shard, now: Tick, unverified: impl Iterator<Item = &'a KeySpan>) {
        let Some(ring) = &shard.assignment else { return };
        if self.rebuilds().next().is_none() {
            self.unavailable_fallbacks.clear();
        }
        let mut old = core::mem::take(&mut self.jobs);
        for incoming in ring.incoming() {
            let id = JobId::of_move(incoming);
            let kept = old.remove(&id).filter(|job| job.epoch == incoming.epoch);
            let job = self
                .jobs
                .entry(id)
                .or_insert(kept.unwrap_or_else(|| TransferJob::new(incoming.epoch, now, now)));
            // Even a completed move is checked again, since its sources may have changed.
            job.ready_at.get_or_insert(now);
        }
        let lost =
            shard.status.needing_rebuild().filter(|at| !ring.is_unreplicated(*at) && !ring.is_joining(*at));
        let holes = shard.status.holes.needing_fetch().filter(|(_, keys, _)| !fails_a_move(ring, keys));
        let fills =
            holes.map(|(hole, keys, missing)| (JobId::Fill(hole, keys.clone()), Some(missing.clone())));
        let others = (lost.filter(|at| ring.holds(*at)).map(JobId::Rebuild))
            .chain(unverified.cloned().map(JobId::Verify));
        for (id, missing) in fills.chain(others.map(|id| (id, None))) {
            let partition = id.keys().partition;
            let epoch = ring.partition_epoch(partition);
            if !may_run_jobs(shard) || self.jobs.contains_key(&id) {
                continue;
            }
            let mut job = match old.remove(&id) {
                Some(job) if job.epoch == epoch => job,
                Some(job) => job.restarted(epoch, now),
                None => TransferJob::new(epoch, now, now),
            };
            if matches!(id, JobId::Rebuild(_)) && job.intact.is_none() {
                job.intact = shard.status.intact_sources(partition).cloned();
            }
            if let (JobId::Fill(hole, _), None) = (&id, &job.accepted) {
                job.accepted = shard.status.holes.accepted.get(hole).cloned();
            }
            // Without any source, the job would be complete at once.
            let needs_operator = missing.is_some() && ring.has_sole_replica_in(&id.keys());
            if !needs_operator || job.accepted.is_some() {
                job.missing = missing;
                self.jobs.insert(id, job);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    pub fn is_running(&self, id: &JobId) -> bool {
        self.jobs.get(id).is_some_and(|job| job.is_running)
    }

    fn rebuilds(&self) -> impl Iterator<Item = &TransferJob> {
        self.jobs.iter().filter(|(id, _)| id.priority() == Priority::Rebuild).map(|(_, job)| job)
    }

    /// The idle job of a priority with the earliest ready time. A job keeps that time while it makes
    /// progress, so started jobs finish first; one whose sources fail goes to the back.
    pub fn first_ready(&self, priority: Priority) -> Option<(Tick, &JobId)> {
        let idle = self.jobs.iter().filter(|(id, job)| id.priority() == priority && !job.is_running);
        idle.filter_map(|(id, job)| Some((job.ready_at?, id))).min()
    }

    /// The next step of a job under the current ring.
    fn choose(&mut self, shard: &Shard, now: Tick, id: &JobId) -> Option<Choice> {
        let job = self.jobs.get_mut(id)?;
        let ring = shard.assignment.as_ref()?;
        let sources = match id.rebuilt_partition() {
            Some(partition) if job.accepted.is_some() => {
                let mut replicas = remaining_replicas(ring, id, &self.abandoned);
                // After a restart, only the slot knows the nodes that were dead at the acceptance.
                replicas.retain(|node| {
                    !(shard.status.holes.abandoned.contains(node) && self.dead.contains(node))
                });
                return Some(job.choose_among_all(now, &replicas, Scope::Partition(partition)));
            }
            Some(_) => {
                let intact = job.intact.as_ref();
                let fallbacks =
                    job.fallbacks.get_or_insert_with(|| optional_sources(ring, shard.node(), id, intact));
                fallbacks.retain(|node| intact.is_some() || !self.unavailable_fallbacks.contains(node));
                let mut required = intact.cloned();
                // A replica with holes must first merge what they hide (I-196). If it missed the acceptance,
                // it would take this replica for an intact source, and purge those entries.
                if let (Some(required), JobId::Rebuild(_)) = (&mut required, id) {
                    let replicas = remaining_replicas(ring, id, &self.abandoned);
                    required.extend(replicas.difference(&job.rebuilding));
                }
                let sources = Sources::of_rebuild(ring, shard.node(), &id.keys(), required.as_ref());
                // A verification must prove that the sources can read all their data. The Merkle tree of a
                // hole still includes the lost keys.
                let may_diff = matches!(id, JobId::Rebuild(_));
                let has_hole = |node| job.has_met_hole(node, id.keys().partition);
                let is_further = |node| job.has_fully_read_another(node);
                let sources = if may_diff { sources.with_diffs(ring, is_further, has_hole) } else { sources };
                if job.missing.is_some() {
                    job.narrow(now, &sources, shard.status.holes.room_for_keys());
                } else {
                    job.note_sources_with_holes(&sources);
                }
                Some(sources)
            }
            None => {
                job.on_turn(now);
                let incoming = ring.incoming().iter().find(|incoming| JobId::of_move(incoming) == *id);
                incoming.map(|incoming| Sources::of_move(incoming, shard.node()))
            }
        };
        Some(sources.map_or(Choice::Complete, |sources| job.choose(now, &sources, &self.dead)))
    }

    /// Lets a move finish without its optional source if that is due. Returns whether this call did so.
    fn skip_optional_source(&mut self, shard: &Shard, now: Tick, id: &JobId) -> bool {
        let (Some(job), Some(ring)) = (self.jobs.get_mut(id), &shard.assignment) else { return false };
        ring.incoming().iter().find(|incoming| JobId::of_move(incoming) == *id).is_some_and(|incoming| {
            job.on_turn(now);
            job.skip_optional_source(now, &Sources::of_move(incoming, shard.node()), &self.dead)
        })
    }

    /// Returns the next session of a ready job. Otherwise postpones or completes the job.
    pub fn advance(&mut self, shard: &mut Shard, now: Tick, id: &JobId) -> Option<Session> {
        if self.skip_optional_source(shard, now, id) {
            shard.notify(ShardNotice::StatusChanged);
        }
        let choice = self.choose(shard, now, id)?;
        let job = self.jobs.get_mut(id)?;
        if let (JobId::Fill(hole, _), Some(missing)) = (id, &job.missing)
            && !missing.is_empty()
        {
            shard.status.holes.fill(*hole, missing);
        }
        match (choice, id) {
            (Choice::Read(source, Scope::Tree(tree)), _) => {
                return Some(job.start_diff(now, source, tree, id.priority() == Priority::Rebuild));
            }
            (Choice::Read(source, Scope::Partition(_)), _) => {
                return Some(job.start_full_read(now, source, id.keys(), !matches!(id, JobId::Verify(_))));
            }
            (Choice::Wait(until), _) => job.ready_at = Some(until),
            // The job stays, so that the move is reported as complete until the ring record ends it.
            (Choice::Complete, JobId::Move(..)) => job.ready_at = None,
            (Choice::Complete, JobId::Rebuild(partition)) => {
                shard.status.finish_rebuild(*partition);
                self.jobs.remove(id);
            }
            (Choice::Complete, JobId::Fill(hole, _)) => {
                let left = job.keys_left();
                shard.status.holes.accepted.remove(hole);
                shard.status.holes.fill(*hole, &left);
                if !left.is_empty() {
                    // They need a new job.
                    shard.notify(ShardNotice::StatusChanged);
                }
                self.jobs.remove(id);
            }
            (Choice::Complete, JobId::Verify(keys)) => {
                shard.notify(ShardNotice::PeersVerified(keys.clone()));
                self.jobs.remove(id);
            }
        }
        None
    }

    /// Records a durable page. Returns whether the job still needs the session: once the grace period is
    /// over, or a loss is accepted, the sources that were already read may suffice.
    pub fn on_checkpoint(
        &mut self,
        shard: &Shard,
        now: Tick,
        id: &JobId,
        source: NodeId,
        at: PageKey,
    ) -> bool {
        if let Some(job) = self.jobs.get_mut(id) {
            job.on_progress(source, Some(at));
        }
        !matches!(self.choose(shard, now, id), Some(Choice::Complete))
    }

    pub fn on_session_end(
        &mut self,
        shard: &mut Shard,
        now: Tick,
        id: &JobId,
        session: &Session,
        outcome: Outcome,
    ) {
        let Some(job) = self.jobs.get_mut(id) else { return };
        if let Some(wanted) = session.wanted() {
            job.on_keys_read(session.source, wanted.lacking(), outcome);
        }
        if job.on_session_end(now, session.source, session.scope, outcome) && job.intact.is_none() {
            self.unavailable_fallbacks.insert(session.source);
        }
        match (id.priority(), outcome) {
            (Priority::Rebalance, Ok(())) => shard.notify(ShardNotice::StatusChanged),
            // A move with several silent sources never waits for all of them, and would keep its slot.
            (Priority::Rebalance, Err(_)) => job.ready_at = Some(now),
            (Priority::Rebuild, Err(Failure::Source(Refusal::Lost))) => {
                job.rebuilding.insert(session.source);
                // Only votes require the other sources to be read again.
                if shard.assignment.as_ref().is_some_and(|ring| ring.holds_registers(id.keys().partition)) {
                    job.on_source_lost(session.source);
                }
            }
            (Priority::Rebuild | Priority::Repair, _) => {}
        }
    }

    /// Updates the set of dead nodes. Moves that back off from one of them choose again immediately.
    pub fn on_peers(&mut self, now: Tick, peers: &Peers) {
        self.dead =
            peers.iter().filter(|(_, peer)| peer.state == PeerState::Dead).map(|(node, _)| *node).collect();
        self.abandoned.retain(|node| self.dead.contains(node));
        for (_, job) in self.jobs.iter_mut().filter(|(id, _)| id.priority() == Priority::Rebalance) {
            job.ready_at = job.ready_at.map(|at| at.min(now));
        }
    }

    /// Limits the current rebuilds of some partitions to the given sources, and restarts those that wait.
    pub fn restrict_sources(&mut self, now: Tick, intact: &BTreeMap<PartitionId, BTreeSet<NodeId>>) {
        for (id, job) in self.jobs.iter_mut().filter(|(_, job)| job.missing.is_none()) {
            if let Some(nodes) = id.rebuilt_partition().and_then(|at| intact.get(&at)) {
                job.intact = Some(nodes.clone());
                job.fallbacks = None;
                if !job.is_running {
                    *job = job.restarted(job.epoch, now);
                }
            }
        }
    }

    /// Has the holes take whatever is readable of their keys without enough sources. The jobs must then be
    /// planned again.
    pub fn accept_lost_keys(&mut self, shard: &Shard, now: Now, loss: &AcceptedLoss) {
        let Some(ring) = &shard.assignment else { return };
        // A node that has answered the operator only seems dead.
        let is_intact = |node: &NodeId| loss.whole.values().any(|intact| intact.contains(node));
        self.abandoned = self.dead.iter().copied().filter(|node| !is_intact(node)).collect();
        // Ballots follow the clocks of their proposers.
        let ballot_floor = Hlc::from_ms(now.wall_ms.saturating_add(shard.config.limits.max_drift_ms));
        for (hole, span, missing) in shard.status.holes.needing_fetch() {
            let id = JobId::Fill(hole, span.clone());
            let keys = match (self.jobs.get(&id), loss.whole.get(&span.partition)) {
                (Some(job), _) if job.accepted.is_some() => continue,
                _ if ring.sole_replicas_in(span).any(|tree| loss.gone.contains(&tree)) => missing.clone(),
                (Some(job), Some(intact)) => {
                    job.keys_without_sources(&Sources::of_rebuild(ring, shard.node(), span, None), intact)
                }
                _ => KeySet::none(),
            };
            if !keys.is_empty() {
                let mut job = TransferJob::new(ring.partition_epoch(span.partition), now.tick, now.tick);
                job.missing = Some(missing.clone());
                job.accepted = Some(AcceptedKeys { keys, ballot_floor });
                self.jobs.insert(id, job);
            }
        }
    }

    /// Has the next save store the acceptances of the holes.
    pub fn keep_acceptances(&self, shard: &mut Shard) {
        let accepted = self.jobs.iter().filter_map(|(id, job)| match id {
            JobId::Fill(hole, _) => Some((*hole, job.accepted.clone()?)),
            JobId::Rebuild(_) | JobId::Verify(_) | JobId::Move(..) => None,
        });
        shard.status.holes.accepted.extend(accepted);
        shard.status.holes.abandoned.clone_from(&self.abandoned);
    }

    /// Whether the progress of the holes may wait for a later save. If not, a new batch starts.
    pub fn continue_batch(&mut self) -> bool {
        !core::mem::take(&mut self.has_batch_ended) && self.stall_check_at().is_some()
    }

    pub fn stall_check_at(&self) -> Option<Tick> {
        self.rebuilds().next().map(|_| self.stalls_checked_at.plus_ms(STALL_CHECK_MS))
    }

    pub fn check_stalls_if_due(&mut self, shard: &mut Shard, now: Tick) {
        if self.stall_check_at().is_some_and(|at| at <= now) {
            self.stalls_checked_at = now;
            self.has_batch_ended = true;
            shard.notify(ShardNotice::StatusChanged);
        }
    }

    /// The number of rebuilds that wait for a long-failing source, in total and by source.
    pub fn stalled_rebuilds(&self) -> (u32, BTreeMap<NodeId, u32>) {
        let mut total = 0;
        let mut by_source = BTreeMap::new();
        for (_, job) in self.jobs.iter().filter(|(id, _)| matches!(id, JobId::Rebuild(_) | JobId::Verify(_)))
        {
            let mut stalled = job.stalled_sources(self.stalls_checked_at).peekable();
            total += u32::from(stalled.peek().is_some());
            stalled.for_each(|source| *by_source.entry(source).or_default() += 1);
        }
        (total, by_source)
    }

    /// The partitions with a hole that waits for a long-failing source.
    pub fn stuck_holes(&self) -> BTreeSet<PartitionId> {
        let stuck = |(id, job): (&JobId, &TransferJob)| match id {
            JobId::Fill(_, keys) => {
                job.stalled_sources(self.stalls_checked_at).next().map(|_| keys.partition)
            }
            JobId::Rebuild(_) | JobId::Verify(_) | JobId::Move(..) => None,
        };
        self.jobs.iter().filter_map(stuck).collect()
    }

    /// What the holes of each tree wait for, if they are stuck or their loss was accepted.
    pub fn hole_waits(&self, shard: &Shard, ring: &ShardAssignment) -> BTreeMap<TreeId, HoleWait> {
        let mut waits: BTreeMap<TreeId, HoleWait> = BTreeMap::new();
        for (id, job) in &self.jobs {
            if let JobId::Fill(_, keys) = id
                && let Some(wait) = job.hole_wait(self.stalls_checked_at, ring, shard.node(), keys)
            {
                ring.trees_in(keys).for_each(|tree| waits.entry(tree).or_default().merge(&wait));
            }
        }
        waits
    }

    /// The progress of the incoming moves of intact partitions.
    pub fn move_progress(&self, shard: &Shard, ring: &ShardAssignment) -> IncomingTransfers {
        let progress = |incoming: &IncomingMove| {
            let job = self.jobs.get(&JobId::of_move(incoming));
            let is_filled =
                job.is_some_and(|job| job.has_read_enough(&Sources::of_move(incoming, shard.node()), false));
            let progress = if is_filled { MoveProgress::Complete } else { MoveProgress::InFlight };
            ((incoming.partition, incoming.profile.clone()), (incoming.epoch, progress))
        };
        ring.incoming().iter().filter(|incoming| shard.status.is_intact_for(incoming)).map(progress).collect()
    }
}
