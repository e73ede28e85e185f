//! The effect of a transaction's commands on one register.
//!
//! Transactions use two-phase locking, and their primary key holds the decision. Source: Peng and Dabek,
//! "Large-scale Incremental Processing Using Distributed Transactions and Notifications" (2010).
//!
//! Invariant (I-61): a run of a transaction creates its intent on a key at most once. A primary with neither
//! intent nor record can therefore never commit it. Deliberately absent: a record of aborts.

use super::{Batch, Request};
use crate::key::Key;
use crate::operation::{Claim, Command, Reply, TransactionCommand, TransactionId};
use crate::state::register::{CommitRecord, Draft, Intent, Proposal, RECORDS_MAX};
use alloc::vec;
use alloc::vec::Vec;

impl Request {
    /// The step of a transaction that the request takes, if any.
    pub fn transaction(&self) -> Option<&TransactionCommand> {
        match self.commands.first()? {
            Command::Transaction(step) => Some(step),
            _ => None,
        }
    }

    /// The claim of a request that asks for a new intent.
    pub fn new_claim(&self) -> Option<&Claim> {
        match self.transaction()? {
            TransactionCommand::Stage { claim, is_first: true } => Some(claim),
            _ => None,
        }
    }

    /// Whether the request must wait while the transaction `holder` has an intent on the key.
    pub fn waits_for(&self, holder: TransactionId) -> bool {
        let is_ordinary = self.transaction().is_none() && self.page_command().is_none();
        is_ordinary || self.new_claim().is_some_and(|claim| claim.id != holder)
    }

    /// Whether the request ends the intent of the transaction `holder`.
    pub fn unlocks(&self, holder: TransactionId) -> bool {
        use TransactionCommand::{Commit, Release};
        matches!(self.transaction(), Some(Commit { id, .. } | Release { id, .. }) if *id == holder)
    }

    /// Whether the request continues a transaction on a key that it has locked, or maintains pages. It never
    /// waits, and others may be waiting for it.
    pub fn is_follow_up(&self) -> bool {
        (self.transaction().is_some() && self.new_claim().is_none()) || self.page_command().is_some()
    }

    /// Whether the request is a `Release` or a `Forget`, or maintains pages. These are idempotent, so they
    /// are not recorded and need no ID or timestamp. A wrong clock thus cannot keep a key locked.
    pub fn is_cleanup(&self) -> bool {
        use TransactionCommand::{Forget, Release};
        matches!(self.transaction(), Some(Release { .. } | Forget { .. })) || self.page_command().is_some()
    }

    /// Whether the request is a `Stage` that only reads. It is recorded without its replies, which may be
    /// large, and a retry reads the locked value again.
    pub fn is_locking_read(&self) -> bool {
        matches!(self.transaction(), Some(TransactionCommand::Stage { .. }))
            && self.commands.iter().skip(1).all(Command::is_read)
    }
}

impl Proposal {
    /// Applies a step that is not blocked. Returns its reply, and those of the `commands` that follow it.
    pub(super) fn transact(
        &mut self,
        batch: &mut Batch<'_>,
        step: &TransactionCommand,
        commands: &[Command],
    ) -> Vec<Reply> {
        let now_ms = batch.proposer.clock.ms();
        let reply = match step {
            TransactionCommand::Stage { claim, is_first } => {
                if *is_first {
                    self.lock(claim, now_ms);
                }
                return self.stage(batch, claim.id, commands);
            }
            TransactionCommand::Commit { id, secondaries } => self.commit(*id, secondaries, now_ms),
            TransactionCommand::Release { id, commits } => {
                self.unlock(*id, *commits);
                let has_record = self.records().iter().any(|record| record.id == *id);
                if has_record { Reply::Committed } else { Reply::Done }
            }
            TransactionCommand::Forget { id } => {
                if let Some(pending) = &mut self.pending {
                    pending.records.retain(|record| record.id != *id);
                }
                Reply::Done
            }
        };
        self.pending.take_if(|pending| pending.is_empty());
        self.expire(now_ms);
        skipping(reply, commands)
    }

    /// Answers a repeated [locking read](Request::is_locking_read), without creating its intent again.
    pub(super) fn read_again(&mut self, batch: &mut Batch<'_>, request: &Request) -> Vec<Reply> {
        let commands = request.commands.get(1..).unwrap_or_default();
        match request.transaction() {
            Some(TransactionCommand::Stage { claim, .. }) => self.stage(batch, claim.id, commands),
            _ => skipping(Reply::Aborted, commands),
        }
    }

    fn lock(&mut self, claim: &Claim, time_ms: u64) {
        if claim.primary.is_some() || self.records().len() < RECORDS_MAX {
            let intent = Intent { claim: claim.clone(), time_ms, draft: None };
            self.pending.get_or_insert_default().intent.get_or_insert(intent);
        }
    }

    fn stage(&mut self, batch: &mut Batch<'_>, id: TransactionId, commands: &[Command]) -> Vec<Reply> {
        let intent = self.pending.as_mut().and_then(|pending| pending.intent.as_mut());
        let Some(intent) = intent.filter(|intent| intent.claim.id == id) else {
            return skipping(Reply::Aborted, commands);
        };
        let copy = || Draft { entry: self.entry.clone(), revision: self.revision };
        let mut draft = intent.draft.take().unwrap_or_else(copy);
        let mut replies = batch.run(
            commands,
            &mut draft.entry,
            &mut draft.revision,
            self.backing.as_deref(),
            intent.time_ms,
        );
        intent.draft = (draft.revision != self.revision).then_some(draft);
        replies.insert(0, Reply::Done);
        replies
    }

    fn commit(&mut self, id: TransactionId, secondaries: &[Key], time_ms: u64) -> Reply {
        let is_held =
            self.intent().is_some_and(|intent| intent.claim.id == id && intent.claim.primary.is_none());
        if !is_held {
            return Reply::Aborted;
        }
        self.unlock(id, true);
        if !secondaries.is_empty() {
            let record = CommitRecord { id, time_ms, secondaries: secondaries.to_vec() };
            self.pending.get_or_insert_default().records.push(record);
        }
        Reply::Committed
    }

    fn unlock(&mut self, id: TransactionId, installs: bool) {
        let Some(pending) = &mut self.pending else { return };
        let ended = pending.intent.take_if(|intent| intent.claim.id == id);
        if let Some(draft) = ended.and_then(|intent| intent.draft).filter(|_| installs) {
            self.entry = draft.entry;
            self.revision = draft.revision;
        }
    }
}

/// The replies of a step whose `commands` do not run.
fn skipping(reply: Reply, commands: &[Command]) -> Vec<Reply> {
    let mut replies = vec![reply];
    replies.resize(1 + commands.len(), Reply::Skipped);
    replies
}
