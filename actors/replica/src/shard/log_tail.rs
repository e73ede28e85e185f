//! The tail of a shard's commit log: the append and sync positions, and the replies that wait for a sync.
//!
//! Invariant: a reply passed to [`LogTail::reply_when_synced`] is sent only once the log is synced through
//! the state that it reports.

use super::acks::AckBatch;
use super::pending::{PendingBudget, PendingReplies, PendingReply};
use crate::requester::Requester;
use anser_machine::{DiskRequest, LogRecord, Lsn, Now, Outbox};
use anser_model::RingVersion;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Refusal, Role};
use bytes::Bytes;

/// The unsynced end of the log. Records are opaque here.
#[derive(Debug)]
pub(crate) struct LogTail {
    /// The position of the next append.
    next: Lsn,
    /// The last synced position. `None` sorts before every position.
    durable: Option<Lsn>,
    /// Whether the disk refuses writes until the process restarts.
    is_closed: bool,
    pending: PendingReplies,
    /// Shared by the replies that wait for a sync and the operations that wait for a block.
    pub budget: PendingBudget,
}

impl LogTail {
    pub fn new(budget: PendingBudget) -> LogTail {
        LogTail { next: Lsn(0), durable: None, is_closed: false, pending: PendingReplies::default(), budget }
    }

    /// Continues after log replay. All replayed records are durable: the disk first syncs any appends that a
    /// previous actor generation or a killed process left behind.
    pub fn resume_at(&mut self, next: Lsn) {
        self.next = next;
        self.durable = next.0.checked_sub(1).map(Lsn);
    }

    /// Appends a record and returns its position.
    pub fn append(&mut self, bytes: Bytes, out: &mut Outbox) -> Lsn {
        let lsn = self.next;
        self.next = Lsn(lsn.0.saturating_add(1));
        out.disk(DiskRequest::Append(LogRecord { lsn, bytes }));
        lsn
    }

    /// The position of the last record, or 0 if the log is empty.
    pub fn last(&self) -> Lsn {
        Lsn(self.next.0.saturating_sub(1))
    }

    /// Whether the log is synced through `lsn`. `None` needs no sync.
    pub fn is_durable(&self, lsn: Option<Lsn>) -> bool {
        lsn <= self.durable
    }

    /// The position of the last synced record, or 0 if there is none.
    pub fn last_synced(&self) -> Lsn {
        self.durable.unwrap_or(Lsn::NONE)
    }

    pub fn synced_records(&self) -> u64 {
        self.durable.map_or(0, |durable| durable.0.saturating_add(1))
    }

    /// The number of unsynced records. Those acknowledged from memory have no pending reply, so the budget
    /// does not count them.
    pub fn unsynced(&self) -> usize {
        usize::try_from(self.next.0.saturating_sub(self.synced_records())).unwrap_or(usize::MAX)
    }

    /// Sends a reply once the log is synced through `lsn`, which may be immediately.
    pub fn reply_when_synced(
        &mut self,
        requester: &Requester,
        reply: ReplicaReply,
        lsn: Option<Lsn>,
        out: &mut Outbox,
    ) {
        let unsynced = if self.is_durable(lsn) { None } else { lsn };
        match unsynced {
            Some(_) if self.is_closed => requester.refuse(Refusal::DiskFailed, requester.ring_version, out),
            Some(lsn) => {
                self.pending.push(lsn, PendingReply { requester: *requester, reply }, &mut self.budget)
            }
            None => requester.reply(reply, out),
        }
    }

    /// Like [`LogTail::reply_when_synced`], for a reply with data: refuses the request if the reply must wait
    /// and exceeds the budget.
    pub fn return_when_synced(
        &mut self,
        requester: &Requester,
        reply: ReplicaReply,
        lsn: Option<Lsn>,
        out: &mut Outbox,
    ) {
        if self.is_durable(lsn) || self.budget.admits(reply.payload_bytes()) {
            self.reply_when_synced(requester, reply, lsn, out);
        } else {
            requester.refuse(Refusal::Busy, requester.ring_version, out);
        }
    }

    pub fn mark_synced(&mut self, through: Lsn) {
        self.durable = self.durable.max(Some(through));
    }

    /// Sends the replies that the last sync covers. Acknowledgements to coordinators are batched. A waiting
    /// `Minted` also stands for the `Durable` that follows it, so that a request takes one place in the
    /// budget.
    pub fn release(&mut self, now: Now, out: &mut Outbox) {
        let Some(through) = self.durable else { return };
        let mut acks = AckBatch::default();
        while let Some(PendingReply { requester, mut reply }) =
            self.pending.pop_synced(through, &mut self.budget)
        {
            if requester.has_expired(now) {
                continue;
            }
            if matches!(reply, ReplicaReply::Minted { .. }) {
                requester.reply(core::mem::replace(&mut reply, ReplicaReply::Durable), out);
            }
            let may_batch = requester.from.role == Role::Coordinator;
            if may_batch && matches!(reply, ReplicaReply::Durable) {
                acks.add(requester, out);
            } else {
                requester.reply(reply, out);
            }
        }
        acks.send(out);
    }

    /// Refuses the matching requests that wait for a sync, and reports `ring_version` as the ring version.
    pub fn refuse(
        &mut self,
        matches: impl Fn(&Requester) -> bool,
        refusal: Refusal,
        ring_version: RingVersion,
        out: &mut Outbox,
    ) {
        for pending in self.pending.remove_matching(matches, &mut self.budget) {
            pending.requester.refuse(refusal, ring_version, out);
        }
    }

    /// Marks the log as unwritable, and refuses all requests that wait for a sync.
    pub fn close(&mut self, ring_version: RingVersion, out: &mut Outbox) {
        self.is_closed = true;
        self.refuse(|_| true, Refusal::DiskFailed, ring_version, out);
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed
    }
}
