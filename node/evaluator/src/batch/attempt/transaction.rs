//! One run of a batch as a transaction: lock the primary, replace the secondaries' drafts, inspect the keys
//! that it only reads, and commit.
//!
//! Invariant (I-65): the commit is sent only once every key of the last evaluation is locked or has passed
//! its inspections, with the content that this evaluation has seen.

use super::unlocked::Comparison;
use super::{BatchAttempt, CONFIRMATION_TIMEOUT_MIN, FOLLOW_UP_TIMEOUT_MIN, Waiting};
use crate::batch::drafts::Drafts;
use crate::batch::evaluation::BatchEvaluation;
use crate::batch::guesses::LARGE_BYTES;
use crate::batch::host::{BatchHost, CallFailure};
use crate::batch::interruption::Interruption;
use anser_model::Key;
use anser_model::types::operation::{Command, PieceCommand, Reply};
use anser_proto::Capability;
use anser_proto::consensus::limits::{COMMAND_BYTES_MAX, KEYS_MAX, TransactionLimit};
use anser_proto::drivers::transaction::{RunEnding, Step};
use futures_util::future::join;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The further time of a request for each MiB in the batch's keys. However small its commands are, a lock
/// replicates both the value and the draft of its key, and the keys share the network.
const TIME_PER_MIB: Duration = Duration::from_millis(500);
/// Loading pages counts as a transfer of their size divided by this number.
const PAGE_TRANSFER_PARTS: usize = 8;
/// For the length of a lease, this many bytes of values count as one key.
const BYTES_PER_KEY: usize = 2 << 10;
/// A batch is *wide* if it uses more keys than this, and has not declared them all.
const WIDE_KEYS: usize = 512;
/// For the length of a lease, a key of a wide batch counts this often. Under the primary's lock it is found
/// by an evaluation, peeked at, and only then locked.
const WIDE_KEY_WEIGHT: usize = 3;
/// A lock that takes longer than this has waited for its key's transaction, and not just for a release.
const RELEASE_MS_MAX: u64 = 50;

/// The result of replacing the secondaries' drafts.
struct Replaced<E> {
    comparison: Comparison,
    /// The reason why the writes cannot commit. It is final only if all guesses were right, since the real
    /// values may lead to other writes.
    refusal: Option<CallFailure<E>>,
}

impl<H: BatchHost, W: Waiting<H::Ticket>> BatchAttempt<'_, H, W> {
    /// One run of a transaction. `rehearsal` is the last evaluation, if it has the current guesses. Even a
    /// commit returns an [`Interruption`], which holds the outcome.
    pub(super) async fn transact(
        &mut self,
        primary: Key,
        rehearsal: Option<BatchEvaluation>,
    ) -> Result<(), Interruption<H::Error>> {
        // A restart suggests contention. It locks the queue's key first, so that the gateways wait for that
        // key instead of wounding each other.
        self.next_primary = self.waiting.key().or(Some(&primary)).cloned();
        let mut evaluation = self.lock(&primary, rehearsal).await?;
        let mut drafts = Drafts::new(primary.clone());
        let mut is_late = false;
        // A wrong guess or a dropped call invalidates the evaluation. The locks stay, so no guess is wrong
        // more than twice. The loop ends at the deadline, unless a repetition has fewer calls.
        loop {
            match self.confirm(&mut drafts, &evaluation).await? {
                // The evaluation stands until the lock of the contested key shows another content.
                Comparison::Contested if !is_late => {
                    is_late = self.host.now() >= self.deadline();
                    continue;
                }
                // One more repetition may start after the deadline, so that a long wait is not in vain.
                Comparison::Corrected if !is_late => is_late = self.host.now() >= self.deadline(),
                Comparison::Contested | Comparison::Corrected => return Err(CallFailure::Expired.into()),
                // The other calls were ready to commit. Without the dropped ones, they may use further keys.
                Comparison::Confirmed if self.drop_abandoned_calls() => is_late = false,
                Comparison::Confirmed => break,
            }
            if self.members.is_empty() {
                return Err(CallFailure::Expired.into());
            }
            // An evaluation must not predate the writes that it reads, or its TTLs would cut theirs short.
            // The seed stays, so that a script with random choices names the keys that are locked.
            self.environment.now_ms = self.host.environment().now_ms;
            evaluation = self.evaluate().await?;
        }
        // A refused call has not written. Its block must learn that before it commits another transaction.
        let is_held = self.host.holds_commit() && evaluation.has_written;
        // The primary's writes are sent only now, so its draft never needs to be replaced.
        let mut writes = drafts.remaining(evaluation);
        if is_held {
            self.hold(&primary, std::mem::take(&mut writes)).await?;
        }
        self.driver.commit(writes);
        self.drive(CONFIRMATION_TIMEOUT_MIN).await.map(drop).map_err(Interruption::from)
    }

    /// Locks the primary, and closes the batch. Returns its evaluation.
    async fn lock(
        &mut self,
        primary: &Key,
        rehearsal: Option<BatchEvaluation>,
    ) -> Result<BatchEvaluation, Interruption<H::Error>> {
        // The primary's lease must last until all secondaries are locked. It is claimed before their number
        // is known, which is therefore estimated.
        let certain = self.members.iter().filter(|member| member.call.needs_locks());
        let declared = certain.map(|member| member.call.keys.len()).max().unwrap_or(0);
        let weight = if self.is_wide() { WIDE_KEY_WEIGHT } else { 1 };
        self.driver.expect_keys(declared.max(self.precedent.keys.len() * weight));
        if self.host.holds_commit() {
            // Even a small run waits for the large ones of its block, and a short lease is not renewed.
            self.driver.expect_keys(KEYS_MAX);
        }
        let asked_at = self.host.now();
        // The lock returns the primary's content, which thus needs no guess.
        self.driver.stage(vec![(primary.clone(), Command::Piece(PieceCommand::Image))]);
        let Some(Reply::Image(image)) = self.drive(Duration::ZERO).await?.pop() else {
            return Err(Interruption::Restart(CallFailure::Expired));
        };
        if self.protocol.supports(Capability::LargeTransactions) {
            self.guesses.lease.begin(
                primary.clone(),
                self.driver.id(),
                self.driver.lease_ms(),
                self.host.now(),
            );
        }
        // The calls that have arrived during the wait share the lock. They may still join, since it is the
        // commit that confirms them.
        let has_changed = self.fill() || image.digest() != self.guesses.digest(primary);
        // The rehearsal stands if it had the same calls and the right guess. If the batch has waited for the
        // primary, the time that the rehearsal has seen is outdated.
        let is_slow = self.host.now() > asked_at.plus_ms(RELEASE_MS_MAX);
        let has_waited = self.guesses.is_busy(primary) || (is_slow && self.guesses.is_unreleased(primary));
        if let Some(evaluation) = rehearsal
            && !has_changed
            && !has_waited
        {
            self.guesses.hold(primary.clone());
            return Ok(evaluation);
        }
        self.environment = self.host.environment();
        // The primary's last holder has probably changed the other keys too, so they are peeked at again.
        self.guesses.forget();
        self.adopt(primary, &image)?;
        self.guesses.hold(primary.clone());
        self.prefetch().await?;
        let evaluation = self.evaluate().await?;
        // An inspection would probably find these intents too, and cost a further wave.
        self.guesses.contest_busy_keys();
        Ok(evaluation)
    }

    /// Makes the successor of a wide batch find its own keys, as in a new queue. It is usually narrow, and a
    /// long lease would make other gateways time out if this one died.
    pub(super) fn forget_wide_precedent(&mut self) {
        if self.is_wide() {
            self.precedent.keys.clear();
            self.precedent.has_written = false;
        }
    }

    /// Whether the last evaluation in the queue was wide.
    fn is_wide(&self) -> bool {
        self.precedent.has_undeclared && self.precedent.keys.len() > WIDE_KEYS
    }

    /// Compares all keys besides the primary with an evaluation, and stages its writes.
    async fn confirm(
        &mut self,
        drafts: &mut Drafts,
        evaluation: &BatchEvaluation,
    ) -> Result<Comparison, Interruption<H::Error>> {
        let mut unlocked = self.unlocked_keys(evaluation);
        unlocked.retain(|key| !drafts.holds(key));
        let due = self.first_pass(&unlocked);
        // A single read under all locks is itself the moment at which the batch takes effect.
        let is_single = due.len() == 1 && unlocked.len() == 1;
        let first_pass = self.inspection(due, false);
        let replacing = self.replace(drafts, evaluation, &unlocked);
        let (replaced, inspected) = match is_single {
            true => (replacing.await?, first_pass.await?),
            false => {
                // Neither is dropped midway, since the driver must learn the results of its requests.
                let (replaced, inspected) = join(replacing, first_pass).await;
                (replaced?, inspected?)
            }
        };
        let comparison = replaced.comparison.max(self.record_first_pass(inspected)?);
        if comparison != Comparison::Confirmed {
            return Ok(comparison);
        }
        let changed = if is_single { None } else { self.second_pass(&unlocked, false).await? };
        let Some(changed) = changed else {
            return replaced.refusal.map_or(Ok(Comparison::Confirmed), |failure| Err(failure.into()));
        };
        changed.into_iter().for_each(|key| self.guesses.contest(key));
        Ok(Comparison::Contested)
    }

    /// Locks the secondaries, and sends them their writes.
    async fn replace(
        &mut self,
        drafts: &mut Drafts,
        evaluation: &BatchEvaluation,
        unlocked: &BTreeSet<Key>,
    ) -> Result<Replaced<H::Error>, Interruption<H::Error>> {
        let bytes = evaluation.written_bytes();
        let mut refusal =
            (bytes > COMMAND_BYTES_MAX).then_some(CallFailure::TooLarge(TransactionLimit::CommandBytes));
        let mut due = drafts.due(evaluation, unlocked, &self.guesses, &self.driver);
        if refusal.is_some() {
            // The size may follow from a wrong guess, so the keys are locked before it is reported.
            due.iter_mut().for_each(|replacement| replacement.writes.clear());
        }
        self.driver.expect_keys(bytes / BYTES_PER_KEY);
        // A key's first request locks it, checks its guess and stages its writes, all in one round.
        self.driver.replace(due.clone());
        let mut comparison = Comparison::Confirmed;
        for (mut replacement, verdict) in due.into_iter().zip(self.drive(FOLLOW_UP_TIMEOUT_MIN).await?) {
            // After a wrong guess or a rejection, the key is locked without a draft. Its writes remain due.
            if verdict != Reply::Done {
                replacement.writes.clear();
            }
            match verdict {
                // The guess was wrong, and this is the content under the lock.
                Reply::Image(image) => {
                    self.adopt(&replacement.key, &image)?;
                    comparison = Comparison::Corrected;
                }
                Reply::Rejected(why) => refusal = Some(CallFailure::Rejected(why)),
                _ => {}
            }
            self.guesses.hold(replacement.key.clone());
            drafts.record(replacement.key, replacement.writes);
        }
        Ok(Replaced { comparison, refusal })
    }

    /// The size of the values that the requests of the batch replicate.
    fn value_bytes(&self) -> usize {
        self.guesses.image_bytes().max(self.precedent.image_bytes)
    }

    /// The further time of each request. Without it, a run on large values would always fail.
    pub(super) fn transfer_time(&self) -> Duration {
        // Even a small request, such as the commit, replicates its key's whole draft.
        let bytes = self.value_bytes() + self.written_bytes + self.guesses.page_bytes() / PAGE_TRANSFER_PARTS;
        TIME_PER_MIB * (bytes >> 20) as u32
    }

    /// Sends requests until the driver has replies, or the run ends.
    pub(super) async fn drive(&mut self, timeout_min: Duration) -> Result<Vec<Reply>, RunEnding<H::Error>> {
        // Without a longer lease, a waiting request would abort a run on large values.
        self.driver.expect_keys((self.value_bytes() / BYTES_PER_KEY).max(self.precedent.keys.len()));
        let lease = Rc::clone(&self.guesses.lease);
        lease.lengthen(self.driver.lease_ms());
        loop {
            if lease.is_lost() || self.is_in_vain() {
                self.driver.cancel();
            }
            let parts = match self.driver.step() {
                Step::Send(parts) => parts,
                Step::Staged(replies) => return Ok(replies),
                Step::Ended(ending) => return Err(ending),
            };
            let timeout = self.driver.timeout(self.time_left().max(timeout_min) + self.transfer_time());
            // One round on a large draft can outlast the lease. The primary's own draft extends it (I-431).
            let may_outlast_lease = self.written_bytes > LARGE_BYTES
                && parts.iter().all(|part| Some(&part.key) != self.driver.primary());
            let sending = lease.send(self.host, parts, timeout);
            let results = if may_outlast_lease {
                Box::pin(lease.keep_during(self.host, sending)).await
            } else {
                sending.await
            };
            if results.iter().any(Result::is_err) {
                self.failed_timeout_max = self.failed_timeout_max.max(Some(timeout));
            } else {
                self.prolong();
            }
            self.driver.record(results);
        }
    }
}
