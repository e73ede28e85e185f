//! The durable status of a shard's replicas: which are lost, their [holes], the GC fence, the
//! [writer IDs](writers) and the change [feeds].
//!
//! The status is stored in one slot. Its saves share a queue with the log appends.
//!
//! Invariant: a lost partition serves again only once the slot durably says that it is rebuilt.

mod acceptance;
pub(crate) mod feed;
mod holes;
pub(super) mod offline;
mod slot;
mod sole_replicas;
mod writers;

use super::assignment::{IncomingMove, ShardAssignment};
use super::fence::Fence;
use crate::span;
use acceptance::AppliedAcceptance;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{
    DiskRequest, HoleCause, HoleReport, Outbox, PartitionGroup, ReplicaSummary, SlotName, TableId,
};
use anser_model::merkle::TreeId;
use anser_model::ring::MoveProgress;
use anser_model::{DirectoryId, NodeId, PartitionId};
use anser_storage::Engine;
use bytes::Bytes;
use feed::FeedStatus;
pub(super) use feed::HORIZON_STEPS;
use holes::Holes;
pub(crate) use holes::{AcceptedKeys, HoleId, LostKeys};
use slot::{Slot, SlotV1, SlotV2};
use sole_replicas::LostSoleReplicas;
use writers::Writers;

/// Tracks which replicas of a shard are intact.
#[derive(Debug, Default)]
pub(crate) struct ReplicaStatus {
    /// `None` in a new or replacement data directory, which accepts no data until a member has reported its
    /// fence. The lost directory may have had a higher one than any member.
    fence: Option<Fence>,
    /// The number of the save that makes the fence durable: 0 if it was loaded, `None` if a save is due.
    fence_save: Option<u64>,
    /// The data directory that the last ring record named for this node.
    ring_directory: Option<DirectoryId>,
    /// Whether this data directory replaces a lost one. A node that just joined has no fence either, but has
    /// lost nothing.
    replaces_lost_directory: bool,
    /// The partitions that serve no reads until they are rebuilt.
    lost: BTreeSet<PartitionId>,
    /// The lost partitions whose rebuild has finished, each with the number of the save that records it, or 0
    /// if a save is due.
    rebuilt: BTreeMap<PartitionId, u64>,
    /// The sources to which an operator has limited the rebuilds of lost partitions. An entry covers only the
    /// loss that was accepted, and no later one (I-399).
    intact_sources: BTreeMap<PartitionId, BTreeSet<NodeId>>,
    acceptance: Option<AppliedAcceptance>,
    /// These trees stay lost even after their partition has been rebuilt.
    lost_sole: LostSoleReplicas,
    /// Whether `lost_sole` has unsaved trees that a restart could not derive from the ring.
    has_unsaved_loss: bool,
    /// The groups that an older release has discarded, and whose SSTables are not wiped yet.
    discarded: BTreeSet<PartitionGroup>,
    /// The number of the save that records the last wipe.
    wipe_save: u64,
    pub holes: Holes,
    /// How many starts have found that an unknown number of records is missing at the end of the log.
    pub lost_log_ends: u32,
    /// They share the slot, so that one save records a loss and discards the affected IDs.
    pub writers: Writers,
    /// The number of the last save that changed the writer IDs.
    writers_save: u64,
    pub feeds: FeedStatus,
    /// Saves complete in order.
    saves_started: u64,
    saves_done: u64,
}

impl ReplicaStatus {
    /// The status of a data directory without a slot: nothing is lost or fenced off.
    pub fn intact() -> ReplicaStatus {
        ReplicaStatus { fence: Some(Fence::default()), fence_save: Some(0), ..ReplicaStatus::default() }
    }

    /// Decodes the slot, which a new data directory lacks. Returns `None` if it is corrupt or of an unknown
    /// format.
    pub fn decode(slot: Option<&[u8]>) -> Option<ReplicaStatus> {
        let Some(slot) = slot else { return Some(ReplicaStatus::intact()) };
        let Slot { replicas: slot, writers, holes, keys, lost_log_ends, feeds, intact_sources, accepted } =
            Slot::decode(slot)?;
        let SlotV2 { content: SlotV1 { ring_directory, lost, wiping }, fence, lost_sole } = slot;
        let lost_sole = LostSoleReplicas::restored(lost_sole);
        Some(ReplicaStatus {
            fence,
            ring_directory,
            lost,
            intact_sources,
            lost_sole,
            discarded: wiping,
            writers: Writers::restored(writers),
            holes: Holes::restored(holes, keys, accepted),
            feeds: FeedStatus::restored(feeds),
            lost_log_ends,
            ..ReplicaStatus::intact()
        })
    }

    /// The GC fence, or `None` while it is unknown.
    pub fn fence(&self) -> Option<Fence> {
        self.fence
    }

    /// Raises the fence. The caller must save the change.
    pub fn raise_fence(&mut self, to: Fence) {
        let raised = self.fence.unwrap_or_default().raised(to);
        if self.fence != Some(raised) {
            self.fence = Some(raised);
            self.fence_save = None;
        }
    }

    /// The fence, if it would survive a crash.
    pub fn durable_fence(&self) -> Option<Fence> {
        let is_saved = self.fence_save.is_some_and(|save| save <= self.saves_done);
        if is_saved { self.fence } else { None }
    }

    /// Compares this directory (`own`) with the one that the ring record has `named` for the node.
    ///
    /// If they differ, the `held` partitions are lost, unless this directory is already a replacement. A node
    /// uses one directory at a time, so its rebuild began after every directory that the ring may name was
    /// gone.
    pub fn bind_directory(
        &mut self,
        own: DirectoryId,
        named: DirectoryId,
        held: impl Iterator<Item = PartitionId>,
    ) {
        let is_replacement = self.ring_directory.is_some_and(|ring_directory| ring_directory != own);
        self.replaces_lost_directory |= is_replacement || own != named;
        if self.ring_directory.replace(named) != Some(named) && own != named && !is_replacement {
            self.lost.extend(held);
            self.intact_sources.clear();
            self.feeds.discard(|_| true);
            self.writers.discard_all();
            self.fence = None;
        }
    }

    /// The node has no replicas in a cluster that has data. If this is its first ring record, it must learn
    /// the fence.
    pub fn mark_new_node(&mut self) {
        if self.ring_directory.is_none() {
            self.fence = None;
        }
    }

    /// In a replacement directory, marks the sole replicas as lost. A lost one that has gained another
    /// replica is rebuilt from it, since that was filled before the loss.
    ///
    /// Repeated for every record until the fence is known: the first records may be outdated, so keyspaces
    /// that appear later may also predate the loss.
    pub fn update_sole_replicas(&mut self, ring: &ShardAssignment) {
        for TreeId { partition, keyspace } in self.lost_sole.release(|tree| ring.is_sole_replica(tree)) {
            if ring.is_current_replica(keyspace, partition) {
                self.lose(partition);
            }
        }
        if self.replaces_lost_directory && self.fence.is_none() {
            self.lost_sole.lose(ring.sole_replicas());
        }
    }

    /// Marks the replicas as lost that became the only ones before their rebuild could finish. A transfer
    /// without sources for them would otherwise let them serve without their data. A hole in such a replica
    /// waits for an operator by itself.
    pub fn lose_new_sole_replicas(&mut self, previous: &ShardAssignment, ring: &ShardAssignment) {
        let unfinished: BTreeSet<PartitionId> = self.needing_rebuild().collect();
        let is_new_loss = |tree: &TreeId| {
            unfinished.contains(&tree.partition)
                && previous.has_keyspace(tree.keyspace)
                && !previous.is_sole_replica(*tree)
        };
        let mut trees = ring.sole_replicas().filter(is_new_loss).peekable();
        self.has_unsaved_loss |= trees.peek().is_some();
        self.lost_sole.lose(trees);
    }

    /// Narrows the loss of a partition to its sole replicas, once the ring has abandoned the move for which
    /// the shard `was_joining`. No rebuild clears such a partition, so every later move to it would fail too.
    pub fn narrow_losses(&mut self, was_joining: impl Fn(PartitionId) -> bool, ring: &ShardAssignment) {
        let narrowed: BTreeSet<PartitionId> =
            self.needing_rebuild().filter(|at| ring.is_unreplicated(*at) && was_joining(*at)).collect();
        if !narrowed.is_empty() {
            self.lost_sole.lose(ring.sole_replicas().filter(|tree| narrowed.contains(&tree.partition)));
            self.cancel_rebuilds(|at| narrowed.contains(&at));
        }
    }

    /// Marks the matching lost partitions as rebuilt without reading any source.
    pub fn cancel_rebuilds(&mut self, matches: impl Fn(PartitionId) -> bool) {
        self.rebuilt.extend(self.lost.iter().filter(|at| matches(**at)).map(|at| (*at, 0)));
    }

    /// Whether a partition is intact, apart from lost sole replicas.
    pub fn serves(&self, partition: PartitionId) -> bool {
        !self.lost.contains(&partition)
    }

    /// Whether one keyspace of a partition is intact.
    pub fn serves_tree(&self, tree: TreeId) -> bool {
        self.serves(tree.partition) && !self.lost_sole.contains(tree)
    }

    /// The lost partitions whose rebuild has not finished.
    pub fn needing_rebuild(&self) -> impl Iterator<Item = PartitionId> {
        self.lost.iter().copied().filter(|partition| !self.rebuilt.contains_key(partition))
    }

    /// Opens holes. The caller must save the change immediately.
    pub fn open_holes(&mut self, cause: HoleCause, sstable: Option<TableId>, parts: Vec<LostKeys>) {
        parts.iter().for_each(|part| self.writers.discard(part.span.partition));
        for part in parts.iter().filter(|part| !part.keys.is_empty()) {
            self.feeds
                .discard_in(part.span.partition, |tree| span::overlap(&part.span, &span::of_tree(tree)));
        }
        self.holes.open(cause, sstable, parts);
    }

    /// Whether a hole is not durably recorded yet. No memtable is flushed meanwhile.
    pub fn is_recording_holes(&self) -> bool {
        self.holes.is_recording(self.saves_done)
    }

    /// Whether a memtable that must not grow waits for the record of a hole, or for a save of the feeds.
    pub fn holds_back_flush(&self, engine: &Engine) -> bool {
        (self.is_recording_holes() || self.feeds.delays_flushes()) && engine.is_active_full()
    }

    /// Whether the shard has lost none of the data that a move brings or keeps.
    pub fn is_intact_for(&self, incoming: &IncomingMove) -> bool {
        let has_hole = |tree: &TreeId| self.holes.lacks_part_of(&span::of_tree(*tree));
        self.serves(incoming.partition) && (self.holes.is_empty() || !incoming.trees.iter().any(has_hole))
    }

    fn lose(&mut self, partition: PartitionId) {
        self.lost.insert(partition);
        self.rebuilt.remove(&partition);
        self.intact_sources.remove(&partition);
        self.writers.discard(partition);
        self.feeds.discard_in(partition, |_| true);
    }

    pub fn discarded_groups(&self) -> &BTreeSet<PartitionGroup> {
        &self.discarded
    }

    /// Whether the durable slot may still list a discarded group.
    pub fn has_unfinished_wipe(&self) -> bool {
        !self.discarded.is_empty() || self.saves_done < self.wipe_save
    }

    /// The SSTables of a discarded group have been deleted.
    pub fn on_wiped(&mut self, group: PartitionGroup, out: &mut Outbox) {
        if self.discarded.remove(&group) {
            self.save(out);
            self.wipe_save = self.saves_started;
        }
    }

    /// The rebuilt data of a partition is durable. It serves again after the next save.
    pub fn finish_rebuild(&mut self, partition: PartitionId) {
        if self.lost.contains(&partition) {
            self.rebuilt.insert(partition, 0);
        }
    }

    /// Whether there are unsaved changes and no save is in flight.
    fn is_save_due(&self) -> bool {
        self.saves_started == self.saves_done
            && (self.fence_save.is_none()
                || self.has_unsaved_loss
                || self.writers.has_unsaved_change()
                || self.feeds.is_save_due()
                || self.lost_sole.is_save_due()
                || self.holes.is_save_due()
                || self.rebuilt.values().any(|save| *save == 0))
    }

    /// Writes the slot.
    pub fn save(&mut self, out: &mut Outbox) {
        out.disk(DiskRequest::Save { slot: SlotName::ReplicaStatus, bytes: self.begin_save() });
    }

    pub fn save_if_due(&mut self, out: &mut Outbox) {
        if self.is_save_due() {
            self.save(out);
        }
    }

    /// Writes the slot if the writer IDs have changed, even if another save is in flight. It is then durable
    /// before any later append is acknowledged, and before any later drop takes effect.
    pub fn save_writers(&mut self, out: &mut Outbox) {
        if self.writers.has_unsaved_change() {
            self.save(out);
        }
    }

    /// Like [`ReplicaStatus::save_writers`], for a change of the feeds.
    pub fn save_feeds(&mut self, out: &mut Outbox) {
        if self.feeds.is_save_due() {
            self.save(out);
        }
    }

    /// Whether a change of the writer IDs is not durable yet. No memtable is flushed meanwhile: cells could
    /// otherwise survive a crash without their ID, and the restart would add a writer (I-46).
    pub fn is_saving_writers(&self) -> bool {
        self.saves_done < self.writers_save
    }

    /// Starts a save and returns the new contents of the slot.
    fn begin_save(&mut self) -> Bytes {
        self.saves_started = self.saves_started.saturating_add(1);
        let saves_started = self.saves_started;
        self.rebuilt.values_mut().filter(|save| **save == 0).for_each(|save| *save = saves_started);
        let content = SlotV1 {
            ring_directory: self.ring_directory,
            lost: self.needing_rebuild().collect(),
            wiping: self.discarded.clone(),
        };
        self.intact_sources.retain(|partition, _| content.lost.contains(partition));
        let intact_sources = self.intact_sources.clone();
        let lost_sole = self.lost_sole.begin_save(saves_started);
        if self.writers.has_unsaved_change() {
            self.writers_save = saves_started;
        }
        let writers = self.writers.begin_save();
        self.has_unsaved_loss = false;
        self.fence_save.get_or_insert(saves_started);
        let replicas = SlotV2 { content, fence: self.fence, lost_sole };
        self.holes.begin_save(saves_started);
        let (holes, keys) = self.holes.stored();
        let accepted = self.holes.stored_acceptances();
        let lost_log_ends = self.lost_log_ends;
        let feeds = self.feeds.begin_save(saves_started);
        Slot { replicas, writers, holes, keys, lost_log_ends, feeds, intact_sources, accepted }.encode()
    }

    /// The oldest save in flight is durable. Returns whether more partitions serve now.
    pub fn saved(&mut self) -> bool {
        self.saves_done = self.saves_done.saturating_add(1);
        let saves_done = self.saves_done;
        let durable = |save: u64| save != 0 && save <= saves_done;
        self.lost_sole.saved(saves_done);
        self.holes.saved(saves_done);
        self.feeds.saved(saves_done);
        let before = self.lost.len();
        let rebuilt = &self.rebuilt;
        self.lost.retain(|partition| !rebuilt.get(partition).is_some_and(|save| durable(*save)));
        self.rebuilt.retain(|_, save| !durable(*save));
        self.lost.len() < before
    }

    /// Summarises the status of the assigned replicas. Of the moves, it lists only those that have lost data.
    pub fn summary(&self, ring: &ShardAssignment) -> ReplicaSummary {
        let is_unfenced = self.fence.is_none();
        let mut summary = ReplicaSummary {
            is_unfenced,
            holes: u32::try_from(self.holes.len()).unwrap_or(u32::MAX),
            hole_partitions: self.holes.unfilled().map(|(keys, _)| keys.partition).collect(),
            open_holes: self.holes.reports(ring),
            holes_found: self.holes.found,
            holes_repaired: self.holes.repaired,
            stored_acceptance: self.stored_acceptance(),
            ..ReplicaSummary::default()
        };
        for &HoleReport { tree, cause, keys } in &summary.open_holes {
            let is_sole = ring.is_sole_replica(tree);
            if is_sole {
                summary.damaged_sole_replicas.insert(tree);
            }
            let serves_nothing = cause == HoleCause::UnknownLogKeys && keys.is_none();
            if serves_nothing && (!is_sole || ring.is_unreplicated(tree.partition)) {
                summary.lost_with_log.insert(tree.partition);
            }
        }
        for partition in ring.partitions() {
            if self.serves(partition) {
                summary.serving += 1;
            } else {
                summary.joining.insert(partition);
                summary.alone += u32::from(ring.is_unreplicated(partition));
            }
        }
        let is_lost_sole = |tree: &TreeId| {
            let is_lost = !self.serves(tree.partition) && ring.is_unreplicated(tree.partition);
            is_lost || self.lost_sole.contains(*tree)
        };
        for incoming in ring.incoming().iter().filter(|incoming| !self.is_intact_for(incoming)) {
            // A joining replica is not rebuilt: the ring must abandon the move.
            let progress =
                if ring.is_joiner(incoming) { MoveProgress::Failed } else { MoveProgress::InFlight };
            summary
                .arrivals
                .insert((incoming.partition, incoming.profile.clone()), (incoming.epoch, progress));
        }
        summary.gone = ring.sole_replicas().filter(is_lost_sole).collect();
        summary
    }
}

#[cfg(test)]
mod tests;
