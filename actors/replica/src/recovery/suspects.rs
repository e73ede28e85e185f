//! Suspect SSTables: those that the disk fails to read, even after retries.
//!
//! An I/O error may be transient, and may affect all replicas if they share a storage system.
//!
//! Invariant: a suspect group is not discarded until the other replicas of all its partitions have been read
//! in full. Until then the shard serves the keys that it can read, and refuses the rest. The block is then
//! read again, and counts as corrupt only if that fails too.
//!
//! Deliberately absent: persistence. A restart clears all suspicions.

use super::corruption::{discard_group, may_discard};
use crate::shard::{Notice, Shard};
use alloc::collections::{BTreeMap, BTreeSet};
use anser_machine::{Group, Now, Outbox, Ticket};
use anser_model::PartitionId;
use anser_proto::Tick;
use anser_storage::{BlockId, group_of, partitions_of};

/// How long a full read of the other replicas remains valid as evidence.
const VERIFIED_MS: u64 = 600_000;

#[derive(Debug, Default)]
struct Suspect {
    /// The partitions whose other replicas have not been read in full yet.
    unverified: BTreeSet<PartitionId>,
    /// When the last partition was verified.
    verified_at: Tick,
    /// The unreadable block. `None` if compaction hit the error.
    block: Option<BlockId>,
    /// The ticket of the final attempt to read the block.
    retry: Option<Ticket>,
}

/// The partition groups that have suspect SSTables.
#[derive(Debug, Default)]
pub(crate) struct Suspects(BTreeMap<Group, Suspect>);

impl Suspects {
    /// Records a read error in a group, and discards the group if its other replicas are verified.
    pub fn add(
        &mut self,
        shard: &mut Shard,
        now: Now,
        group: Group,
        block: Option<BlockId>,
        out: &mut Outbox,
    ) {
        let Some(ring) = shard.serving().ok().filter(|_| may_discard(shard, group)) else { return };
        let has_lapsed =
            |old: &Suspect| old.unverified.is_empty() && now.tick > old.verified_at.plus_ms(VERIFIED_MS);
        if self.0.get(&group).is_some_and(has_lapsed) {
            self.remove(group);
        }
        // A replica that is being rebuilt is incomplete anyway.
        let intact = partitions_of(group).filter(|at| ring.holds(*at) && shard.status.serves(*at));
        let new = || Suspect { unverified: intact.collect(), verified_at: now.tick, ..Suspect::default() };
        let suspect = self.0.entry(group).or_insert_with(new);
        suspect.block = block.or(suspect.block);
        if suspect.unverified.is_empty() {
            discard_group(shard, group, out);
        }
        shard.notify(Notice::StatusChanged);
    }

    pub(super) fn remove(&mut self, group: Group) {
        self.0.remove(&group);
    }

    /// The partitions whose other replicas must be read in full.
    pub fn unverified(&self) -> impl Iterator<Item = PartitionId> {
        self.0.values().flat_map(|suspect| &suspect.unverified).copied()
    }

    /// The other replicas of a partition were read in full. After the group's last one, retries the block.
    pub fn on_verified(&mut self, shard: &mut Shard, now: Now, partition: PartitionId, out: &mut Outbox) {
        let Some(suspect) = self.0.get_mut(&group_of(partition)) else { return };
        if !suspect.unverified.remove(&partition) || !suspect.unverified.is_empty() {
            return;
        }
        suspect.verified_at = now.tick;
        if let Some(block) = suspect.block {
            let ticket = *suspect.retry.insert(shard.ids.ticket());
            out.disk(block.request(ticket));
        }
    }

    /// The block that `ticket` reads, if it is a retry.
    pub fn block_of(&self, ticket: Ticket) -> Option<BlockId> {
        self.0.values().find(|suspect| suspect.retry == Some(ticket))?.block
    }

    /// A block read succeeded. If it was a retry, its group is no longer suspect.
    pub fn on_fetched(&mut self, ticket: Ticket) {
        self.0.retain(|_, suspect| suspect.retry != Some(ticket));
    }
}
