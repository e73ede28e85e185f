//! The log's tail: where the next record goes, how far the log is synced, and the answers that wait for that.
//!
//! Keeps "durable before said": what is answered by [`Tail::answer`] leaves once the log is synced through the position of what
//! it says. Deliberately absent: what records say.

use crate::request::operation::Asker;
use crate::shard::acks::Acks;
use crate::shard::pending::{Budget, Pending, Waiter};
use anser_machine::{DiskRequest, LogRecord, Lsn, Now, Outbox};
use anser_model::RingVersion;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Refusal, Role, Version};
use bytes::Bytes;

/// See the module.
#[derive(Debug)]
pub(crate) struct Tail {
    /// The position of the next append.
    next: Lsn,
    /// The last synced position; none is before every other.
    durable: Option<Lsn>,
    /// Whether the disk takes nothing any more, until the process starts again.
    is_over: bool,
    pending: Pending,
    /// Of what waits for a sync here, and of operations that wait for a block elsewhere.
    pub budget: Budget,
}

impl Tail {
    /// Of an empty log.
    pub fn new(budget: Budget) -> Tail {
        Tail { next: Lsn(0), durable: None, is_over: false, pending: Pending::default(), budget }
    }

    /// The log was read back. The disk hands out only what is synced: whatever a predecessor had in its queue, and what a killed
    /// process left to the system, is so by now.
    pub fn read_back(&mut self, next: Lsn) {
        self.next = next;
        self.durable = next.0.checked_sub(1).map(Lsn);
    }

    /// Appends a record. Its position.
    pub fn append(&mut self, bytes: Bytes, out: &mut Outbox) -> Lsn {
        let lsn = self.next;
        self.next = Lsn(lsn.0.saturating_add(1));
        out.disk(DiskRequest::Append(LogRecord { lsn, bytes }));
        lsn
    }

    /// The position of the last record, or the first of all if there is none.
    pub fn last(&self) -> Lsn {
        Lsn(self.next.0.saturating_sub(1))
    }

    /// Whether the log is synced through a position, or there is nothing to sync.
    pub fn is_durable(&self, lsn: Option<Lsn>) -> bool {
        lsn <= self.durable
    }

    /// How many records are synced.
    pub fn records(&self) -> u64 {
        self.durable.map_or(0, |durable| durable.0.saturating_add(1))
    }

    /// How many appends no sync has covered: most of them have an answer waiting for it, but those of keyspaces that are
    /// acknowledged from memory.
    pub fn unsynced(&self) -> usize {
        usize::try_from(self.next.0.saturating_sub(self.records())).unwrap_or(usize::MAX)
    }

    /// Answers once the log is synced through `lsn`; at once if it is, or there is nothing to sync.
    pub fn answer(&mut self, asker: &Asker, reply: ReplicaReply, lsn: Option<Lsn>, out: &mut Outbox) {
        match lsn.filter(|_| !self.is_durable(lsn)) {
            Some(_) if self.is_over => asker.refuse(Refusal::DiskFailed, asker.step, out),
            Some(lsn) => self.pending.hold(lsn, Waiter { asker: *asker, reply }, &mut self.budget),
            None => asker.reply(reply, out),
        }
    }

    /// The same for what shows data, if there is room for it to wait.
    pub fn show(&mut self, asker: &Asker, reply: ReplicaReply, lsn: Option<Lsn>, out: &mut Outbox) {
        if self.is_durable(lsn) || self.budget.has_room(reply.payload_bytes()) {
            self.answer(asker, reply, lsn, out);
        } else {
            asker.refuse(Refusal::Busy, asker.step, out);
        }
    }

    /// The log is synced through a position.
    pub fn synced(&mut self, through: Lsn) {
        self.durable = self.durable.max(Some(through));
    }

    /// What waited for the last sync leaves: to coordinators in one message each, if all members understand that.
    pub fn release(&mut self, now: Now, cluster_speaks: Version, out: &mut Outbox) {
        let Some(through) = self.durable else { return };
        let mut acks = Acks::default();
        while let Some(Waiter { asker, reply }) = self.pending.release(through, &mut self.budget) {
            if asker.is_gone(now) {
                continue;
            }
            let gathers = cluster_speaks >= Version::TWO && asker.from.role == Role::Coordinator;
            if gathers && reply == ReplicaReply::Durable {
                acks.add(asker, out);
            } else {
                asker.reply(reply, out);
            }
        }
        acks.leave(out);
    }

    /// Refuses some of those who wait for a sync, at the copy's own step.
    pub fn refuse(
        &mut self,
        whose: impl Fn(&Asker) -> bool,
        refusal: Refusal,
        own: RingVersion,
        out: &mut Outbox,
    ) {
        for waiter in self.pending.withdraw(whose, &mut self.budget) {
            waiter.asker.refuse(refusal, own, out);
        }
    }

    /// The disk takes nothing any more: whoever waits for a sync hears that there is none.
    pub fn end(&mut self, own: RingVersion, out: &mut Outbox) {
        self.is_over = true;
        self.refuse(|_| true, Refusal::DiskFailed, own, out);
    }

    /// Whether the disk takes nothing any more.
    pub fn is_over(&self) -> bool {
        self.is_over
    }
}
