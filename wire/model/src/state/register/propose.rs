//! Proposing: the atomic step in which a replica promises a new ballot, or applies a batch of requests under
//! a ballot that a quorum has promised.
//!
//! Invariants I-31 (one ID names one proposal), I-33 (a request takes effect at most once) and I-34
//! (revisions strictly increase).
//!
//! A key's first write needs `Prepare` too. Without it, a high ballot could overwrite a value that this
//! replica missed, and a low one could lose to a returning tombstone.

mod busy;
mod delivery;
mod keeping;
mod paging;
mod transaction;

use super::kept::KeptResult;
use super::{Backing, Ballot, Proposal, ProposalId, ProposingReplica, Register, Request, Room};
use crate::hlc::Hlc;
use crate::types::operation::{
    Command, Entry, Environment, Kind, Reply, Revision, execute_over, is_all_or_nothing, is_refused,
    run_request,
};
use crate::types::pages::{PageRef, PageSizes, Pages};
use alloc::collections::BTreeSet;
use alloc::vec;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The inputs of a step that concern paged collections.
#[derive(Clone, Copy, Debug)]
pub struct Paging<'a> {
    /// `None` keeps collections unpaged, as in [`Register::propose`].
    pub sizes: Option<PageSizes>,
    /// The pages that commands can read.
    pub pages: &'a Pages,
}

impl Paging<'_> {
    /// Whether every member reads the stored forms of protocol 7: page extensions and packed results.
    fn is_extended(&self) -> bool {
        self.sizes.is_some_and(|sizes| sizes.extensions.is_some())
    }
}

/// The execution of the requests of one proposal.
struct Batch<'a> {
    proposer: &'a ProposingReplica,
    paging: Paging<'a>,
    faults: BTreeSet<PageRef>,
    /// See [`Environment::writer`]. It differs for each command of the batch.
    writer: u64,
    /// The size by which the edits of the current request may exceed their usual limit.
    extra_edits_bytes: usize,
}

/// The result of [`Register::propose`]. The register has changed, and must be stored unless it has faulted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposeStep {
    /// The replica promised this new ballot, and applied nothing. A quorum must promise it too.
    Preparing(Ballot),
    /// The replica accepted a new proposal, with one verdict per request. A quorum must accept it too.
    Proposed(Vec<Verdict>),
    /// The requests need these pages. The register is now invalid, and must be discarded.
    Faulted(Vec<PageRef>),
}

/// The outcome of one request in a proposal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// One reply per command, from this attempt or an earlier one. Valid only once a quorum has accepted the
    /// proposal.
    Replied(Vec<Reply>),
    /// This attempt was not applied, because another attempt may have been and its result is no longer known.
    TooOld {
        /// A new request needs a timestamp after this one.
        after: Hlc,
    },
    /// This attempt was not applied, because its timestamp is too far ahead of the proposer's clock.
    TooNew,
    /// This attempt was not applied, because a transaction holds the key. It may be proposed again.
    Blocked,
    /// This attempt was not applied, because the key has too many unflushed edits. It may be proposed again.
    Backlogged,
    /// This attempt was not applied, because the key keeps too many unconfirmed replies. It may be proposed
    /// again.
    Withheld,
    /// This attempt was not applied, because it adds data while too few replicas have disk space. It may be
    /// proposed again.
    NoRoom,
    /// This attempt was not applied. Another attempt may have been, and its reply is no longer kept. Unlike
    /// `TooOld`, it holds for every timestamp.
    Forgotten,
    /// Like `NoRoom`, for the retry of a request whose reply is kept. It holds for every attempt.
    NoRoomForAnyAttempt,
}

impl Register {
    /// Applies `requests` if the proposer owns the key, or if `prepared` is its own ballot and still the
    /// highest. Otherwise promises a new ballot.
    ///
    /// `prepared` is a ballot that a quorum has promised. The newest proposal of that quorum must have been
    /// merged before.
    pub fn propose(
        &mut self,
        proposer: &ProposingReplica,
        prepared: Option<Ballot>,
        requests: &[Request],
    ) -> ProposeStep {
        self.propose_paged(proposer, prepared, requests, Paging { sizes: None, pages: &Pages::default() })
    }

    /// Like [`Register::propose`], but reads pages, and freezes the edits of a large collection.
    pub fn propose_paged(
        &mut self,
        proposer: &ProposingReplica,
        prepared: Option<Ballot>,
        requests: &[Request],
        paging: Paging<'_>,
    ) -> ProposeStep {
        // A quorum's promise is void once this replica has promised a higher ballot, or has lost the
        // register. The ballot must also be its own, or two proposers could give different proposals one ID.
        let is_prepared =
            !self.is_empty() && prepared == Some(self.promised) && self.promised.owner == proposer.owner;
        // An owner keeps proposing while it is cut off, so only a quorum's promise shows that the key is
        // available. Without that, an outage could drop the replies of receivers that are still asking.
        let has_overdue = self.accepted().is_some_and(|proposal| proposal.has_overdue_replies(proposer));
        if !is_prepared && (has_overdue || !self.is_owned_by(proposer.owner)) {
            self.promised = Ballot { time: proposer.after(self.promised.time), owner: proposer.owner };
            return ProposeStep::Preparing(self.promised);
        }
        // A proposal is the key's whole state, and extends the newest one that is known. Deciding it thus
        // also completes that proposal's round, if its proposer has left it unfinished.
        let proposal = self.accepted.get_or_insert_default();
        // An owner makes many proposals under one ballot, and the sequence number orders them.
        let seq = if proposal.id.ballot == self.promised { proposal.id.seq.saturating_add(1) } else { 0 };
        proposal.id = ProposalId { ballot: self.promised, seq };
        proposal.recent.unpack();
        // Changes that depend on the time are part of the proposal, so that all replicas agree on them
        // whatever their clocks show.
        proposal.expire(proposer.clock.ms());
        proposal.end_replies(proposer, requests);
        // On slow disks, a retry can take longer to reach its proposal than results usually stay (I-402).
        let has_late_writes = proposal.has_pending_upkeep() || requests.iter().any(|request| request.retry);
        // After an outage, a cleanup or a read may precede the retry of the key's only writer.
        let adds_no_result = requests.iter().all(|request| request.is_read() || request.is_cleanup());
        proposal.recent.evict_old(proposer.clock.ms(), has_late_writes || adds_no_result);
        proposal.retire_unused(proposer.clock.ms());
        let writer = proposal.first_writer();
        let mut batch = Batch { proposer, paging, writer, faults: BTreeSet::new(), extra_edits_bytes: 0 };
        let verdicts = requests.iter().map(|request| proposal.execute(&mut batch, request)).collect();
        // A command that lacked a page has an invalid result, on which later requests may have built. The
        // whole batch still ran, so that the caller can load its missing pages together.
        if !batch.faults.is_empty() {
            return ProposeStep::Faulted(batch.faults.into_iter().collect());
        }
        // After the batch, whose retries may have asked for these replies.
        if has_overdue {
            proposal.count_overdue_replies(proposer);
        }
        // Eviction raises the horizons. During the batch, that could refuse its later requests as too old.
        proposal.recent.evict_excess();
        if paging.is_extended() {
            proposal.recent.pack();
        }
        ProposeStep::Proposed(verdicts)
    }
}

impl ProposingReplica {
    /// The next ballot time or revision. It exceeds those of a collected tombstone even if the clock is slow.
    fn after(&self, last: Hlc) -> Hlc {
        self.clock.max(Hlc(last.max(self.floor).0.saturating_add(1)))
    }

    /// The timestamp under which a request is recorded. Once its record is evicted, the horizons refuse the
    /// attempts up to this time, so it must cover all of them.
    fn latest_attempt(&self, request: &Request) -> Hlc {
        let Some(first_issued_max) = request.first_issued_max() else { return request.issued };
        // The first attempt may have waited at its node before it got its timestamp. Beyond `issued_max`, it
        // is refused as too new.
        first_issued_max.max(self.clock).min(self.issued_max).max(request.issued)
    }
}

impl Batch<'_> {
    fn next_revision(&self, last: Revision) -> Revision {
        Revision(self.proposer.after(Hlc(last.0)).0)
    }

    /// Runs commands on a key's content, or on an intent's copy of it.
    fn run(
        &mut self,
        commands: &[Command],
        entry: &mut Option<Entry>,
        revision: &mut Revision,
        backing: Option<&Backing>,
        now_ms: u64,
    ) -> Vec<Reply> {
        let ProposingReplica { default_ttl_ms, value_bytes_max, .. } = *self.proposer;

        let can_page = self.paging.sizes.is_some();
        let mut base = Backing::base(backing, self.paging.pages);
        base.extensions = self.paging.sizes.and_then(|sizes| sizes.extensions);
        base.extra_edits_bytes = self.extra_edits_bytes;
        // Commands edit the value in place. Only a request that may have to be undone pays for a copy.
        let original = is_all_or_nothing(commands).then(|| (entry.clone(), *revision));
        let replies = run_request(commands, |command| {
            // Reads leave the revision unchanged, and would otherwise repeat their random choices.
            self.writer = self.writer.wrapping_add(1);
            let writer = self.writer;
            let next_revision = self.next_revision(*revision);
            let environment =
                Environment { next_revision, now_ms, default_ttl_ms, writer, value_bytes_max, can_page };
            let (reply, changed) = execute_over(command, entry, &base, &environment);
            *revision = changed.unwrap_or(*revision);
            reply
        });
        if let Some(original) = original
            && is_refused(commands, &replies)
        {
            (*entry, *revision) = original;
        }
        self.faults.extend(base.into_faults());
        replies
    }
}

impl Proposal {
    fn expire(&mut self, now_ms: u64) {
        // A transaction that has read the value relies on it until the commit.
        if self.intent().is_none() {
            self.entry.take_if(|entry| entry.is_expired(now_ms));
        }
    }

    fn execute(&mut self, batch: &mut Batch<'_>, request: &Request) -> Verdict {
        let proposer = batch.proposer;
        let is_blocked = self.intent().is_some_and(|intent| request.waits_for(intent.claim.id));
        // These requests can safely run twice, so they need neither a record nor a valid timestamp.
        if request.is_read() || request.is_cleanup() {
            return if is_blocked { Verdict::Blocked } else { Verdict::Replied(self.apply(batch, request)) };
        }
        let after = proposer.floor.max(self.recent.horizon(request.retry));
        // A request that was applied gets its recorded result, even if it would be refused or blocked now.
        let kept = match self.kept.as_mut().and_then(|kept| kept.ask(request, proposer)) {
            Some(KeptResult::Replies(replies)) => Some(replies),
            Some(KeptResult::NoRoom) => return Verdict::NoRoomForAnyAttempt,
            None => None,
        };
        if let Some(recorded) = kept.or_else(|| self.recent.find(request)) {
            let recorded = recorded.and_then(|recorded| self.expand_record(batch, request, recorded));
            let replies = recorded.map(|recorded| self.repeat(batch, request, recorded));
            let lost =
                if request.keeping().is_some() { Verdict::Forgotten } else { Verdict::TooOld { after } };
            return replies.map_or(lost, Verdict::Replied);
        }
        if let Some(verdict) = self.check_keeping(proposer, request) {
            return verdict;
        }
        // Up to this time, a missing record proves nothing: it may have been evicted, or collected with the
        // key's tombstone. A receiver that still waits for a kept reply asks again with a later timestamp.
        if request.issued <= after {
            return Verdict::TooOld { after };
        }
        // Once evicted, such a timestamp would move the horizon into the future, and so refuse the retries of
        // clients with correct clocks.
        if request.issued > proposer.issued_max {
            return Verdict::TooNew;
        }
        if proposer.room != Room::Enough && self.needs_room(request) {
            return self.refuse_for_room(proposer, request);
        }
        // A request that must wait is not recorded, so it can be proposed again under the same ID.
        if is_blocked {
            return Verdict::Blocked;
        }
        // A collection that was stored whole before paging began may already be at its limit.
        self.freeze_if_due(batch);
        if self.is_backlogged(batch) && request.waits_for_flush() {
            return Verdict::Backlogged;
        }
        if self.must_withhold(request) {
            return Verdict::Withheld;
        }
        let replies = self.apply(batch, request);
        let issued = proposer.latest_attempt(request);
        // A failed condition is recorded too, or a delayed attempt could succeed after its retry failed.
        if let Some(keeping) = request.keeping() {
            let result = KeptResult::Replies(request.recorded_part(&replies));
            self.kept.get_or_insert_default().keep(request, keeping, result, proposer);
        } else if let Some(record) = request.delivery_record(&replies) {
            self.recent.record(request, issued, &record, batch.paging.is_extended());
        } else {
            self.recent.record(request, issued, request.recorded_part(&replies), batch.paging.is_extended());
        }
        Verdict::Replied(replies)
    }

    fn needs_room(&self, request: &Request) -> bool {
        let is_stream = || self.tentative_entry().is_some_and(|entry| entry.value.kind() == Kind::Stream);
        request.adds_data() || (request.commands.iter().any(Command::creates_empty_stream) && !is_stream())
    }

    fn apply(&mut self, batch: &mut Batch<'_>, request: &Request) -> Vec<Reply> {
        let now_ms = batch.proposer.clock.ms();
        let mut replies = match request.commands.as_slice() {
            [Command::Transaction(step), commands @ ..] => {
                batch.extra_edits_bytes = self.extra_draft_bytes(batch);
                let replies = self.transact(batch, step, commands);
                batch.extra_edits_bytes = 0;
                replies
            }
            [Command::Page(command)] => vec![self.maintain(batch, command)],
            commands => {
                batch.run(commands, &mut self.entry, &mut self.revision, self.backing.as_deref(), now_ms)
            }
        };
        request.answer_inspection(Some(self), batch.proposer.gc_generation, &mut replies);
        // Not once per batch, since a busy key has an intent at the end of every batch.
        if !request.is_read() {
            self.freeze_if_due(batch);
        }
        replies
    }
}
