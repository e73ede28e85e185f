//! Data loss and rebuilds: updates the oracle from the state that the shards publish.

use super::World;
use crate::actor::{Actor, Mail};
use crate::disk::{Disk, FIRST_SHARD};
use crate::invariants::incarnations_grow::Announcement;
use crate::invariants::{rebuilding_replicas_are_silent, rebuilds_keep_acked_writes};
use crate::kernel::{MS, SECOND};
use crate::node::{MEMBERSHIP, SHARDS};
use crate::oracle::{DirectoryState, Loss};
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::Situation;
use crate::rng::SimRng;
use crate::world::{Job, SYNC_US};
use anser_machine::{Fact, ReplicaSummary};
use anser_model::{DirectoryId, PartitionId, RingVersion};
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Envelope, Role};
use anser_storage::{StoreKey, group_of};
use bytes::Bytes;
use std::sync::Arc;

/// Probability, per million, that a process crashes shortly after losing a partition.
const CRASH_AT_LOSS: u64 = 60_000;
/// Interval at which a node without peers dials its seeds.
const SEEDS_US: u64 = SECOND;

impl World {
    /// Replaces a node's data directory with an empty one. At its next start the node rejoins, and is
    /// rebuilt.
    pub fn lose_directory(&mut self, n: usize) {
        self.oracle.lose_directory(n);
        self.lose_writers(n);
        self.oracle.directories[n] = DirectoryState::Intact;
        let seed = self.nodes[n].rng.u64();
        let node = &mut self.nodes[n];
        node.entry.member.folder = DirectoryId(node.rng.u128().to_le_bytes());
        node.disk = Disk::create(SimRng::new(seed, "disk"), node.disk.health);
        node.is_stale = false;
        node.step_sent = RingVersion(0);
        node.ring_version = RingVersion(0);
        node.announced = Announcement::default();
        self.event_log.line(self.schedule.now(), || format!("node {n} has an empty data directory"));
    }

    /// Whether every voter still has the directory that the ring record lists. Losing a majority of votes
    /// would stop rebalancing.
    pub fn has_all_votes(&self) -> bool {
        self.lost_votes().next().is_none()
    }

    /// Whether too many votes are lost to commit a ring change.
    pub fn has_lost_most_votes(&self) -> bool {
        2 * self.lost_votes().count() >= self.oracle.newest.voters.len()
    }

    /// The voters that run with a directory other than the one in the ring record.
    fn lost_votes(&self) -> impl Iterator<Item = usize> + '_ {
        let voters = self.oracle.newest.voters.iter();
        voters.filter_map(|voter| {
            self.nodes.iter().position(|node| node.id() == voter.node && node.entry.member != *voter)
        })
    }

    /// Describes the unfinished moves and the lost votes.
    pub fn not_moved(&self) -> String {
        let lost: Vec<usize> = self.lost_votes().collect();
        let moves = &self.oracle.newest.moves;
        let voters = self.oracle.newest.voters.len();
        format!("{moves:?}; of {voters} voters, nodes {lost:?} have lost their votes")
    }

    /// Sends the addresses of all reachable nodes to a node that has no peers.
    pub(super) fn dial_seeds(&mut self, n: usize) {
        let knows_nobody = self.nodes[n].view.as_ref().is_none_or(|view| view.is_empty());
        if !self.nodes[n].up || !knows_nobody {
            return;
        }
        for other in 0..self.nodes.len() {
            let reachable = !self.network.is_cut(n, other) && !self.network.is_cut(other, n);
            if other != n && self.nodes[other].up && reachable {
                let node = self.nodes[other].id();
                let address = self.nodes[other].address;
                self.post(n, MEMBERSHIP, Mail::Fact(Fact::PeerSeen { node, address }));
            }
        }
        let boot = self.nodes[n].boot;
        self.schedule.after(SEEDS_US, Job::Seeds { node: n, boot });
    }

    /// Follows a shard's summary of its lost and rebuilding partitions.
    pub(super) fn follow_summary(&mut self, n: usize, shard: u32, summary: &Arc<ReplicaSummary>) {
        let before = self.nodes[n].summaries.insert(shard, summary.clone());
        if before.is_none() {
            self.undo_losses(n, shard, summary);
        }
        for (group, times) in &summary.losses {
            if before.as_ref().and_then(|before| before.losses.get(group)) < Some(times)
                && let Some(Actor::Replica(machine)) =
                    &self.nodes[n].hosts[FIRST_SHARD + shard as usize].actor
            {
                let left = |key: &Bytes| machine.remembered(&StoreKey::parse(key.clone())?);
                self.oracle.lose_group_hints(n, shard, *group, &left);
            }
        }
        let losses = |summary: &ReplicaSummary, partition: PartitionId| {
            summary.losses.get(&group_of(partition)).copied().unwrap_or(0)
        };
        for partition in &summary.joining {
            // The partition belongs to a keyspace that is not under test; in the others the node may be a
            // fallback.
            if !self.oracle.holds(n, *partition) {
                continue;
            }
            let known = before.as_ref().map_or(0, |before| losses(before, *partition));
            if losses(summary, *partition) > known || !self.oracle.lost[n].contains_key(partition) {
                self.observe_loss(n, shard, *partition);
            }
        }
        let of_shard = |partition: &PartitionId| u32::from(partition.0) % SHARDS == shard;
        let rebuilt: Vec<PartitionId> = self.oracle.lost[n]
            .keys()
            .copied()
            .filter(|partition| of_shard(partition) && !summary.joining.contains(partition))
            .collect();
        for partition in rebuilt {
            self.observe_rebuilt(n, partition);
        }
    }

    /// After a shard restarts, undoes the losses that were not durable. The shard reports the durable ones as
    /// still rebuilding.
    fn undo_losses(&mut self, n: usize, shard: u32, summary: &ReplicaSummary) {
        let is_undone = |partition: PartitionId, loss: Loss| {
            let of_shard = u32::from(partition.0) % SHARDS == shard;
            of_shard && loss.saves > 0 && !summary.losses.contains_key(&group_of(partition))
        };
        let lost = &self.oracle.lost[n];
        let undone: Vec<PartitionId> = lost
            .iter()
            .filter(|(partition, loss)| is_undone(**partition, **loss))
            .map(|(partition, _)| *partition)
            .collect();
        let flushed = self.nodes[n].disk.flushed(shard);
        for partition in undone {
            self.oracle.undo_loss(n, partition, summary.joining.contains(&partition), flushed);
        }
    }

    fn observe_loss(&mut self, n: usize, shard: u32, partition: PartitionId) {
        self.log(|| format!("node {n} lost partition {}", partition.0));
        self.coverage.sometimes(Situation::GroupLost);
        let saves = self.nodes[n].saves[shard as usize];
        let saves = if saves.started > saves.done { saves.started } else { 0 };
        let machine = match &self.nodes[n].hosts[FIRST_SHARD + shard as usize].actor {
            Some(Actor::Replica(machine)) => machine,
            _ => return,
        };
        let left = |key: &Bytes| machine.remembered(&StoreKey::parse(key.clone())?);
        let has_read_log = self.nodes[n].serving.get(&shard) == Some(&true);
        self.oracle.lose(n, partition, shard, saves, if has_read_log { Some(&left) } else { None });
        self.crash_soon(n);
    }

    /// Sometimes crashes the node: handling a loss takes several steps, and a crash between any two must be
    /// harmless. A scenario has only the crashes of its script.
    fn crash_soon(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        if self.trace.is_none() && node.rng.chance(CRASH_AT_LOSS) {
            let us = node.rng.wait(SYNC_US);
            self.schedule.after(us, Job::Stop { node: n, us: 50 * MS });
        }
    }

    fn observe_rebuilt(&mut self, n: usize, partition: PartitionId) {
        self.log(|| format!("node {n} rebuilt partition {}", partition.0));
        self.coverage.sometimes(Situation::Rebuilt);
        let unknown = self.oracle.rebuilt(n, partition);
        let result = rebuilds_keep_acked_writes::check(&self.oracle, &unknown);
        self.verify(Invariant::RebuildsKeepAckedWrites, result);
    }

    /// Records the start or, if `done`, the completion of a save of a shard's rebuild state.
    pub(super) fn observe_rebuild_save(&mut self, n: usize, shard: usize, done: bool) {
        let saves = &mut self.nodes[n].saves[shard];
        if !done {
            saves.started += 1;
            return;
        }
        saves.done += 1;
        let done = saves.done;
        for (partition, loss) in &mut self.oracle.lost[n] {
            if u32::from(partition.0) % SHARDS == shard as u32 && loss.saves <= done {
                loss.saves = 0;
            }
        }
    }

    /// Checks a message if it comes from a rebuilding replica.
    pub(super) fn observe_rebuilding_replica(&mut self, n: usize, envelope: &Envelope) {
        let Ok(partition) = u16::try_from(envelope.from.slot).map(PartitionId) else { return };
        if envelope.from.role == Role::Replica
            && self.oracle.replies_as_lost(n, partition, envelope.ring_version)
        {
            if envelope.to.role == Role::Coordinator
                && let Body::Replicated(ReplicaReply::Durable | ReplicaReply::DurableAll { .. }) =
                    envelope.body
            {
                self.coverage.sometimes(Situation::WriteAtRebuild);
            }
            let result = rebuilding_replicas_are_silent::check(envelope);
            self.verify(Invariant::RebuildingReplicasAreSilent, result);
        }
    }

    /// Marks a corrupt directory as intact again once its corrupt data has been dropped and its disk is
    /// healthy.
    pub fn refresh_directories(&mut self) {
        let now = self.now();
        for n in 0..self.nodes.len() {
            let node = &self.nodes[n];
            let sound =
                now >= node.unsound_until && !node.disk.has_corruption() && node.disk.health.bad_blocks == 0;
            if self.oracle.directories[n] == DirectoryState::Corrupt
                && sound
                && node.up
                && node.disk.takes_writes()
            {
                self.oracle.directories[n] = DirectoryState::Intact;
            }
        }
    }

    /// Whether a running node has partitions to rebuild.
    pub(super) fn is_rebuilding(&self, n: usize) -> bool {
        self.nodes[n].up && !self.oracle.lost[n].is_empty()
    }

    /// Describes the partitions that are still rebuilding.
    pub fn not_rebuilt(&self) -> String {
        let describe = |n: usize| {
            let joining = self.nodes[n].summaries.iter().map(|(shard, summary)| (*shard, &summary.joining));
            format!(
                "node {n} is rebuilding {:?}, lost {:?}",
                joining.collect::<Vec<_>>(),
                self.oracle.lost[n].keys()
            )
        };
        (0..self.nodes.len()).map(describe).collect::<Vec<_>>().join("; ")
    }

    /// Whether all replicas on all members are serving.
    pub fn all_are_rebuilt(&self) -> bool {
        let full = |n: usize| {
            let summary = &self.nodes[n].summaries;
            let answers =
                |summary: &Arc<ReplicaSummary>| summary.joining.is_empty() && summary.gone.is_empty();
            summary.len() == SHARDS as usize && summary.values().all(answers)
        };
        self.members().into_iter().all(full) && self.oracle.lost.iter().all(|lost| lost.is_empty())
    }
}
