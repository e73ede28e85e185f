//! The rules for requests whose replies are [kept](super::super::kept), and for their confirmations.
//!
//! Such a request may get a later timestamp under its ID, so that no horizon leaves it in doubt. Invariant
//! (I-33): when its reply ends, a horizon or the record of dropped replies covers all those timestamps. The
//! exception is an attempt from a clock that was ahead, which stays in transit until its reply is dropped.

use super::{ProposingReplica, Request, Room, Verdict};
use crate::state::register::kept::KeptResult;
use crate::state::register::{ASKING_MS_MAX, KEPT_BYTES_MAX, Proposal};
use crate::types::operation::{Command, EDITS_BYTES_MAX, KeyCommand, TransactionCommand};

/// The confirmed time may trail a right clock by this much.
const CONFIRMED_LAG_MS_MAX: u64 = 1_000;

impl ProposingReplica {
    /// The time by which kept replies age. It stays near the confirmed time. Otherwise a clock that is
    /// ahead would postpone their drop, and would move the horizons into the future.
    pub(super) fn reply_clock_ms(&self) -> u64 {
        let limit_ms = self.confirmed_ms.map_or(u64::MAX, |ms| ms.saturating_add(CONFIRMED_LAG_MS_MAX));
        self.clock.ms().min(limit_ms)
    }
}

impl Request {
    /// Whether the request only deletes or restores its key, under any guards. It then needs no page, takes
    /// no lock and has a small reply.
    fn only_discards_value(&self) -> bool {
        self.commands.iter().all(|command| match command {
            Command::Delete { .. } | Command::Restore { .. } => true,
            Command::Key(command) => matches!(
                command,
                KeyCommand::Delete
                    | KeyCommand::Write { .. }
                    | KeyCommand::Observe
                    | KeyCommand::Require(_)
                    | KeyCommand::RequireSuccess
                    | KeyCommand::AllOrNothing { .. }
            ),
            Command::Transaction(step) => matches!(**step, TransactionCommand::Apply { .. }),
            _ => false,
        })
    }
}

impl Proposal {
    /// Removes the replies that a batch confirms, and an expired record of dropped replies.
    pub(super) fn end_replies(&mut self, proposer: &ProposingReplica, requests: &[Request]) {
        for confirmation in requests.iter().flat_map(Request::confirmations) {
            if confirmation.latest <= proposer.issued_max {
                self.kept.get_or_insert_default().confirm(*confirmation, &mut self.recent);
            } else if let Some(kept) = &mut self.kept {
                // This timestamp would move the horizons into the future. The reply is dropped later instead.
                kept.clear_content(confirmation.hash);
            }
        }
        let Some(kept) = &mut self.kept else { return };
        if proposer.confirmed_ms.is_some() {
            kept.expire_dropped(proposer.reply_clock_ms(), &mut self.recent);
        }
        self.kept.take_if(|kept| kept.is_empty());
    }

    pub(super) fn has_overdue_replies(&self, proposer: &ProposingReplica) -> bool {
        // An unconfirmed clock may be ahead. Its count would then postpone the next one for as long.
        let kept = self.kept.as_ref().filter(|_| proposer.confirmed_ms.is_some());
        kept.is_some_and(|kept| kept.has_overdue(proposer.reply_clock_ms(), proposer.reply_silence_ms))
    }

    pub(super) fn count_overdue_replies(&mut self, proposer: &ProposingReplica) {
        if let Some(kept) = &mut self.kept {
            kept.count_overdue(proposer.reply_clock_ms(), proposer.reply_silence_ms, &mut self.recent);
        }
    }

    /// Refuses an attempt without a record if an earlier one may have been applied, or if its own reply could
    /// not be kept safely.
    pub(super) fn check_keeping(&self, proposer: &ProposingReplica, request: &Request) -> Option<Verdict> {
        let keeping = request.keeping()?;
        let dropped_through = self.kept.as_ref().map(|kept| kept.dropped_through()).unwrap_or_default();
        let may_be_dropped = keeping.first <= dropped_through;
        if may_be_dropped && !request.retry {
            // Its sender has made no other attempt yet, and can start again under a new ID.
            Some(Verdict::TooOld { after: dropped_through })
        } else if may_be_dropped || request.issued > keeping.until {
            Some(Verdict::Forgotten)
        } else {
            let until_max_ms = proposer.issued_max.ms().saturating_add(ASKING_MS_MAX);
            (keeping.first > proposer.issued_max || keeping.until.ms() > until_max_ms)
                .then_some(Verdict::TooNew)
        }
    }

    /// Refuses a request that adds data. If no proposer could accept a retry, its refusal is kept. Its
    /// receiver would otherwise stay in doubt until there is room, and might hold up the pops behind it.
    pub(super) fn refuse_for_room(&mut self, proposer: &ProposingReplica, request: &Request) -> Verdict {
        let is_final = request.retry && proposer.room == Room::QuorumShortage;
        let Some(keeping) = request.keeping().filter(|_| is_final) else { return Verdict::NoRoom };
        self.kept.get_or_insert_default().keep(
            request,
            keeping,
            KeptResult::NoRoom,
            proposer.reply_clock_ms(),
        );
        Verdict::NoRoomForAnyAttempt
    }

    /// Whether a write must wait until replies have been confirmed, or until a large flush has ended.
    pub(super) fn must_withhold(&self, request: &Request) -> bool {
        // Others wait for its lock. No reply has been added since that was taken.
        if request.is_follow_up() {
            return false;
        }
        let kept_bytes = self.kept.as_ref().map_or(0, |kept| kept.bytes());
        if kept_bytes >= KEPT_BYTES_MAX {
            return true;
        }
        let retained_bytes = kept_bytes + self.frozen_bytes();
        let is_flush_large = match request.keeping() {
            // Each write would replicate the edits of a large transaction again (I-356).
            None => self.frozen_bytes() > EDITS_BYTES_MAX,
            Some(_) if self.kept.as_ref().is_some_and(|kept| kept.is_share_full(request)) => return true,
            // The largest reply would not fit a frame beside two full layers of edits (I-278).
            Some(_) => retained_bytes >= KEPT_BYTES_MAX,
        };
        // A flush that needs a lost page ends only after its value is gone, so the remedies must not wait.
        is_flush_large && !request.only_discards_value()
    }
}
