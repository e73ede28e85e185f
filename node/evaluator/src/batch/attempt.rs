//! One batch, from its first evaluation to its confirmation.
//!
//! A batch is first *rehearsed*: it is evaluated on guesses, without a lock. The rehearsal shows whether
//! reads or one write can confirm it. Otherwise the batch becomes a [`transaction`], and each conflict starts
//! another *run* of that. A batch that expects to need locks skips the rehearsal.
//!
//! Invariant (I-66): calls join only before a confirming request is sent. A batch continues after such a
//! request only if that has definitely had no effect.
//!
//! Invariant (I-316): a request that a wait has left little time does not blame the replicas for its timeout,
//! unless a request has also failed the previous batch of its queue.

mod held;
mod large;
mod transaction;
mod unlocked;

use super::evaluation::{BatchEvaluation, BatchMember, Evaluator};
use super::guesses::{Guesses, LoadError, part};
use super::host::{BatchCall, BatchHost, CallFailure, CallOutcome, ErrorScope};
use super::interruption::Interruption;
use anser_model::Key;
use anser_model::types::operation::{Environment, Image, PieceCommand, Reply, TransactionCommand};
use anser_proto::consensus::limits::KeyLimits;
use anser_proto::drivers::transaction::{Part, PartError, TransactionDriver};
use anser_proto::{Capability, Tick, Version};
use large::BatchSize;
use std::collections::BTreeSet;
use std::time::Duration;
use unlocked::ReadEnding;

/// Most calls of a batch.
const CALLS_MAX: usize = 64;
/// Most keys that are peeked at before an evaluation has used them.
const PREFETCHED_MAX: usize = 128;
/// Most keys that are peeked at to explain a timeout.
const SUSPECTS_MAX: usize = 16;
/// A request that follows the primary's lock gets at least this time, even after the deadline. A large
/// transaction has many waves of them.
const FOLLOW_UP_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The request that confirms a batch gets at least this time, since its timeout leaves all calls unknown.
const CONFIRMATION_TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// Busy replicas may miss a shorter timeout than this without any fault.
const CONCLUSIVE_TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// A batch that has lacked memory waits for this multiple of its copies, since it may have further keys.
const RESERVATION_GROWTH: usize = 2;

/// The last evaluation in a queue, which predicts the next one.
#[derive(Default)]
pub(super) struct Precedent {
    /// The used keys.
    keys: BTreeSet<Key>,
    /// Whether no call has declared one of them.
    has_undeclared: bool,
    has_written: bool,
    /// The size of the copies. A primary is locked before its own size is known.
    image_bytes: usize,
    /// Whether the last batch has ended with the error of a request.
    has_failed: bool,
}

/// The calls that may still join a batch.
pub(super) trait Waiting<T> {
    /// The key of their queue; `None` for a call that runs alone.
    fn key(&self) -> Option<&Key>;
    /// Removes the oldest call.
    fn take(&mut self) -> Option<BatchCall<T>>;
}

/// The end of a batch.
pub(super) struct BatchEnd<H: BatchHost> {
    pub members: Vec<BatchMember<H::Ticket>>,
    /// The outcome of the members that are not postponed.
    pub outcome: CallOutcome<H::Error>,
    /// The size of its last copies of the keys.
    pub copied_bytes: usize,
}

pub(super) struct BatchAttempt<'a, H: BatchHost, W> {
    host: &'a H,
    waiting: &'a mut W,
    precedent: &'a mut Precedent,
    members: Vec<BatchMember<H::Ticket>>,
    guesses: Guesses,
    environment: Environment,
    driver: TransactionDriver<H::Error>,
    /// The primary after a restart; `None` before the first run, and after a wait for memory.
    next_primary: Option<Key>,
    /// Whether a run or an `Apply` has lost a key to another writer. A timeout is then blamed on locks.
    has_lost_key: bool,
    /// The number of second passes that have failed.
    failed_passes: u32,
    size: BatchSize,
    /// The data in the writes of the last evaluation.
    written_bytes: usize,
    started: Tick,
    protocol: Version,
    /// The longest timeout with which a request of a run has failed.
    failed_timeout_max: Option<Duration>,
}

impl<'a, H: BatchHost, W: Waiting<H::Ticket>> BatchAttempt<'a, H, W> {
    /// Begins a batch, which has the priority of its oldest call.
    pub fn new(
        host: &'a H,
        first: BatchCall<H::Ticket>,
        waiting: &'a mut W,
        precedent: &'a mut Precedent,
    ) -> Self {
        BatchAttempt {
            host,
            waiting,
            precedent,
            driver: host.begin(first.began),
            members: vec![BatchMember { call: first, is_postponed: false }],
            guesses: Guesses::new(),
            environment: host.environment(),
            next_primary: None,
            has_lost_key: false,
            failed_passes: 0,
            size: BatchSize::Small,
            written_bytes: 0,
            started: host.now(),
            protocol: host.protocol(),
            failed_timeout_max: None,
        }
    }

    pub async fn run(mut self) -> BatchEnd<H> {
        self.forget_wide_precedent();
        self.driver.set_key_limits(self.lock_limits());
        if self.protocol.supports(Capability::LargeTransactions) {
            self.driver.allow_long_steps();
        }
        let mut outcome = self.run_with_restarts().await;
        // A batch never waits for memory within a run. The run fails, and the batch starts again.
        while matches!(outcome, CallOutcome::Failed(CallFailure::NoMemory)) && self.await_memory().await {
            outcome = self.run_with_restarts().await;
        }
        // A wait for a lock and a silent replica both end in a timeout. The caller must tell them apart,
        // since a block tries again after contention, but not after a fault.
        if let CallOutcome::Failed(failure) = outcome {
            self.look_for_locks(&failure).await;
            outcome = CallOutcome::Failed(self.explain(failure));
        }
        self.precedent.has_failed =
            matches!(outcome, CallOutcome::Failed(CallFailure::Request(_)) | CallOutcome::Unknown(_));
        // The host also serves the queue's next batches, which may need far less.
        self.host.release_memory();
        BatchEnd { members: self.members, outcome, copied_bytes: self.guesses.bytes() }
    }

    /// Drops the copies, and waits for room to make them again. Returns whether the batch may start again.
    /// It holds no lock meanwhile, since the batches that have the memory may need its keys.
    async fn await_memory(&mut self) -> bool {
        let bytes = self.guesses.bytes() * RESERVATION_GROWTH;
        self.guesses.forget();
        // The wait for memory takes the place of the restart's pause.
        if self.driver.restart(1.0).is_none() || !self.await_turn().await {
            return false;
        }
        if !self.host.await_memory(bytes, self.time_left()).await {
            return false;
        }
        // A TTL must not count from before the wait.
        self.environment = self.host.environment();
        self.next_primary = None;
        true
    }

    /// Runs the batch until it has an outcome, and has released its locks.
    async fn run_with_restarts(&mut self) -> CallOutcome<H::Error> {
        self.fill();
        let mut result = self.first_run().await;
        loop {
            // A run that has stopped midway still holds its keys, which others would get only after their
            // lease. This sends nothing if the run has sent its commit, has ended or has locked no key.
            self.driver.cancel();
            let _ended = self.drive(FOLLOW_UP_TIMEOUT_MIN).await;
            let failure = match result {
                Ok(()) => break CallOutcome::Confirmed,
                Err(Interruption::Ended(outcome)) => break outcome,
                Err(Interruption::Restart(failure)) => failure,
            };
            self.has_lost_key |= matches!(failure, CallFailure::Locked);
            if self.host.now() >= self.deadline() || self.is_in_vain() {
                break CallOutcome::Failed(failure);
            }
            // The driver decides whether the run may be repeated. It keeps the age of the batch, which
            // therefore gains priority over newer ones. The host adds the jitter to the longest pause.
            let pause = self.driver.restart(1.0);
            let Some((longest, primary)) = pause.zip(self.next_primary.take()) else {
                break CallOutcome::Failed(failure);
            };
            self.host.pause(longest).await;
            // The locks are gone, so other writers may have changed every key.
            self.guesses.forget();
            result = self.transact(primary, None).await;
        }
    }

    /// Tries the confirmations from the cheapest on. `Ok` means that the batch has needed no transaction.
    async fn first_run(&mut self) -> Result<(), Interruption<H::Error>> {
        // All calls may have expired in the queue.
        if self.members.is_empty() {
            return Ok(());
        }
        if let Some(primary) = self.certain_primary().cloned() {
            return self.transact(primary, None).await;
        }
        if let Some(key) = self.waiting.key().cloned()
            && self.expects_locks(&key).await?
        {
            return self.transact(key, None).await;
        }
        self.prefetch().await?;
        let mut evaluation = self.evaluate().await?;
        // A read would wait for a lock without wounding its holder, which may be waiting for this block.
        if self.host.holds_commit()
            && let Some(primary) = self.primary(&evaluation).cloned()
        {
            return self.transact(primary, Some(evaluation)).await;
        }
        if evaluation.writes.is_empty()
            && let Some(key) = evaluation.only_key().cloned()
        {
            // A peek asks one replica, and may see an old value or an uncommitted draft. Only a quorum read
            // confirms the replies. No call joins now, since the read could predate its arrival.
            let image = self.read(&key).await?;
            let digest = image.digest();
            if digest != self.guesses.digest(&key) {
                self.adopt(&key, &image)?;
                evaluation = self.evaluate().await?;
            }
            // On the real value, a script may write or use other keys. The guess may also have been dropped
            // for a missing page. The read confirms none of these evaluations.
            let is_same_read = evaluation.only_key() == Some(&key) && self.guesses.digest(&key) == digest;
            if is_same_read && evaluation.writes.is_empty() {
                return Ok(());
            }
        }
        if self.protocol.supports(Capability::UnlockedReads) {
            evaluation = match self.confirm_reads(evaluation).await? {
                ReadEnding::Confirmed => return Ok(()),
                ReadEnding::Unconfirmed(evaluation) => evaluation,
            };
        }
        // The next request may write. The evaluation still has the writes of a dropped call, and later calls
        // have read them, so it must be repeated.
        while self.drop_abandoned_calls() {
            evaluation = self.evaluate().await?;
        }
        if evaluation.keys.is_empty() || self.apply(&evaluation).await? {
            return Ok(());
        }
        if self.time_left().is_zero() {
            // The request for a lock would fail at once, and blame the replicas for the slow evaluation.
            return Err(CallFailure::Expired.into());
        }
        let Some(primary) = self.primary(&evaluation).cloned() else { unreachable!("a key is used") };
        self.transact(primary, Some(evaluation)).await
    }

    /// The primary of a queue's batch that is certain to be a transaction. A rehearsal would only add peeks.
    fn certain_primary(&self) -> Option<&Key> {
        let queued = self.waiting.key()?;
        let BatchMember { call, .. } = self.members.iter().find(|member| member.call.needs_locks())?;
        // A single call does not lock the key of its queue for nothing. It does after a wait in that queue,
        // since its age would let it wound the batch of another gateway.
        let has_waited = !self.precedent.keys.is_empty();
        let is_worthwhile = has_waited || self.members.len() > 1 || call.written_keys.contains(queued);
        if is_worthwhile { Some(queued) } else { call.written_keys.first() }
    }

    /// Whether the batch will need locks like the previous one, so that evaluating it first would be in vain.
    async fn expects_locks(&mut self, key: &Key) -> Result<bool, CallFailure<H::Error>> {
        // A read must not fail with the writes before it, as on a full disk.
        if self.precedent.has_failed || self.members.iter().all(|member| member.call.only_reads) {
            return Ok(false);
        }
        // After writes to several keys, the answer is yes. After reads, or in a new queue, it is no.
        if !self.precedent.has_written || self.precedent.keys.len() > 1 {
            return Ok(self.precedent.has_written);
        }
        // Writes to one key need a lock only while another transaction uses that key.
        self.guesses.peek(self.host, [key]).await?;
        Ok(self.guesses.is_busy(key))
    }

    async fn read(&self, key: &Key) -> Result<Box<Image>, CallFailure<H::Error>> {
        let result = self.send(part(key, PieceCommand::Image)).await;
        match result.map_err(|error| CallFailure::Request(error.error))?.pop() {
            Some(Reply::Image(image)) => Ok(image),
            _ => Err(CallFailure::Expired),
        }
    }

    /// Tries to write the only key without a lock. Returns false if that has had no effect.
    async fn apply(&mut self, evaluation: &BatchEvaluation) -> Result<bool, Interruption<H::Error>> {
        // On a busy key, the write would wait for the holder, and probably find another value afterwards.
        let Some(key) = evaluation.only_key().filter(|key| !self.guesses.is_busy(key)) else {
            return Ok(false);
        };
        let writes = evaluation.writes_of(key);
        // Without a lock, only a single request is atomic.
        if writes.is_empty() || self.driver.fitting(writes) < writes.len() {
            return Ok(false);
        }
        let step = TransactionCommand::Apply { guess: self.guesses.digest(key) };
        match self.send(Part::of_step(key.clone(), step, writes.to_vec())).await.as_deref() {
            Ok([Reply::Done, ..]) => Ok(true),
            Ok([Reply::Rejected(why), ..]) => Err(CallFailure::Rejected(*why).into()),
            Ok(_) => {
                // The guess was wrong. Guessing again could lose to other writers forever, unlike a lock.
                self.has_lost_key = true;
                Ok(false)
            }
            // A transaction after this write could apply every call twice.
            Err(PartError { error, maybe_applied: true }) => {
                Err(Interruption::Ended(CallOutcome::Unknown(error.clone())))
            }
            Err(PartError { error, .. }) => Err(CallFailure::Request(error.clone()).into()),
        }
    }

    /// The key of the queue, if the rehearsal has written it. Under contention even an unused one, so that
    /// all gateways wait for the same key instead of wounding each other. For the same reason a declared key
    /// comes next, since the undeclared ones, such as that of a new job, differ between equal calls.
    fn primary<'key>(&'key self, rehearsal: &'key BatchEvaluation) -> Option<&'key Key> {
        let is_written = |key: &&Key| rehearsal.writes.contains_key(*key);
        let is_contended = self.members.len() > 1 || self.has_lost_key || self.failed_passes > 0;
        let queued =
            self.waiting.key().filter(|key| is_contended || is_written(key) || self.guesses.is_busy(key));
        let declared = || self.members.iter().flat_map(|member| &member.call.keys).filter(is_written).min();
        queued.or_else(declared).or(rehearsal.writes.keys().next()).or(rehearsal.keys.first())
    }

    /// The limits on the locked keys. The host has refused the calls without scripts that exceed the plain
    /// ones.
    fn lock_limits(&self) -> KeyLimits {
        if self.protocol.supports(Capability::LargeTransactions) {
            KeyLimits::SCRIPT
        } else {
            KeyLimits::PLAIN
        }
    }

    /// Adds waiting calls, and fails those whose time has ended. Returns whether the calls have changed.
    fn fill(&mut self) -> bool {
        let now = self.host.now();
        let mut has_changed = false;
        loop {
            // This is inside the loop, since the call that has just joined may have expired in the queue.
            let failure = self.explain(CallFailure::Expired);
            for expired in self.members.extract_if(.., |member| member.call.deadline <= now) {
                self.host.finish(expired.call.ticket, CallOutcome::Failed(failure.clone()));
                has_changed = true;
            }
            if self.members.len() >= CALLS_MAX {
                return has_changed;
            }
            let Some(call) = self.waiting.take() else { return has_changed };
            self.members.push(BatchMember { call, is_postponed: false });
            has_changed = true;
        }
    }

    /// Peeks at the keys that the calls are likely to use, which saves an evaluation.
    async fn prefetch(&mut self) -> Result<(), CallFailure<H::Error>> {
        let mut keys: BTreeSet<&Key> = self.members.iter().flat_map(|member| &member.call.keys).collect();
        // The declared keys of earlier calls say nothing about these calls.
        if self.precedent.has_undeclared {
            keys.extend(&self.precedent.keys);
        }
        self.guesses.peek(self.host, keys.into_iter().take(PREFETCHED_MAX)).await.map(drop)
    }

    async fn evaluate(&mut self) -> Result<BatchEvaluation, LoadError<H::Error>> {
        let evaluator = Evaluator {
            host: self.host,
            members: &mut self.members,
            guesses: &mut self.guesses,
            environment: self.environment,
            is_alone: self.waiting.key().is_none(),
        };
        let evaluation = evaluator.evaluate().await?;
        let declared: BTreeSet<&Key> = self.members.iter().flat_map(|member| &member.call.keys).collect();
        // The calls of a queue are mostly alike, so this predicts both a restart and the next batch.
        *self.precedent = Precedent {
            keys: evaluation.keys.clone(),
            has_undeclared: evaluation.keys.iter().any(|key| !declared.contains(key)),
            has_written: !evaluation.writes.is_empty(),
            image_bytes: self.guesses.image_bytes(),
            has_failed: self.precedent.has_failed,
        };
        self.written_bytes = evaluation.written_bytes();
        self.size = self.size_of(&evaluation);
        self.prolong();
        if self.needs_turn() && !self.host.try_take_turn() {
            return Err(LoadError::Failed(CallFailure::NoMemory));
        }
        Ok(evaluation)
    }

    /// Replaces a guess with an image that a quorum has decided.
    fn adopt(&mut self, key: &Key, image: &Image) -> Result<(), CallFailure<H::Error>> {
        if !self.guesses.adopt(key, image) {
            return Err(CallFailure::Expired);
        }
        self.guesses.reserve(self.host)
    }

    /// Sends a request that confirms the batch without a transaction.
    async fn send(&self, part: Part) -> Result<Vec<Reply>, PartError<H::Error>> {
        let timeout = self.time_left().max(CONFIRMATION_TIMEOUT_MIN);
        let result = self.host.send(vec![part], timeout).await.pop();
        result.unwrap_or_else(|| unreachable!("every request has a result"))
    }

    /// The last deadline. Not the first, or a batch would fail with its oldest call, and so would the next.
    fn deadline(&self) -> Tick {
        self.members.iter().map(|member| member.call.deadline).max().unwrap_or_default()
    }

    fn time_left(&self) -> Duration {
        Duration::from_micros(self.deadline().since_us(self.host.now()))
    }

    /// Peeks again after a timeout, since a batch without a rehearsal waits for a lock that it has not seen.
    async fn look_for_locks(&mut self, failure: &CallFailure<H::Error>) {
        if !self.is_timeout(failure) || self.has_met_lock() {
            return;
        }
        let Some(member) = self.members.iter().find(|member| member.call.needs_locks()) else { return };
        let keys = self.waiting.key().into_iter().chain(&member.call.keys).take(SUSPECTS_MAX);
        // Only keys without a copy are peeked at. The peeks record the locks that they see.
        self.guesses.forget();
        let _too_large = self.guesses.peek(self.host, keys).await;
    }

    /// Attributes a lack of time to locks, if the batch has met one, or else to the wait before a request.
    fn explain(&self, failure: CallFailure<H::Error>) -> CallFailure<H::Error> {
        if !self.is_timeout(&failure) {
            return failure;
        }
        if self.has_met_lock() {
            return CallFailure::Locked;
        }
        let was_hurried = self.failed_timeout_max.is_some_and(|timeout| timeout < CONCLUSIVE_TIMEOUT_MIN);
        if was_hurried && !self.precedent.has_failed { CallFailure::Expired } else { failure }
    }

    fn is_timeout(&self, failure: &CallFailure<H::Error>) -> bool {
        match failure {
            CallFailure::Request(error) => self.host.classify(error) == ErrorScope::Timeout,
            failure => matches!(failure, CallFailure::Expired),
        }
    }

    fn has_met_lock(&self) -> bool {
        self.has_lost_key || self.guesses.has_met_lock()
    }
}
