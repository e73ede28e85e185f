//! Tables that the disk refuses to read, though it was tried for a while. A cable or a whole storage system may be back in a minute, and
//! all replicas may lie on it: so no table is given up for that before the others have shown all that it may hold.
//!
//! Keeps: until then the copy answers for what it can read, and refuses the rest, like an only copy. Once the others were read whole,
//! page by page as for a refill, the block is read again. If it is still refused, that is damage (see `replica/damage.rs`); else nothing
//! was lost. Deliberately absent: a durable trace. After a start, doubts begin anew.

use crate::ids::{BlockPlace, Tickets};
use alloc::collections::{BTreeMap, BTreeSet};
use anser_machine::{DiskRequest, Group, Outbox, Ticket};
use anser_model::PartitionId;
use anser_proto::Tick;
use anser_storage::group_of;

/// That the others could show everything counts for so long.
const SHOWN_MS: u64 = 600_000;

/// One group's tables.
#[derive(Debug)]
struct Doubt {
    /// Partitions of which the other replicas were not read whole yet.
    unread: BTreeSet<PartitionId>,
    /// When the last of them was.
    shown: Tick,
    /// What was refused; none if a merge met it.
    refused: Option<BlockPlace>,
    /// The fetch by which it is read again.
    again: Option<Ticket>,
}

/// All groups in doubt.
#[derive(Debug, Default)]
pub(crate) struct Doubts(BTreeMap<Group, Doubt>);

impl Doubts {
    /// Partitions whose other replicas are to be read.
    pub fn unread(&self) -> impl Iterator<Item = &PartitionId> {
        self.0.values().flat_map(|doubt| &doubt.unread)
    }

    /// What is read again by this fetch.
    pub fn place_of(&self, ticket: Ticket) -> Option<BlockPlace> {
        self.0.values().find(|doubt| doubt.again == Some(ticket))?.refused
    }

    /// A fetch was answered: if something was read again by it, there is no doubt any more.
    pub fn answered(&mut self, ticket: Ticket) {
        self.0.retain(|_, doubt| doubt.again != Some(ticket));
    }

    /// A group is given up.
    pub fn settle(&mut self, group: Group) {
        self.0.remove(&group);
    }

    /// The other replicas of a partition were read whole. If they were the last, what was refused is read again.
    pub fn shown(&mut self, partition: PartitionId, now: Tick, tickets: &mut Tickets, out: &mut Outbox) {
        let Some(doubt) = self.0.get_mut(&group_of(partition)) else { return };
        if !doubt.unread.remove(&partition) || !doubt.unread.is_empty() {
            return;
        }
        doubt.shown = now;
        if let Some((table, block)) = doubt.refused {
            let ticket = tickets.draw();
            doubt.again = Some(ticket);
            out.disk(DiskRequest::Fetch { ticket, table, block, count: 1 });
        }
    }

    /// Something of a group's tables, which are of these partitions, was refused. Whether the others have shown all of them.
    pub fn meets(
        &mut self,
        group: Group,
        partitions: impl Iterator<Item = PartitionId>,
        refused: Option<BlockPlace>,
        now: Tick,
    ) -> bool {
        let is_old = |doubt: &Doubt| doubt.unread.is_empty() && now > doubt.shown.plus_ms(SHOWN_MS);
        if self.0.get(&group).is_some_and(is_old) {
            self.settle(group);
        }
        let begun = || Doubt { unread: partitions.collect(), shown: now, refused: None, again: None };
        let doubt = self.0.entry(group).or_insert_with(begun);
        doubt.refused = refused.or(doubt.refused);
        doubt.unread.is_empty()
    }
}
