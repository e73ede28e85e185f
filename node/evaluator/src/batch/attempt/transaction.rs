//! One run of a batch as a transaction: lock the primary, replace the secondaries' drafts, and commit.
//!
//! Invariant (I-65): the commit is sent only once every key of the last evaluation is locked, with the
//! content that this evaluation has seen.

use super::{Attempt, CONFIRMATION_TIMEOUT_MIN, FOLLOW_UP_TIMEOUT_MIN, Waiting};
use crate::batch::drafts::Drafts;
use crate::batch::evaluation::Evaluation;
use crate::batch::host::{Failure, Host};
use crate::batch::interruption::Interruption;
use anser_model::Key;
use anser_model::operation::{Command, PieceCommand, Reply};
use anser_proto::transaction::{COMMAND_BYTES_MAX, Ending, Limit, Step};
use std::time::Duration;

/// The further time of a request for each MiB in the batch's keys. However small its commands are, a lock
/// replicates both the value and the draft of its key, and the keys share the network.
const TIME_PER_MIB: Duration = Duration::from_millis(500);
/// For the length of a lease, this many bytes of values count as one key.
const BYTES_PER_KEY: usize = 2 << 10;

impl<H: Host, W: Waiting<H::Ticket>> Attempt<'_, H, W> {
    /// One run of a transaction. `rehearsal` is the last evaluation, if it has the current guesses.
    pub(super) async fn transact(
        &mut self,
        primary: Key,
        rehearsal: Option<Evaluation>,
    ) -> Result<(), Interruption<H::Error>> {
        self.next_primary = self.waiting.key().or(Some(&primary)).cloned();
        let mut evaluation = self.lock(&primary, rehearsal).await?;
        let mut drafts = Drafts::new(primary);
        let mut is_late = false;
        // Each repetition has locked a further key, or has fewer calls.
        while self.replace(&mut drafts, &evaluation).await? || self.drop_abandoned_calls() {
            if is_late {
                return Err(Failure::Expired.into());
            }
            is_late = self.host.now() >= self.deadline();
            // An evaluation must not predate the writes that it reads, or its TTLs would cut theirs short.
            self.environment.now_ms = self.host.environment().now_ms;
            evaluation = self.evaluate().await?;
        }
        self.driver.commit(drafts.remaining(evaluation));
        self.drive(CONFIRMATION_TIMEOUT_MIN).await.map(drop).map_err(Interruption::from)
    }

    /// Locks the primary, and closes the batch. Returns its evaluation.
    async fn lock(
        &mut self,
        primary: &Key,
        rehearsal: Option<Evaluation>,
    ) -> Result<Evaluation, Interruption<H::Error>> {
        let certain = self.members.iter().filter(|member| member.call.needs_locks);
        let declared = certain.map(|member| member.call.keys.len()).max().unwrap_or(0);
        self.driver.expect_keys(self.precedent.keys.len().max(declared));
        self.driver.stage(vec![(primary.clone(), Command::Piece(PieceCommand::Image))]);
        let Some(Reply::Image(image)) = self.drive(Duration::ZERO).await?.pop() else {
            return Err(Interruption::Restart(Failure::Expired));
        };
        let has_changed = self.fill() || image.digest() != self.guesses.digest(primary);
        // After a wait for the lock, the time that the rehearsal has seen is outdated.
        if let Some(evaluation) = rehearsal
            && !has_changed
            && !self.guesses.is_busy(primary)
        {
            self.guesses.hold(primary.clone());
            return Ok(evaluation);
        }
        self.environment = self.host.environment();
        self.guesses.forget();
        self.adopt(primary, &image)?;
        self.guesses.hold(primary.clone());
        self.prefetch().await?;
        Ok(self.evaluate().await?)
    }

    /// Locks the secondaries, and sends them their writes. Returns whether a guess was wrong.
    async fn replace(
        &mut self,
        drafts: &mut Drafts,
        evaluation: &Evaluation,
    ) -> Result<bool, Interruption<H::Error>> {
        let bytes: usize = evaluation.writes.values().flatten().map(Command::payload_bytes).sum();
        let mut refusal = (bytes > COMMAND_BYTES_MAX).then_some(Failure::TooLarge(Limit::CommandBytes));
        let mut due = drafts.due(evaluation, &self.guesses, &self.driver);
        if refusal.is_some() {
            // The size may follow from a wrong guess, so the keys are locked before it is reported.
            due.iter_mut().for_each(|replacement| replacement.writes.clear());
        }
        self.driver.replace(due.clone());
        let mut is_wrong = false;
        for (mut replacement, verdict) in due.into_iter().zip(self.drive(FOLLOW_UP_TIMEOUT_MIN).await?) {
            if verdict != Reply::Done {
                replacement.writes.clear();
            }
            match verdict {
                Reply::Image(image) => {
                    self.adopt(&replacement.key, &image)?;
                    is_wrong = true;
                }
                Reply::Rejected(why) => refusal = Some(Failure::Rejected(why)),
                _ => {}
            }
            self.guesses.hold(replacement.key.clone());
            drafts.record(replacement.key, replacement.writes);
        }
        if !is_wrong && let Some(failure) = refusal {
            return Err(failure.into());
        }
        Ok(is_wrong)
    }

    /// Sends requests until the driver has replies, or the run ends.
    pub(super) async fn drive(&mut self, timeout_min: Duration) -> Result<Vec<Reply>, Ending<H::Error>> {
        let value_bytes = self.guesses.image_bytes().max(self.precedent.image_bytes);
        let transfer_time = TIME_PER_MIB * (value_bytes >> 20) as u32;
        self.driver.expect_keys(value_bytes / BYTES_PER_KEY);
        loop {
            let parts = match self.driver.step() {
                Step::Send(parts) => parts,
                Step::Staged(replies) => return Ok(replies),
                Step::Ended(ending) => return Err(ending),
            };
            let timeout = self.driver.timeout(self.time_left().max(timeout_min) + transfer_time);
            self.driver.record(self.host.send(parts, timeout).await);
        }
    }
}
