//! The effect of a transaction's commands on one register.
//!
//! Transactions use two-phase locking, and their primary key holds the decision. Source: Peng and Dabek,
//! "Large-scale Incremental Processing Using Distributed Transactions and Notifications" (2010).
//!
//! Invariant (I-61): a run of a transaction creates its intent on a key at most once. A primary with neither
//! intent nor record can therefore never commit it. Deliberately absent: a record of aborts.

use super::{Batch, Request};
use crate::id::GcGeneration;
use crate::key::Key;
use crate::state::register::{Backing, CommitRecord, Draft, Intent, Pending, Proposal};
use crate::types::operation::{
    COMMANDS_MAX, Claim, Command, Image, ImageDigest, PieceCommand, Reply, TransactionCommand, TransactionId,
};
use crate::types::pages::Pages;
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::slice;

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
            TransactionCommand::Stage { claim, is_first: true }
            | TransactionCommand::Replace { claim, guess: Some(_) } => Some(claim),
            _ => None,
        }
    }

    /// Whether the request creates, uses or ends an intent or a record.
    pub(super) fn is_under_lock(&self) -> bool {
        self.transaction().is_some_and(|step| !matches!(step, TransactionCommand::Apply { .. }))
    }

    /// Whether the request must wait while the transaction `holder` has an intent on the key.
    pub fn waits_for(&self, holder: TransactionId) -> bool {
        // Plain reads wait too, since the holder may already have committed at its primary. A later step of
        // another transaction does not wait: that transaction no longer holds the key.
        let is_ordinary = !self.is_under_lock() && !self.is_maintenance() && !self.reports_intent();
        is_ordinary || self.new_claim().is_some_and(|claim| claim.id != holder)
    }

    /// Whether the request is a renewal that asks to delay tombstone GC.
    #[inline]
    pub fn delays_gc(&self) -> bool {
        matches!(self.transaction(), Some(TransactionCommand::Renew { delays_gc: true, .. }))
    }

    /// Supplies the reply of the request's [inspection](PieceCommand::Inspect), if it begins with one. A
    /// command sees only the key's value, and so cannot answer it. `state` is `None` for an unknown key.
    #[inline]
    pub fn answer_inspection(
        &self,
        state: Option<&Proposal>,
        gc_generation: GcGeneration,
        replies: &mut [Reply],
    ) {
        if let (Some(Command::Piece(PieceCommand::Inspect { .. })), Some(reply)) =
            (self.commands.first(), replies.first_mut())
        {
            *reply = Reply::Inspected(state.unwrap_or(&Proposal::default()).inspect(gc_generation));
        }
    }

    /// Whether the request is a read that reports an intent, instead of waiting for it.
    #[inline]
    pub fn reports_intent(&self) -> bool {
        matches!(self.commands.first(), Some(Command::Piece(PieceCommand::Inspect { waits: false })))
            && self.is_read()
    }

    /// Whether the request ends the intent of the transaction `holder`.
    pub fn unlocks(&self, holder: TransactionId) -> bool {
        use TransactionCommand::{Commit, Release};
        matches!(self.transaction(), Some(Commit { id, .. } | Release { id, .. }) if *id == holder)
    }

    /// Whether the request continues a transaction on a key that it has locked, maintains pages, or only
    /// confirms replies. It never waits, and others may be waiting for it.
    pub fn is_follow_up(&self) -> bool {
        (self.is_under_lock() && self.new_claim().is_none()) || self.is_maintenance()
    }

    /// Whether the request ends a transaction or renews its lease, maintains pages, or only confirms replies.
    /// These may run twice, so they are not recorded and need no ID or timestamp. A wrong clock thus cannot
    /// keep a key locked.
    pub fn is_cleanup(&self) -> bool {
        self.transaction().is_some_and(TransactionCommand::is_repeatable) || self.is_maintenance()
    }

    /// Whether the request leaves the key's value and its transactions alone.
    fn is_maintenance(&self) -> bool {
        self.page_command().is_some() || self.only_confirms()
    }

    /// The replies that a register keeps for a retry.
    ///
    /// A step that has read keeps none, since they may be large, and a retry reads the locked value again. A
    /// step whose writes were evaluated elsewhere keeps only its own. A long step is one of those, and all
    /// its replies might not fit a record (I-430).
    pub fn recorded_part<'a>(&self, replies: &'a [Reply]) -> &'a [Reply] {
        match (self.transaction(), replies) {
            (None, _) => replies,
            _ if self.is_locking_read() => &[],
            (Some(TransactionCommand::Stage { .. }), _)
                if self.commands.len() <= COMMANDS_MAX || first_rejection(replies).is_some() =>
            {
                replies
            }
            (Some(_), [Reply::Image(_), ..] | []) => &[],
            (Some(_), [verdict, ..]) => slice::from_ref(verdict),
        }
    }

    /// Whether the request is a `Stage` that only reads.
    fn is_locking_read(&self) -> bool {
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
        let replies = match step {
            TransactionCommand::Stage { claim, is_first } => {
                // A later step must find the intent. If that is gone, the key may have changed since the
                // transaction read it, and `stage` replies `Aborted`.
                if *is_first {
                    self.lock(claim, now_ms);
                }
                return self.stage(batch, claim.id, commands);
            }
            TransactionCommand::Replace { claim, guess } => {
                if guess.is_some() {
                    self.lock(claim, now_ms);
                }
                return self.replace(batch, claim.id, *guess, commands);
            }
            TransactionCommand::Apply { guess } => self.apply_on_guess(batch, *guess, commands),
            TransactionCommand::Commit { id, secondaries } => self.commit(batch, *id, secondaries, commands),
            TransactionCommand::Release { id, commits } => skipping(self.release(*id, *commits), commands),
            TransactionCommand::Renew { id, lease_ms, .. } => {
                let renewed = self.intent_of(*id).map(|intent| intent.renew(*lease_ms, now_ms));
                skipping(renewed.map_or(Reply::Aborted, |()| Reply::Done), commands)
            }
            TransactionCommand::Expire { id } => {
                let is_alive = self.intent_of(*id).is_some_and(|intent| intent.lease_left_ms(now_ms) > 0);
                skipping(if is_alive { Reply::Skipped } else { self.release(*id, false) }, commands)
            }
            TransactionCommand::Forget { id } => {
                if let Some(pending) = &mut self.pending {
                    pending.records.retain(|record| record.id != *id);
                }
                skipping(Reply::Done, commands)
            }
        };
        self.pending.take_if(|pending| pending.is_empty());
        // An intent suspends expiry. If it has just ended, later requests of the batch must not see a value
        // that has expired meanwhile.
        self.expire(now_ms);
        replies
    }

    /// Answers a repeated request from its [recorded part](Request::recorded_part). It changes nothing, and
    /// in particular creates no intent again.
    pub(super) fn repeat(
        &mut self,
        batch: &mut Batch<'_>,
        request: &Request,
        mut recorded: Vec<Reply>,
    ) -> Vec<Reply> {
        let commands = request.commands.get(1..).unwrap_or_default();
        match request.transaction() {
            Some(TransactionCommand::Stage { claim, .. }) if request.is_locking_read() => {
                self.stage(batch, claim.id, commands)
            }
            None => recorded,
            // An empty record stands for a wrong guess. The key's value cannot change while the intent
            // exists, so its image can be taken again.
            Some(TransactionCommand::Replace { claim, .. }) if recorded.is_empty() => {
                let image = self.intent_of(claim.id).is_some().then(|| Box::new(self.image()));
                skipping(image.map_or(Reply::Aborted, Reply::Image), commands)
            }
            Some(_) => {
                // Only the step's own reply may have been kept, but the caller expects one reply per command.
                recorded.resize(request.commands.len(), Reply::Skipped);
                recorded
            }
        }
    }

    /// The key's content, without the draft of its intent.
    fn image(&self) -> Image {
        Image::of(self.entry(), &Backing::base(self.backing.as_deref(), &Pages::default()))
    }

    fn intent_of(&mut self, id: TransactionId) -> Option<&mut Intent> {
        self.pending.as_mut()?.intent.as_mut().filter(|intent| intent.claim.id == id)
    }

    fn lock(&mut self, claim: &Claim, time_ms: u64) {
        // A claim that names no primary is the primary's own. Its commit may add a record, and no record can
        // be evicted, so it gets no intent without room for one. The step then replies `Aborted`.
        if claim.primary.is_some() || self.pending.as_deref().is_none_or(Pending::has_room_for_record) {
            let intent = Intent { claim: claim.clone(), time_ms, draft: None };
            self.pending.get_or_insert_default().intent.get_or_insert(intent);
        }
    }

    fn stage(&mut self, batch: &mut Batch<'_>, id: TransactionId, commands: &[Command]) -> Vec<Reply> {
        let intent = self.pending.as_mut().and_then(|pending| pending.intent.as_mut());
        let Some(intent) = intent.filter(|intent| intent.claim.id == id) else {
            return skipping(Reply::Aborted, commands);
        };
        // The commands run on a draft, so that an abort has nothing to undo. They run at the time of the
        // lock, so that the value cannot expire between two steps.
        let copy = || Draft { entry: self.entry.clone(), revision: self.revision };
        let mut draft = intent.draft.take().unwrap_or_else(copy);
        let mut replies = batch.run(
            commands,
            &mut draft.entry,
            &mut draft.revision,
            self.backing.as_deref(),
            intent.time_ms,
        );
        // An unchanged draft is dropped, or a locking read would store and replicate the value twice.
        intent.draft = (draft.revision != self.revision).then_some(draft);
        replies.insert(0, Reply::Done);
        replies
    }

    fn replace(
        &mut self,
        batch: &mut Batch<'_>,
        id: TransactionId,
        guess: Option<ImageDigest>,
        commands: &[Command],
    ) -> Vec<Reply> {
        if self.intent_of(id).is_none() {
            return skipping(Reply::Aborted, commands);
        }
        // The caller has evaluated its writes against the key's value, not against an earlier draft.
        self.discard_draft(id);
        if let Some(guess) = guess {
            let image = self.image();
            // The lock stays after a wrong guess, so the caller can evaluate again on a value that no longer
            // changes.
            if image.digest() != guess {
                return skipping(Reply::Image(Box::new(image)), commands);
            }
        }
        let replies = self.stage(batch, id, commands);
        let Some(rejection) = first_rejection(&replies) else { return replies };
        // The draft has the writes that were not rejected, and those must not commit alone.
        self.discard_draft(id);
        skipping(rejection, commands)
    }

    fn discard_draft(&mut self, id: TransactionId) {
        if let Some(intent) = self.intent_of(id) {
            intent.draft = None;
        }
    }

    fn apply_on_guess(
        &mut self,
        batch: &mut Batch<'_>,
        guess: ImageDigest,
        commands: &[Command],
    ) -> Vec<Reply> {
        // The check and the writes are in one proposal, so a single key needs no lock.
        if self.image().digest() != guess {
            let current = self.entry().map(|entry| entry.revision);
            return skipping(Reply::ConditionFailed { current }, commands);
        }
        let mut draft = Draft { entry: self.entry.clone(), revision: self.revision };
        let now_ms = batch.proposer.clock.ms();
        let mut replies =
            batch.run(commands, &mut draft.entry, &mut draft.revision, self.backing.as_deref(), now_ms);
        if let Some(rejection) = first_rejection(&replies) {
            return skipping(rejection, commands);
        }
        self.install(draft);
        replies.insert(0, Reply::Done);
        replies
    }

    fn commit(
        &mut self,
        batch: &mut Batch<'_>,
        id: TransactionId,
        secondaries: &[Key],
        commands: &[Command],
    ) -> Vec<Reply> {
        // Only the primary decides, and only while it has its intent. That intent vouches for all keys, since
        // a node aborts the run at the primary before it discards a secondary's intent.
        if self.intent_of(id).is_none_or(|intent| intent.claim.primary.is_some()) {
            return skipping(Reply::Aborted, commands);
        }
        let staged = if commands.is_empty() { Vec::new() } else { self.stage(batch, id, commands) };
        if let Some(rejection) = first_rejection(&staged) {
            self.unlock(id, false);
            return skipping(rejection, commands);
        }
        // This is the commit point. The record replaces the intent in the same proposal, since a primary with
        // neither would make the secondaries discard their drafts.
        self.unlock(id, true);
        if !secondaries.is_empty() {
            let time_ms = batch.proposer.clock.ms();
            let record = CommitRecord { id, time_ms, secondaries: secondaries.to_vec() };
            self.pending.get_or_insert_default().records.push(record);
        }
        [Reply::Committed].into_iter().chain(staged.into_iter().skip(1)).collect()
    }

    /// On a primary, one atomic step both aborts an undecided run and reports the outcome. Either the commit
    /// came first and left its record, or it will find no intent.
    fn release(&mut self, id: TransactionId, commits: bool) -> Reply {
        self.unlock(id, commits);
        let has_record = self.records().iter().any(|record| record.id == id);
        if has_record { Reply::Committed } else { Reply::Done }
    }

    fn unlock(&mut self, id: TransactionId, installs: bool) {
        let Some(pending) = &mut self.pending else { return };
        let ended = pending.intent.take_if(|intent| intent.claim.id == id);
        if installs && let Some(draft) = ended.and_then(|intent| intent.draft) {
            self.install(draft);
        }
    }

    fn install(&mut self, draft: Draft) {
        self.entry = draft.entry;
        self.revision = draft.revision;
    }
}

fn first_rejection(replies: &[Reply]) -> Option<Reply> {
    replies.iter().find(|reply| matches!(reply, Reply::Rejected(_))).cloned()
}

/// The replies of a step whose `commands` do not run.
fn skipping(reply: Reply, commands: &[Command]) -> Vec<Reply> {
    let mut replies = vec![reply];
    replies.resize(1 + commands.len(), Reply::Skipped);
    replies
}
