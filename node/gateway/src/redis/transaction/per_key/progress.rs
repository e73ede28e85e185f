//! The results of the plans of a block that runs per key.
//!
//! Invariant (I-320): a failure of one key fails the whole block, unless that would drop the data that
//! another key has handed over.

use super::{Answers, Share};
use crate::cause::Cause;
use crate::redis::outcome::JointResult;
use crate::redis::session::Session;
use crate::redis::transaction::failure::Failure;
use crate::redis::transaction::plan::ItemAnswer;
use crate::store::StoreError;
use anser_evaluator::Refusal;
use anser_resp::Frame;

/// The results of the plans of a block so far.
pub(in crate::redis::transaction) struct Progress {
    pub parts: JointResult,
    /// The room that remains for replies.
    pub free_bytes: usize,
    /// The first refusal, or the reason why the rest of a failed block does not run.
    pub refusal: Option<StoreError>,
    /// Whether the client needs the single replies even if another key fails.
    pub has_handed_over_data: bool,
    /// Whether the block is too large for a transaction. Its writes may then wait for its reads.
    pub is_oversized: bool,
}

/// What the failure of a plan means for its block.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// It has had no effect, and the other plans of its phase continue.
    Refusal,
    /// It may have had an effect. No further plan of its phase starts, but the later phases may run.
    Tolerated,
    /// No further plan starts.
    Fatal,
}

impl Progress {
    /// Records a failure, and returns its error.
    pub(super) fn record_failure(&mut self, failure: Failure, kind: FailureKind) -> StoreError {
        let error = StoreError::from(failure);
        match kind {
            FailureKind::Refusal => _ = self.refusal.get_or_insert_with(|| error.clone()),
            // The block's error must not deny a write in doubt.
            FailureKind::Tolerated => _ = self.parts.record(error.is_unknown(), Ok(())),
            FailureKind::Fatal => _ = self.parts.record::<()>(false, Err(error.clone())),
        }
        error
    }

    /// Accounts for the answers of a share. Returns whether they have fitted the free room. A single write
    /// with a short reply is sent without its room, and so may exceed it.
    pub(super) fn record_commit(
        &mut self,
        session: &Session,
        share: &Share,
        answers: &[ItemAnswer],
        has_written: bool,
    ) -> bool {
        self.parts.record(has_written, Ok(()));
        self.has_handed_over_data |= has_written && session.is_linearizable() && share.may_hand_over_data();
        // Its reserved room is no longer needed.
        self.free_bytes += share.reserved_bytes();
        let bytes = answers.iter().map(ItemAnswer::bytes).sum();
        let has_fitted = bytes <= self.free_bytes;
        self.spend(session, bytes);
        has_fitted
    }

    /// Refuses the shares that have not run, unless the whole block has failed.
    pub(super) fn finish(&mut self, all: Vec<Option<Answers>>) -> Result<Vec<Answers>, Frame> {
        let not_run = match self.parts.error() {
            Some(error) if !self.has_handed_over_data => return Err(error),
            Some(_) => not_run_after_failure(),
            // Without a failure, only a full reply keeps a share from running.
            None => StoreError::from(Failure::Refused(Refusal::Replies)),
        };
        if self.parts.has_failed() || all.iter().any(Option::is_none) {
            self.refusal.get_or_insert_with(|| not_run.clone());
        }
        Ok(all.into_iter().map(|answers| answers.unwrap_or_else(|| Err(not_run.clone()))).collect())
    }

    /// Accounts for a reply that is kept until the block ends.
    pub(in crate::redis::transaction) fn spend(&mut self, session: &Session, bytes: usize) {
        session.transaction_bytes.update(|held| held + bytes);
        self.free_bytes = self.free_bytes.saturating_sub(bytes);
    }
}

/// The error of the commands that do not run after the failure of another key.
pub(super) fn not_run_after_failure() -> StoreError {
    StoreError::refused(
        Cause::Overloaded,
        "not run, since a command on another key in its transaction has failed",
    )
}
