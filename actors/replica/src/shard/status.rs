//! Which of a shard's copies may be trusted, as one durable cell: the seat of the ring that they fill, the partitions that
//! are being refilled, what nobody can refill, the groups whose tables are to go.
//!
//! Keeps: a partition whose tables may have been lost counts as lost before the first of them is dropped, and before a state
//! that was merged without them is in the log (the cell is saved by the same queue); one that was refilled counts as such
//! once that is durable. Deliberately absent: refilling itself.

pub(crate) mod sole_replicas;

use crate::shard::assignment::Holdings;
use crate::shard::fence::Fence;
use crate::shard::status::sole_replicas::{self as gone, Gone};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{CopiesSummary, DiskRequest, Group, Outbox, SlotName};
use anser_model::merkle::TreeId;
use anser_model::{DirectoryId, PartitionId};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The format that this build writes and reads.
const FORMAT: u8 = 2;
/// That of version 1, which knows no fence, and no keyspaces without another replica beside others: as long as there is neither, the
/// cell is written so.
const FORMAT_UNFENCED: u8 = 1;

/// The cell's content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Content {
    seat: Option<DirectoryId>,
    joining: BTreeSet<PartitionId>,
    wiping: BTreeSet<Group>,
}

/// The same with the fence, and with what only this node had and lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Fenced {
    content: Content,
    fence: Option<Fence>,
    gone: gone::Stored,
}

/// Bytes that are no such cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a cell of copies that this build can't read")]
pub(crate) struct BadCopies;

/// How far the loss of a group's tables is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wipe {
    /// That they are void is being saved, by the save of this number.
    Marking(u64),
    /// That is durable: they may be dropped.
    Marked,
    /// They are being dropped.
    Dropping,
    /// They are gone. That too is being saved, so that newer ones are not dropped after a crash.
    Clearing(u64),
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Copies {
    /// What is fenced off of the past. None in the place of a lost folder, which may have known of more than anybody tells: until a
    /// member has told, no copy takes anything.
    fence: Option<Fence>,
    /// The save that makes it durable, 0 for one before the start; none if that is to be begun.
    fence_save: Option<u64>,
    /// The folder of the ring's record that these copies stand in for; none before there was a record.
    seat: Option<DirectoryId>,
    /// Whether this data directory replaces a lost one. A node that just joined has no fence either, but has lost nothing.
    replaces_lost_directory: bool,
    /// Those that answer nothing.
    joining: BTreeSet<PartitionId>,
    /// Those of them that are refilled, which is not durable yet; by the save that says so, 0 for none yet.
    finished: BTreeMap<PartitionId, u64>,
    /// What nobody else has: it answers nothing though its partition may be refilled.
    gone: Gone,
    wiping: BTreeMap<Group, Wipe>,
    /// How often each group's tables were lost; once, where an earlier machine lost them and they are not dropped yet.
    losses: BTreeMap<Group, u32>,
    /// Saves begun, and saves done: they are done in order.
    begun: u64,
    done: u64,
}

impl Default for Copies {
    fn default() -> Copies {
        Copies {
            fence: Some(Fence::default()),
            fence_save: Some(0),
            seat: None,
            replaces_lost_directory: false,
            joining: BTreeSet::new(),
            finished: BTreeMap::new(),
            gone: Gone::default(),
            wiping: BTreeMap::new(),
            losses: BTreeMap::new(),
            begun: 0,
            done: 0,
        }
    }
}

impl Copies {
    /// From the cell, at a start.
    pub fn restored(cell: Option<&[u8]>) -> Result<Copies, BadCopies> {
        let Some(cell) = cell else { return Ok(Copies::default()) };
        let (format, rest) = cell.split_first().ok_or(BadCopies)?;
        let Fenced { content: Content { seat, joining, wiping }, fence, gone } = match *format {
            FORMAT => read(rest)?,
            FORMAT_UNFENCED => {
                Fenced { content: read(rest)?, fence: Some(Fence::default()), gone: gone::Stored::new() }
            }
            _ => return Err(BadCopies),
        };
        let losses = wiping.iter().map(|group| (*group, 1)).collect();
        let wiping = wiping.into_iter().map(|group| (group, Wipe::Marked)).collect();
        let gone = Gone::restored(gone);
        Ok(Copies { fence, seat, joining, gone, wiping, losses, ..Copies::default() })
    }

    /// What is fenced off of the past; none as long as that is not known.
    pub fn fence(&self) -> Option<Fence> {
        self.fence
    }

    /// Fences off more. The change is to be saved.
    pub fn raise(&mut self, to: Fence) {
        let raised = self.fence.unwrap_or_default().raised(to);
        if self.fence != Some(raised) {
            (self.fence, self.fence_save) = (Some(raised), None);
        }
    }

    /// Whether what is fenced off is so after a crash too.
    pub fn is_fence_durable(&self) -> bool {
        self.fence.is_some() && self.fence_save.is_some_and(|save| save <= self.done)
    }

    /// The ring's record gives these partitions to the node's folder `ring`; this one is `own`. If it is another, nothing that was
    /// promised for it is here; unless this one stands in for another already: a node has one folder after the other, so its copies were
    /// refilled when all that the ring may name were gone.
    pub fn fill(&mut self, own: DirectoryId, ring: DirectoryId, held: impl Iterator<Item = PartitionId>) {
        let stands_in = self.seat.is_some_and(|seat| seat != own);
        self.replaces_lost_directory |= stands_in || own != ring;
        if self.seat.replace(ring) != Some(ring) && own != ring && !stands_in {
            self.joining.extend(held);
            self.fence = None;
        }
    }

    /// The ring's record has data, and none of it on this node. If it was no member of any cluster before, it knows nothing of what the others
    /// fenced off.
    pub fn arrive(&mut self) {
        if self.seat.is_none() {
            self.fence = None;
        }
    }

    /// A record is in force. In the place of a lost folder, what nobody else has is lost. Until a member has told what was fenced off, that
    /// member may be behind the ring: what it lists later may have been written before the loss too.
    pub fn lose_only_copies(&mut self, holdings: &Holdings) {
        self.gone.retain(|keyspace| holdings.lists(keyspace));
        if self.replaces_lost_directory && self.fence.is_none() {
            self.gone.lose(holdings.only_copies());
        }
    }

    /// An operator goes on without what nobody else has of these.
    pub fn accept(&mut self, trees: &BTreeSet<TreeId>, holdings: &Holdings) {
        self.gone.accept(trees);
        // Where nobody else has anything at all, there is nobody to be refilled from.
        let kept = holdings.only_copies().filter(|tree| !trees.contains(tree));
        let kept: BTreeSet<PartitionId> = kept.map(|tree| tree.partition).collect();
        let is_empty = |at: &PartitionId| holdings.is_only_here(*at) && !kept.contains(at);
        let empty: Vec<PartitionId> = self.joining.iter().copied().filter(is_empty).collect();
        empty.into_iter().for_each(|partition| self.finish(partition));
    }

    /// Of these partitions this node is no replica any more: what it lacks of them, it owes nobody.
    pub fn leave(&mut self, is_left: impl Fn(PartitionId) -> bool) {
        let left: Vec<PartitionId> = self.joining.iter().copied().filter(|at| is_left(*at)).collect();
        left.into_iter().for_each(|partition| self.finish(partition));
    }

    /// Whether a partition's copy answers, but for what nobody else has.
    pub fn serves(&self, partition: PartitionId) -> bool {
        !self.joining.contains(&partition)
    }

    /// Whether the copy of a partition's keyspace answers.
    pub fn serves_tree(&self, tree: TreeId) -> bool {
        self.serves(tree.partition) && !self.gone.contains(tree)
    }

    /// The partitions that answer nothing.
    pub fn joining(&self) -> &BTreeSet<PartitionId> {
        &self.joining
    }

    /// Whether a partition is to be refilled.
    pub fn is_to_be_rebuilt(&self, partition: PartitionId) -> bool {
        self.joining.contains(&partition) && !self.finished.contains_key(&partition)
    }

    /// What a group's tables held is lost. The change is to be saved at once.
    pub fn lose(&mut self, group: Group, partitions: impl Iterator<Item = PartitionId>) {
        for partition in partitions {
            self.joining.insert(partition);
            self.finished.remove(&partition);
        }
        self.wiping.insert(group, Wipe::Marking(self.begun.saturating_add(1)));
        *self.losses.entry(group).or_default() += 1;
    }

    /// How often a group's tables were lost.
    pub fn losses(&self, group: Group) -> u32 {
        self.losses.get(&group).copied().unwrap_or(0)
    }

    /// Whether a group's tables are void: what is read of them, or added to them, is not to be looked at.
    pub fn is_void(&self, group: Group) -> bool {
        match self.wiping.get(&group) {
            Some(Wipe::Marking(_) | Wipe::Marked | Wipe::Dropping) => true,
            Some(Wipe::Clearing(_)) | None => false,
        }
    }

    /// The groups whose tables are void.
    pub fn void_groups(&self) -> Vec<Group> {
        self.wiping.keys().copied().filter(|group| self.is_void(*group)).collect()
    }

    /// Whether the loss of some tables is not over yet. Until then nothing is written into tables.
    pub fn is_wiping(&self) -> bool {
        !self.wiping.is_empty()
    }

    /// Whether the loss of this group's tables is not over yet.
    pub fn is_wiping_group(&self, group: Group) -> bool {
        self.wiping.contains_key(&group)
    }

    /// The groups whose tables are to be dropped now: asked once.
    pub fn begin_drops(&mut self) -> Vec<Group> {
        let mut groups = Vec::new();
        for (group, wipe) in &mut self.wiping {
            if *wipe == Wipe::Marked {
                *wipe = Wipe::Dropping;
                groups.push(*group);
            }
        }
        groups
    }

    /// A group's tables are gone. The change is to be saved.
    pub fn dropped(&mut self, group: Group) {
        if let Some(wipe) = self.wiping.get_mut(&group).filter(|wipe| **wipe == Wipe::Dropping) {
            *wipe = Wipe::Clearing(self.begun.saturating_add(1));
        }
    }

    /// A partition is refilled, durably; it counts as such with a save.
    pub fn finish(&mut self, partition: PartitionId) {
        if self.joining.contains(&partition) {
            self.finished.insert(partition, 0);
        }
    }

    /// Whether refilled partitions wait for a save, and none is on its way.
    fn is_save_due(&self) -> bool {
        self.begun == self.done
            && (self.fence_save.is_none()
                || self.gone.is_save_due()
                || self.finished.values().any(|save| *save == 0))
    }

    /// Has the cell saved.
    pub fn save(&mut self, out: &mut Outbox) {
        out.disk(DiskRequest::Save { slot: SlotName::Copies, bytes: self.begin_save() });
    }

    /// The same, if some were refilled since.
    pub fn save_if_due(&mut self, out: &mut Outbox) {
        if self.is_save_due() {
            self.save(out);
        }
    }

    /// Begins a save: the cell's new content.
    fn begin_save(&mut self) -> Bytes {
        self.begun = self.begun.saturating_add(1);
        let begun = self.begun;
        self.finished.values_mut().filter(|save| **save == 0).for_each(|save| *save = begun);
        let joining = self.joining.iter().filter(|partition| !self.finished.contains_key(partition));
        let content = Content {
            seat: self.seat,
            joining: joining.copied().collect(),
            wiping: self.void_groups().into_iter().collect(),
        };
        let gone = self.gone.begin_save(begun);
        self.fence_save.get_or_insert(begun);
        // Plain values can't fail to be written to memory; an empty cell would be noticed when it is read.
        let written = match self.fence {
            Some(fence) if fence == Fence::default() && gone.is_empty() => {
                postcard::to_extend(&content, Vec::from([FORMAT_UNFENCED]))
            }
            fence => postcard::to_extend(&Fenced { content, fence, gone }, Vec::from([FORMAT])),
        };
        written.unwrap_or_default().into()
    }

    /// A save is done. Whether more partitions answer than before.
    pub fn saved(&mut self) -> bool {
        self.done = self.done.saturating_add(1);
        let done = self.done;
        let durable = |save: u64| save != 0 && save <= done;
        self.gone.saved(done);
        let before = self.joining.len();
        let finished = &self.finished;
        self.joining.retain(|partition| !finished.get(partition).is_some_and(|save| durable(*save)));
        self.finished.retain(|_, save| !durable(*save));
        for wipe in self.wiping.values_mut() {
            if let Wipe::Marking(save) = *wipe
                && durable(save)
            {
                *wipe = Wipe::Marked;
            }
        }
        self.wiping.retain(|_, wipe| !matches!(*wipe, Wipe::Clearing(save) if durable(save)));
        self.joining.len() < before
    }

    /// How those are that the ring gives this shard.
    pub fn summary(&self, holdings: &Holdings) -> CopiesSummary {
        let (losses, is_unfenced) = (self.losses.clone(), self.fence.is_none());
        let mut summary = CopiesSummary { losses, is_unfenced, ..CopiesSummary::default() };
        for partition in holdings.held() {
            if self.serves(partition) {
                summary.serving += 1;
            } else {
                summary.joining.insert(partition);
                summary.alone += u32::from(holdings.is_only_here(partition));
            }
        }
        let is_gone = |tree: &TreeId| {
            let is_lost = !self.serves(tree.partition) && holdings.is_only_here(tree.partition);
            is_lost || self.gone.contains(*tree)
        };
        summary.gone = holdings.only_copies().filter(is_gone).collect();
        summary
    }
}

fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, BadCopies> {
    match postcard::take_from_bytes(bytes) {
        Ok((content, [])) => Ok(content),
        Ok(_) | Err(_) => Err(BadCopies),
    }
}

#[cfg(test)]
mod tests;
