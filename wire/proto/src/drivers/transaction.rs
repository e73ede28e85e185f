//! The transaction driver: every decision between a transaction's first command and its outcome, without I/O
//! or clocks. The SDK, the Redis gateway and the simulator run it.
//!
//! The caller [stages](TransactionDriver::stage) commands or [replaces](TransactionDriver::replace) drafts
//! any number of times, and then [commits](TransactionDriver::commit) or
//! [cancels](TransactionDriver::cancel). After each of these it performs [`Step`]s until one is not a `Send`.
//!
//! Invariants (I-60, I-61):
//!
//! - No secondary is staged before the primary has answered, and `Commit` follows the answers of all keys.
//!   Not all keys together, since a late primary could commit after a secondary was discarded.
//! - Replies are provisional until the commit, even without writes: an intent may have been resolved.
//! - After a `Commit` that may have been applied, nothing is released and the transaction never restarts.

mod batch;
mod lease;
mod run;
mod step;
#[cfg(test)]
mod tests;

pub use batch::fitting;
pub use lease::RunLease;
pub use step::{DraftReplacement, Part, PartError, RunEnding, Step};

use crate::consensus::limits::{KeyLimits, REPLY_BYTES_MAX, TransactionLimit};
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use anser_model::types::operation::{
    Age, COMMANDS_MAX, Claim, Command, LEASE_MS_FIRST, LEASE_MS_MAX, Reply, STEP_COMMANDS_MAX,
    TransactionCommand, TransactionId,
};
use anser_model::{Hlc, Key, RequestId, backoff};
use batch::StagingBatch;
use core::time::Duration;
use core::{iter, mem};
use run::TransactionRun;

/// Most requests of one step.
const PARTS_MAX: usize = 128;
/// A step takes no further request once it has this much data, so that its timeout covers its transfer.
const WAVE_BYTES_MAX: usize = 8 << 20;
/// A run claims the first lease once for each so many keys.
const KEYS_PER_LEASE: usize = 256;
/// Most restarts. Usually the caller's timeout ends a transaction sooner.
const RESTARTS_MAX: u32 = 100;
/// The range of the longest random pause before a restart.
const PAUSE_MS_FIRST: u64 = 1;
const PAUSE_MS_MAX: u64 = 100;

/// The state of one transaction, over all its runs. `E` is the caller's error of a request.
#[derive(Debug)]
pub struct TransactionDriver<E> {
    origin: RequestId,
    age: Age,
    request_bytes_max: usize,
    key_limits: KeyLimits,
    /// Most commands of a request whose writes the caller has evaluated.
    step_commands_max: usize,
    restarts: u32,
    /// The greatest number of keys that a run has had, or is expected to have.
    keys: usize,
    run: TransactionRun,
    phase: Phase<E>,
}

#[derive(Debug)]
enum Phase<E> {
    /// Every request so far has succeeded.
    Open,
    /// If the primary's last writes are set, the commit follows.
    Staging(StagingBatch, Option<Vec<Command>>),
    /// The unsent replacements, and the verdicts so far.
    Replacing(VecDeque<DraftReplacement>, Vec<Reply>),
    /// With the primary's last writes.
    Committing(Vec<Command>),
    /// The run can no longer commit, and releases its keys.
    Discarding(RunEnding<E>),
    Ended(RunEnding<E>),
}

type Results<E> = Vec<Result<Vec<Reply>, PartError<E>>>;

impl<E: Clone> TransactionDriver<E> {
    /// Begins a transaction. No other one may have the same `origin`. The commands of a key are split into
    /// requests of at most `request_bytes_max`.
    pub fn new(origin: RequestId, began: Hlc, request_bytes_max: usize) -> TransactionDriver<E> {
        TransactionDriver {
            origin,
            // All runs share this age, so a transaction keeps its priority in conflicts when it restarts.
            age: Age { began, tiebreak: origin.hash64() },
            request_bytes_max,
            key_limits: KeyLimits::PLAIN,
            step_commands_max: COMMANDS_MAX,
            restarts: 0,
            keys: 1,
            run: TransactionRun::default(),
            phase: Phase::Open,
        }
    }

    /// Replaces the limits of a transaction without scripts.
    pub fn set_key_limits(&mut self, limits: KeyLimits) {
        self.key_limits = limits;
    }

    /// Lets a request carry more of the writes that the caller has evaluated. That needs protocol 7.
    pub fn allow_long_steps(&mut self) {
        self.step_commands_max = STEP_COMMANDS_MAX;
    }

    /// The ID of the current run.
    pub fn id(&self) -> TransactionId {
        TransactionId::new(self.origin, self.restarts)
    }

    /// The primary of the current run, once it has been asked for its lock.
    pub fn primary(&self) -> Option<&Key> {
        self.run.primary.as_ref()
    }

    /// Makes the next leases long enough for this many keys.
    pub fn expect_keys(&mut self, keys: usize) {
        self.keys = self.keys.max(keys);
    }

    /// The number of leading commands that fit one request.
    pub fn fitting(&self, commands: &[Command]) -> usize {
        batch::fitting_within(commands.iter(), self.request_bytes_max, self.step_commands_max)
    }

    /// Locks the commands' keys, and runs the commands of each key in order. Leads to [`Step::Staged`],
    /// unless the run ends. The least key of a run's first call becomes its primary.
    pub fn stage(&mut self, commands: Vec<(Key, Command)>) {
        self.begin_staging(commands, None);
    }

    /// Locks distinct secondaries, and replaces their drafts. The run must have its primary. Leads to
    /// [`Step::Staged`] with the reply of each [`Replace`](TransactionCommand::Replace), unless the run ends.
    pub fn replace(&mut self, replacements: Vec<DraftReplacement>) {
        self.run.has_writes |= replacements.iter().any(|replacement| !replacement.writes.is_empty());
        let phase = match self.admit(replacements.iter().map(|replacement| &replacement.key)) {
            Ok(()) => Phase::Replacing(replacements.into(), Vec::new()),
            Err(limit) => Phase::Discarding(RunEnding::TooLarge(limit)),
        };
        self.enter(phase);
    }

    /// Stages the last writes, and ends the run with all its changes, if it still holds all its keys. The
    /// primary's writes need no request of their own. A rejected write aborts the run.
    pub fn commit(&mut self, mut writes: Vec<(Key, Command)>) {
        let is_primary = |key: &Key| self.run.primary.as_ref() == Some(key);
        let of_primary = || writes.iter().filter(|(key, _)| is_primary(key)).map(|(_, write)| write);
        // The commit carries all of the primary's writes, or none. Writes that exceed one request are staged
        // like those of the other keys.
        let fitting = batch::fitting_within(of_primary(), self.request_bytes_max, self.step_commands_max);
        let can_carry = fitting == of_primary().count();
        let carried: Vec<Command> =
            writes.extract_if(.., |(key, _)| can_carry && is_primary(key)).map(|(_, write)| write).collect();
        carried.iter().for_each(|write| self.run.count(write));
        self.begin_staging(writes, Some(carried));
    }

    /// Ends the run without effect. Its replies remain unconfirmed.
    pub fn cancel(&mut self) {
        self.enter(Phase::Discarding(RunEnding::Cancelled));
    }

    /// Begins another run if the last one ended in a conflict or an unconfirmed request, or was cancelled.
    /// Returns the pause before it. `jitter` is a random number from 0 to 1.
    pub fn restart(&mut self, jitter: f64) -> Option<Duration> {
        let Phase::Ended(ending) = &self.phase else { return None };
        // A run with an unconfirmed stage has sent no commit, so it has no effect even if that request
        // arrives later.
        let is_repeatable =
            matches!(ending, RunEnding::Conflict | RunEnding::Cancelled) || self.run.has_unconfirmed_stage;
        if !is_repeatable || self.restarts >= RESTARTS_MAX {
            return None;
        }
        let pause = Duration::from_millis(backoff(PAUSE_MS_FIRST, PAUSE_MS_MAX, self.restarts));
        // This changes the ID, so that a late request of the old run cannot use or release the intents of the
        // new one.
        self.restarts += 1;
        self.run = TransactionRun::default();
        self.phase = Phase::Open;
        Some(pause.mul_f64(jitter.clamp(0.0, 1.0)))
    }

    /// Decides the next step. After a `Send`, [`TransactionDriver::record`] must be called first.
    pub fn step(&mut self) -> Step<E> {
        let id = self.id();
        match &mut self.phase {
            Phase::Open => Step::Staged(Vec::new()),
            Phase::Staging(batch, last_writes) if batch.is_complete() => {
                let replies = batch.take_replies();
                let Some(last_writes) = last_writes.take() else { return self.open(replies) };
                // The caller never sees the replies of its last writes. The driver must therefore abort after
                // a rejection, or the transaction would commit without that write.
                self.phase = rejection(&replies).map_or(Phase::Committing(last_writes), Phase::Discarding);
                self.step()
            }
            Phase::Staging(batch, _) => {
                // The primary is locked first and alone. A secondary whose primary has neither an intent nor
                // a commit record is taken for aborted.
                let width = if self.run.primary.is_none() { 1 } else { PARTS_MAX };
                let parts = batch.next_parts(width, self.request_bytes_max);
                Step::Send(parts.into_iter().map(|part| self.staging(part)).collect())
            }
            Phase::Replacing(unsent, verdicts) if unsent.is_empty() => {
                let verdicts = mem::take(verdicts);
                self.open(verdicts)
            }
            Phase::Replacing(unsent, _) => {
                let wave: Vec<DraftReplacement> = unsent.drain(..wave_length(unsent)).collect();
                Step::Send(wave.into_iter().map(|replacement| self.replacing(replacement)).collect())
            }
            Phase::Committing(last_writes) => match &self.run.primary {
                Some(primary) => {
                    // This one request decides the transaction. The primary records the secondaries, so that
                    // the nodes can install their drafts without the caller.
                    let secondaries = self.run.secondaries.iter().cloned().collect();
                    let commit = TransactionCommand::Commit { id, secondaries };
                    Step::Send(vec![Part::of_step(primary.clone(), commit, last_writes.clone())])
                }
                // The run has used no key, so there is nothing to decide.
                None => self.end(RunEnding::Committed),
            },
            Phase::Discarding(_) if self.run.primary.is_some() || !self.run.secondaries.is_empty() => {
                // Releasing only saves other requests the wait for the lease. The run cannot commit either
                // way, so each key is released at most once.
                let release =
                    |key| Part::of_step(key, TransactionCommand::Release { id, commits: false }, []);
                Step::Send(iter::from_fn(|| self.run.take_key()).take(PARTS_MAX).map(release).collect())
            }
            Phase::Discarding(ending) | Phase::Ended(ending) => {
                let ending = ending.clone();
                self.end(ending)
            }
        }
    }

    /// Records the result of each part of the last [`Step::Send`], in the same order. A success must have one
    /// reply per command.
    pub fn record(&mut self, mut results: Results<E>) {
        self.phase = match mem::replace(&mut self.phase, Phase::Open) {
            Phase::Staging(mut batch, last_writes) => match self.replies_of(results) {
                Ok(all) => {
                    // The first reply of each part belongs to `Stage`, not to a command of the caller.
                    all.into_iter().for_each(|replies| batch.add_replies(replies.into_iter().skip(1)));
                    Phase::Staging(batch, last_writes)
                }
                Err(ending) => Phase::Discarding(ending),
            },
            Phase::Replacing(unsent, mut verdicts) => match self.replies_of(results) {
                Ok(all) => {
                    // The caller has evaluated the writes itself, and needs only the reply of `Replace`.
                    verdicts.extend(all.into_iter().filter_map(|replies| replies.into_iter().next()));
                    Phase::Replacing(unsent, verdicts)
                }
                Err(ending) => Phase::Discarding(ending),
            },
            phase @ Phase::Committing(_) => results.pop().map_or(phase, |result| self.after_commit(result)),
            // Each further step could take another timeout. The next request for a key resolves its intent.
            Phase::Discarding(ending) if results.iter().any(Result::is_err) => Phase::Ended(ending),
            phase => phase,
        };
    }

    /// The timeout of the current step's requests, given the usual one. Releasing a key is not worth more
    /// time than its lease.
    pub fn timeout(&self, usual: Duration) -> Duration {
        match self.phase {
            Phase::Discarding(_) => usual.min(Duration::from_millis(self.lease_ms())),
            _ => usual,
        }
    }

    /// The lease of the next locks.
    pub fn lease_ms(&self) -> u64 {
        // The lease grows with each restart, or other requests could abort a slow transaction every time.
        backoff(first_lease_ms(self.keys), LEASE_MS_MAX, self.restarts)
    }

    fn begin_staging(&mut self, commands: Vec<(Key, Command)>, last_writes: Option<Vec<Command>>) {
        commands.iter().for_each(|(_, command)| self.run.count(command));
        // The retry of a long step does not get the replies of its commands, and only a commit needs none.
        let commands_max = if last_writes.is_some() { self.step_commands_max } else { COMMANDS_MAX };
        let batch = StagingBatch::new(commands, commands_max);
        let phase = match self.admit(batch.keys()) {
            Ok(()) => Phase::Staging(batch, last_writes),
            Err(limit) => Phase::Discarding(RunEnding::TooLarge(limit)),
        };
        self.enter(phase);
    }

    /// Checks the limits of the run with some distinct keys.
    fn admit<'a>(&mut self, keys: impl Iterator<Item = &'a Key>) -> Result<(), TransactionLimit> {
        let count = self.run.check(keys, self.key_limits)?;
        self.expect_keys(count);
        Ok(())
    }

    fn enter(&mut self, phase: Phase<E>) {
        match self.phase {
            Phase::Open => self.phase = phase,
            // The caller has abandoned requests, which may or may not take effect.
            Phase::Staging(..) | Phase::Replacing(..) => self.phase = Phase::Discarding(RunEnding::Conflict),
            // A commit may already be in flight, so even a cancellation must not release the keys. A run that
            // is ending keeps its first reason.
            Phase::Committing(_) | Phase::Discarding(_) | Phase::Ended(_) => {}
        }
    }

    fn open(&mut self, replies: Vec<Reply>) -> Step<E> {
        self.phase = Phase::Open;
        Step::Staged(replies)
    }

    fn end(&mut self, ending: RunEnding<E>) -> Step<E> {
        self.phase = Phase::Ended(ending.clone());
        Step::Ended(ending)
    }

    /// Adds a key to the run. Returns the claim on it, and whether that is its first.
    fn claim(&mut self, key: &Key) -> (Claim, bool) {
        // The key is added before its request is sent, so it is released even if the reply is lost. Only its
        // first request may create an intent: locking it again would hide that the run had lost it.
        let is_first = self.run.add(key);
        let primary = self.run.primary.clone().filter(|primary| primary != key);
        (Claim { id: self.id(), age: self.age, primary, lease_ms: self.lease_ms() }, is_first)
    }

    fn staging(&mut self, Part { key, commands }: Part) -> Part {
        let (claim, is_first) = self.claim(&key);
        Part::of_step(key, TransactionCommand::Stage { claim, is_first }, commands)
    }

    fn replacing(&mut self, DraftReplacement { key, guess, writes }: DraftReplacement) -> Part {
        let (claim, is_first) = self.claim(&key);
        assert!(claim.primary.is_some(), "only the draft of a secondary is replaced");
        Part::of_step(key, TransactionCommand::Replace { claim, guess: is_first.then_some(guess) }, writes)
    }

    /// The replies of requests that lock or use their keys, unless one of them ends the run.
    fn replies_of(&mut self, results: Results<E>) -> Result<Vec<Vec<Reply>>, RunEnding<E>> {
        let mut all = Vec::with_capacity(results.len());
        for result in results {
            // Even if the request takes effect, its intent is never committed.
            let replies = result.map_err(|PartError { error, maybe_applied }| {
                self.run.has_unconfirmed_stage = maybe_applied;
                // A refused first request has locked nothing. A release would only add to an overload.
                if !maybe_applied && !self.run.has_replies {
                    self.run.primary = None;
                }
                RunEnding::Failed(error)
            })?;
            self.run.has_replies = true;
            // A wrong guess (`Image`) and a rejected write keep the lock, and the caller decides how to
            // continue. After any other reply except `Done`, the run does not hold the key.
            if !matches!(replies.first(), Some(Reply::Done | Reply::Image(_) | Reply::Rejected(_))) {
                return Err(RunEnding::Conflict);
            }
            self.run.reply_bytes += replies.iter().map(Reply::payload_bytes).sum::<usize>();
            all.push(replies);
        }
        if self.run.reply_bytes > REPLY_BYTES_MAX {
            Err(RunEnding::TooLarge(TransactionLimit::ReplyBytes))
        } else {
            Ok(all)
        }
    }

    fn after_commit(&self, result: Result<Vec<Reply>, PartError<E>>) -> Phase<E> {
        match result {
            Ok(replies) if replies.first() == Some(&Reply::Committed) => Phase::Ended(RunEnding::Committed),
            // The primary has lost its intent or rejected a write, so the run can never commit.
            Ok(replies) => Phase::Discarding(rejection(&replies).unwrap_or(RunEnding::Conflict)),
            Err(PartError { error, maybe_applied: false }) => Phase::Discarding(RunEnding::Failed(error)),
            // Releasing a secondary now could discard a part of a committed transaction. The nodes resolve
            // the intents by asking the primary.
            Err(PartError { error, .. }) if self.run.has_writes => Phase::Ended(RunEnding::Unknown(error)),
            // Without writes, both outcomes leave the same data.
            Err(PartError { error, .. }) => Phase::Ended(RunEnding::Failed(error)),
        }
    }
}

/// The lease of a first run with this many keys.
pub fn first_lease_ms(keys: usize) -> u64 {
    (LEASE_MS_FIRST * keys.div_ceil(KEYS_PER_LEASE) as u64).min(LEASE_MS_MAX)
}

/// The number of leading replacements that are sent together.
fn wave_length(unsent: &VecDeque<DraftReplacement>) -> usize {
    let mut bytes = 0;
    let fits = |replacement: &&DraftReplacement| {
        let has_room = bytes < WAVE_BYTES_MAX;
        bytes += replacement.writes.iter().map(Command::payload_bytes).sum::<usize>();
        has_room
    };
    unsent.iter().take(PARTS_MAX).take_while(fits).count()
}

/// The ending of a run in which one of these replies is a rejection.
fn rejection<E>(replies: &[Reply]) -> Option<RunEnding<E>> {
    replies.iter().find_map(|reply| match reply {
        Reply::Rejected(why) => Some(RunEnding::Rejected(*why)),
        _ => None,
    })
}
