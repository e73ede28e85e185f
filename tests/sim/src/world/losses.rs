//! Data loss and rebuilds: updates the oracle from the state that the shards publish.

use super::World;
use super::host::{Actor, Mail};
use super::node::{MEMBERSHIP, SHARDS};
use crate::checks::Invariant;
use crate::coverage::Situation;
use crate::disk::{Disk, FIRST_SHARD};
use crate::invariants::incarnations_grow::Said;
use crate::invariants::{rebuilding_replicas_are_silent, rebuilds_keep_acked_writes};
use crate::oracle::{Directory, Loss};
use crate::rng::Dice;
use crate::schedule::{MS, SECOND};
use crate::world::{Job, SYNC_US};
use anser_machine::{CopiesSummary, Fact};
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
        self.truth.lose_directory(n);
        self.truth.directories[n] = Directory::Whole;
        let seed = self.nodes[n].dice.u64();
        let node = &mut self.nodes[n];
        node.entry.member.directory = DirectoryId(node.dice.u128().to_le_bytes());
        node.disk = Disk::create(Dice::new(seed, "disk"), node.disk.health);
        node.put_back = false;
        (node.step_said, node.step, node.said) = (RingVersion(0), RingVersion(0), Said::default());
        self.journal.line(self.schedule.now(), || format!("node {n} has an empty data directory"));
    }

    /// Whether every voter still has the directory that the ring record lists. Losing a majority of votes
    /// would stop rebalancing.
    pub fn has_all_votes(&self) -> bool {
        self.lost_votes().next().is_none()
    }

    /// Whether too many votes are lost to commit a ring change.
    pub fn has_lost_most_votes(&self) -> bool {
        2 * self.lost_votes().count() >= self.truth.rows.voters.len()
    }

    /// The voters that run with a directory other than the one in the ring record.
    fn lost_votes(&self) -> impl Iterator<Item = usize> + '_ {
        let voters = self.truth.rows.voters.iter();
        voters.filter_map(|voter| {
            self.nodes.iter().position(|node| node.id() == voter.node && node.entry.member != *voter)
        })
    }

    /// Describes the unfinished moves and the lost votes.
    pub fn not_moved(&self) -> String {
        let lost: Vec<usize> = self.lost_votes().collect();
        let (moves, voters) = (&self.truth.rows.moves, self.truth.rows.voters.len());
        format!("{moves:?}; of {voters} voters, nodes {lost:?} have lost their votes")
    }

    /// Tells a node without peers the addresses of all reachable nodes.
    pub(super) fn dial_seeds(&mut self, n: usize) {
        let knows_nobody = self.nodes[n].view.as_ref().is_none_or(|view| view.is_empty());
        if !self.nodes[n].up || !knows_nobody {
            return;
        }
        for other in 0..self.nodes.len() {
            let reachable = !self.network.is_cut(n, other) && !self.network.is_cut(other, n);
            if other != n && self.nodes[other].up && reachable {
                let (node, address) = (self.nodes[other].id(), self.nodes[other].address);
                self.post(n, MEMBERSHIP, Mail::Fact(Fact::PeerSeen { node, address }));
            }
        }
        let boot = self.nodes[n].boot;
        self.schedule.after(SEEDS_US, Job::Seeds { node: n, boot });
    }

    /// Follows a shard's summary of its lost and rebuilding partitions.
    pub(super) fn follow_copies(&mut self, n: usize, shard: u32, copies: &Arc<CopiesSummary>) {
        let before = self.nodes[n].copies.insert(shard, copies.clone());
        if before.is_none() {
            self.undo_losses(n, shard, copies);
        }
        for (group, times) in &copies.losses {
            if before.as_ref().and_then(|before| before.losses.get(group)) < Some(times)
                && let Some(Actor::Replica(machine)) =
                    &self.nodes[n].cells[FIRST_SHARD + shard as usize].actor
            {
                let left = |key: &Bytes| machine.remembered(&StoreKey::parse(key.clone())?);
                self.truth.lose_group_aside(n, shard, *group, &left);
            }
        }
        let losses = |copies: &CopiesSummary, partition: PartitionId| {
            copies.losses.get(&group_of(partition)).copied().unwrap_or(0)
        };
        for partition in &copies.joining {
            // The partition belongs to a keyspace that is not under test; in the others the node may be a
            // fallback.
            if !self.truth.holds(n, *partition) {
                continue;
            }
            let known = before.as_ref().map_or(0, |before| losses(before, *partition));
            if losses(copies, *partition) > known || !self.truth.lost[n].contains_key(partition) {
                self.see_loss(n, shard, *partition);
            }
        }
        let of_shard = |partition: &PartitionId| u32::from(partition.0) % SHARDS == shard;
        let rebuilt: Vec<PartitionId> = self.truth.lost[n]
            .keys()
            .copied()
            .filter(|partition| of_shard(partition) && !copies.joining.contains(partition))
            .collect();
        for partition in rebuilt {
            self.see_rebuilt(n, partition);
        }
    }

    /// After a shard restarts, undoes the losses that were not durable. The shard reports the durable ones as
    /// still rebuilding.
    fn undo_losses(&mut self, n: usize, shard: u32, copies: &CopiesSummary) {
        let is_undone = |partition: PartitionId, loss: Loss| {
            let of_shard = u32::from(partition.0) % SHARDS == shard;
            of_shard && loss.saves > 0 && !copies.losses.contains_key(&group_of(partition))
        };
        let lost = &self.truth.lost[n];
        let undone: Vec<PartitionId> = lost
            .iter()
            .filter(|(partition, loss)| is_undone(**partition, **loss))
            .map(|(partition, _)| *partition)
            .collect();
        let flushed = self.nodes[n].disk.flushed(shard);
        for partition in undone {
            self.truth.find_again(n, partition, copies.joining.contains(&partition), flushed);
        }
    }

    fn see_loss(&mut self, n: usize, shard: u32, partition: PartitionId) {
        self.log(|| format!("node {n} lost partition {}", partition.0));
        self.coverage.sometimes(Situation::GroupLost);
        let saves = self.nodes[n].saves[shard as usize];
        let saves = if saves.begun > saves.done { saves.begun } else { 0 };
        let machine = match &self.nodes[n].cells[FIRST_SHARD + shard as usize].actor {
            Some(Actor::Replica(machine)) => machine,
            _ => return,
        };
        let left = |key: &Bytes| machine.remembered(&StoreKey::parse(key.clone())?);
        let has_read_log = self.nodes[n].serving.get(&shard) == Some(&true);
        self.truth.lose(n, partition, shard, saves, if has_read_log { Some(&left) } else { None });
        self.crash_soon(n);
    }

    /// Sometimes crashes the node: handling a loss takes several steps, and a crash between any two must be
    /// harmless.
    fn crash_soon(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        if node.dice.chance(CRASH_AT_LOSS) {
            let us = node.dice.wait(SYNC_US);
            self.schedule.after(us, Job::Stop { node: n, us: 50 * MS });
        }
    }

    fn see_rebuilt(&mut self, n: usize, partition: PartitionId) {
        self.log(|| format!("node {n} rebuilt partition {}", partition.0));
        self.coverage.sometimes(Situation::Rebuilt);
        let unknown = self.truth.rebuilt(n, partition);
        let result = rebuilds_keep_acked_writes::check(&self.truth, &unknown);
        self.judge(Invariant::RebuiltCopiesKnow, result);
    }

    /// Records the start or, if `done`, the completion of a save of a shard's rebuild state.
    pub(super) fn see_copies_saved(&mut self, n: usize, shard: usize, done: bool) {
        let saves = &mut self.nodes[n].saves[shard];
        if !done {
            saves.begun += 1;
            return;
        }
        saves.done += 1;
        let done = saves.done;
        for (partition, loss) in &mut self.truth.lost[n] {
            if u32::from(partition.0) % SHARDS == shard as u32 && loss.saves <= done {
                loss.saves = 0;
            }
        }
    }

    /// Checks a message if it comes from a rebuilding replica.
    pub(super) fn see_copy_said(&mut self, n: usize, envelope: &Envelope) {
        let Ok(partition) = u16::try_from(envelope.from.slot).map(PartitionId) else { return };
        if envelope.from.role == Role::Replica && self.truth.lost[n].contains_key(&partition) {
            if envelope.to.role == Role::Coordinator
                && let Body::Replicated(ReplicaReply::Durable | ReplicaReply::DurableAll { .. }) =
                    envelope.body
            {
                self.coverage.sometimes(Situation::WriteAtRebuild);
            }
            let result = rebuilding_replicas_are_silent::check(envelope);
            self.judge(Invariant::JoiningCopiesAreSilent, result);
        }
    }

    /// Marks a corrupt directory as intact again once its corrupt data has been dropped and its disk is
    /// healthy.
    pub fn settle_directories(&mut self) {
        let now = self.now();
        for n in 0..self.nodes.len() {
            let node = &self.nodes[n];
            let sound =
                now >= node.unsound_until && !node.disk.has_damage() && node.disk.health.bad_blocks == 0;
            if self.truth.directories[n] == Directory::Damaged && sound && node.up && node.disk.takes_writes()
            {
                self.truth.directories[n] = Directory::Whole;
            }
        }
    }

    /// Whether a running node has partitions to rebuild.
    pub(super) fn is_rebuilding(&self, n: usize) -> bool {
        self.nodes[n].up && !self.truth.lost[n].is_empty()
    }

    /// Describes the partitions that are still rebuilding.
    pub fn not_rebuilt(&self) -> String {
        let said = |n: usize| {
            let joining = self.nodes[n].copies.iter().map(|(shard, copies)| (*shard, &copies.joining));
            format!(
                "node {n} is rebuilding {:?}, lost {:?}",
                joining.collect::<Vec<_>>(),
                self.truth.lost[n].keys()
            )
        };
        (0..self.nodes.len()).map(said).collect::<Vec<_>>().join("; ")
    }

    /// Whether all replicas on all members are serving.
    pub fn all_are_rebuilt(&self) -> bool {
        let full = |n: usize| {
            let copies = &self.nodes[n].copies;
            let answers = |copies: &Arc<CopiesSummary>| copies.joining.is_empty() && copies.gone.is_empty();
            copies.len() == SHARDS as usize && copies.values().all(answers)
        };
        self.members().into_iter().all(full) && self.truth.lost.iter().all(|lost| lost.is_empty())
    }
}
