//! What copies show each other: pages of a partition, asked for by a copy that is refilled, and merged like what a coordinator sends.
//!
//! Keeps: only a copy that answers reads shows pages, and a page leaves once all that it shows is durable here.

use super::Replica;
use crate::request::admission::admit_reader;
use crate::request::operation::{Asker, Operation, PagePart, PageRequest, Task};
use crate::request::scans::{Bounds, Gathered, reply};
use crate::shard::Phase;
use crate::transfer::rebuild::{Heard, Next, OwnOp};
use alloc::vec::Vec;
use anser_machine::{Now, Outbox, Ticket};
use anser_model::merkle::TreeId;
use anser_model::{GcGeneration, NodeId, PartitionId, RingVersion};
use anser_proto::replicate::{PageEntry, PagePlace, Place, ReplicaRequest};
use anser_proto::sync::KeyRange;
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role};
use anser_storage::group_of;
use bytes::Bytes;

impl Replica {
    /// Does what is due: begins partitions, asks for pages, gives up on those that take too long.
    pub(super) fn go_on_rebuilding(&mut self, now: Now, out: &mut Outbox) {
        if self.shard.phase != Phase::Serving || self.holdings.is_none() || !self.can_rebuild() {
            return;
        }
        self.begin_rebuilding(now);
        // A partition that can't go on makes place for another, which is due then: each is met once at most.
        for _ in 0..=self.rebuild.len() {
            let due = self.rebuild.due(now.tick);
            if due.is_empty() {
                break;
            }
            due.into_iter().for_each(|partition| self.next_page(now, partition, out));
        }
        self.shard.copies.save_if_due(out);
        if self.rebuild.looks(now.tick) {
            self.publish_copies(out);
        }
    }

    /// Whether copies may take anything: not before a member has told what is fenced off.
    pub(super) fn can_rebuild(&self) -> bool {
        self.shard.copies.fence().is_some()
    }

    fn begin_rebuilding(&mut self, now: Now) {
        let Some(holdings) = &self.holdings else { return };
        let copies = &self.shard.copies;
        let joining = copies.joining().iter().filter(|partition| copies.is_to_be_rebuilt(**partition));
        // One that comes here is not filled on after it lost something: first the ring gives that up.
        let is_due = |at: &&PartitionId| !holdings.is_only_here(**at) && !holdings.comes_here(**at);
        let joining = joining.filter(is_due);
        // Tables with something that nobody else has are not given up: so it is of no use to see what the others have.
        let doubted = self.doubts.unread().filter(|partition| !holdings.is_alone(**partition));
        let can_be = |partition: &PartitionId| {
            holdings.holds(*partition) && !copies.is_wiping_group(group_of(*partition))
        };
        let wanted = joining.chain(doubted).copied().filter(can_be);
        let wanted = wanted.map(|partition| {
            (partition, copies.losses(group_of(partition)), holdings.epoch_of_rows(partition))
        });
        let wanted: Vec<(PartitionId, u32, RingVersion)> = wanted.collect();
        self.rebuild.begin(now.tick, &wanted);
    }

    /// Asks for a partition's next page, of the present source or of another; or it is complete.
    fn next_page(&mut self, now: Now, partition: PartitionId, out: &mut Outbox) {
        let Some(holdings) = &self.holdings else { return };
        let me = self.config.member.node;
        match self.rebuild.next(now.tick, partition, (&me, self.gc_generation()), holdings) {
            Some(Next::Ask { source, after, op }) => {
                let gc_generation = op.gc_generation;
                out.send(Envelope {
                    from: address(partition, me),
                    to: address(partition, source),
                    op: OpId { generation: self.config.generation, seq: op.seq },
                    step: holdings.epoch_of_rows(partition),
                    deadline: op.until,
                    body: Body::Replicate(ReplicaRequest::ReadPage { partition, gc_generation, after }),
                });
            }
            Some(Next::Finish) => {
                self.shard.copies.finish(partition);
                self.doubts.shown(partition, now.tick, &mut self.tickets, out);
                self.begin_rebuilding(now);
            }
            Some(Next::Nothing) => self.begin_rebuilding(now),
            None => {}
        }
    }

    /// An answer to this copy's own requests: to a source, or to itself where a page is merged.
    pub(super) fn on_rebuild_answer(&mut self, now: Now, answer: Envelope, out: &mut Outbox) {
        let Envelope { from, to, op, body, .. } = answer;
        let Ok(partition) = u16::try_from(to.slot).map(PartitionId) else { return };
        // A shard that has stopped takes nothing in any more.
        let is_heard = self.shard.phase == Phase::Serving
            && op.generation == self.config.generation
            && from.role == Role::Replica;
        if !is_heard {
            return;
        }
        match self.rebuild.hear(now.tick, partition, from.node, op.seq, body) {
            Heard::Page { entries, more, gc_generation } => {
                self.merge_page(now, partition, (entries, more), gc_generation, out)
            }
            Heard::GoOn => self.next_page(now, partition, out),
            Heard::Nothing => {}
        }
        self.shard.copies.save_if_due(out);
    }

    /// Merges a page, as what a coordinator sends.
    fn merge_page(
        &mut self,
        now: Now,
        partition: PartitionId,
        (mut entries, more): (Vec<PageEntry>, bool),
        gc_generation: GcGeneration,
        out: &mut Outbox,
    ) {
        let Some(holdings) = &self.holdings else { return };
        let last = entries.last().map(|entry| entry.place.clone());
        // A source may hold keys of keyspaces that are not kept here. Of a copy that is in doubt only, it is seen that others can
        // show all of it.
        let is_joining = !self.shard.copies.serves(partition);
        entries.retain(|PageEntry { place: PagePlace { keyspace, key }, .. }| {
            is_joining
                && holdings.takes_writes(*keyspace, partition)
                && holdings.partition_of(*keyspace, key) == partition
        });
        let Some(op) = self.rebuild.merge(now.tick, partition, entries.len(), more, last) else { return };
        if entries.is_empty() {
            if self.rebuild.merged(now.tick, partition) {
                self.next_page(now, partition, out);
            }
            return;
        }
        let OwnOp { seq, until, .. } = op;
        let own = address(partition, self.config.member.node);
        let op = OpId { generation: self.config.generation, seq };
        for PageEntry { place: PagePlace { keyspace, key }, state } in entries {
            let step = self.epoch(TreeId { partition, keyspace });
            let asker = Asker { from: own, to: own, op, step, deadline: until, partition };
            let place = Place { keyspace, partition, gc_generation };
            let operation = Operation { asker, place, key, task: Task::Store(state) };
            // Not if this shard has gone to another round since the page was asked for.
            if let Some(operation) = self.admitted(now, operation, out) {
                self.begin(now, operation, out);
            }
        }
    }

    /// Gathers a page, if this copy may show it.
    pub(super) fn on_read_page(&mut self, now: Now, request: PageRequest, out: &mut Outbox) {
        if self.pages.is_full() {
            request.asker.refuse(Refusal::Busy, self.step(), out);
            return;
        }
        // Without a ring nothing is shown.
        let Some(holdings) = &self.holdings else {
            request.asker.refuse(Refusal::NotServing, self.step(), out);
            return;
        };
        let bounds =
            Bounds::of(&request, |keyspace, key| holdings.store_key(request.partition, keyspace, key));
        let number = self.pages.ask(now.tick, request, bounds, self.config.limits.page_bytes);
        self.gather(now, number, out);
    }

    pub(super) fn gather(&mut self, now: Now, number: u64, out: &mut Outbox) {
        let Some(request) = self.pages.request(number) else { return };
        let asker = request.asker;
        if asker.is_gone(now) {
            return self.pages.end(number);
        }
        if let Err(refusal) = self.may_show(request) {
            self.pages.end(number);
            return asker.refuse(refusal, self.step(), out);
        }
        match self.pages.gather(number, &mut self.shard.engine, &mut self.tickets, out) {
            Gathered::Waits => {}
            Gathered::Page(page, part) => {
                let lsn = page.lsn;
                self.shard.tail.show(&asker, reply(page, part), lsn, out);
            }
            Gathered::Damaged(table) => {
                let _lost = self.on_damaged_table(table, out);
                asker.refuse(Refusal::NotServing, self.step(), out);
            }
        }
    }

    fn may_show(&self, request: &PageRequest) -> Result<(), Refusal> {
        let holdings = self.serving_holdings()?;
        let (partition, copies) = (request.partition, &self.shard.copies);
        let (keyspace, serves) = match &request.part {
            // Whoever is refilled wants nothing that nobody else has. Where no copy of this node's own is, all is for others.
            PagePart::After(_) => (None, copies.serves(partition) || !holdings.holds(partition)),
            PagePart::Range { range: KeyRange { keyspace, .. }, .. } => {
                (Some(*keyspace), self.shows(TreeId { partition, keyspace: *keyspace }))
            }
        };
        if !serves {
            return Err(Refusal::NotServing);
        }
        admit_reader(
            &request.asker,
            (partition, keyspace, self.knows_hints()),
            request.gc_generation,
            holdings,
            self.shard.copies.fence(),
        )
    }

    /// A run of blocks that a page wants came; none of them if its table is gone.
    pub(super) fn on_page_blocks(
        &mut self,
        now: Now,
        ticket: Ticket,
        contents: Vec<Bytes>,
        out: &mut Outbox,
    ) {
        if let Some(number) = self.pages.answered(ticket, contents) {
            self.gather(now, number, out);
        }
    }

    /// A run of blocks that a page wants can't be read, and stays where it is.
    pub(super) fn refuse_page(&mut self, ticket: Ticket, out: &mut Outbox) {
        if let Some(asker) = self.pages.failed(ticket) {
            asker.refuse(Refusal::DiskFailed, self.step(), out);
        }
    }
}

/// A copy of a partition.
pub(super) fn address(partition: PartitionId, node: NodeId) -> Address {
    Address { node, role: Role::Replica, slot: u32::from(partition.0) }
}
