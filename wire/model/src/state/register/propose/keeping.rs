//! The rules for requests whose replies are [kept](super::super::kept), and for their confirmations.
//!
//! Such a request may get a later timestamp under its ID, so that no horizon leaves it in doubt. Invariant
//! (I-33): when its reply ends, a horizon or the record of dropped replies covers all those timestamps. If
//! one of them is in the future, the ID stays listed until then, for at most [`ASKING_MS_MAX`].

use super::{ProposingReplica, Request, Room, Verdict};
use crate::state::register::kept::KeptResult;
use crate::state::register::{ASKING_MS_MAX, KEPT_BYTES_MAX, Proposal};
use crate::types::operation::{Command, EDITS_BYTES_MAX, KeyCommand, TransactionCommand};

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
                kept.end_misdated(confirmation.hash);
            }
        }
        let Some(kept) = &mut self.kept else { return };
        kept.advance_clock(proposer);
        if let Some(now_ms) = proposer.confirmed_clock_ms() {
            kept.expire_dropped(now_ms, &mut self.recent);
        }
        self.kept.take_if(|kept| kept.is_empty());
    }

    pub(super) fn has_overdue_replies(&self, proposer: &ProposingReplica) -> bool {
        self.kept.as_ref().is_some_and(|kept| kept.has_overdue(proposer))
    }

    pub(super) fn count_overdue_replies(&mut self, proposer: &ProposingReplica) {
        if let Some(kept) = &mut self.kept {
            kept.count_overdue(proposer, &mut self.recent);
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
            (keeping.first.max(keeping.until).ms() > until_max_ms).then_some(Verdict::TooNew)
        }
    }

    /// Refuses a request that adds data. If no proposer could accept a retry, its refusal is kept. Its
    /// receiver would otherwise stay in doubt until there is room, and might hold up the pops behind it.
    pub(super) fn refuse_for_room(&mut self, proposer: &ProposingReplica, request: &Request) -> Verdict {
        let is_final = request.retry && proposer.room == Room::QuorumShortage;
        let Some(keeping) = request.keeping().filter(|_| is_final) else { return Verdict::NoRoom };
        self.kept.get_or_insert_default().keep(request, keeping, KeptResult::NoRoom, proposer);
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
