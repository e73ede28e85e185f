//! The transaction driver: every decision between a transaction's first command and its outcome, without I/O
//! or clocks. The SDK, the Redis gateway and the simulator run it.
//!
//! The caller [stages](Driver::stage) commands any number of times, and then [commits](Driver::commit) or
//! [cancels](Driver::cancel). After each of these it performs [`Step`]s until one is not a `Send`.
//!
//! Invariants (I-60, I-61):
//!
//! - No secondary is staged before the primary has answered, and `Commit` follows the answers of all keys.
//! - Replies are provisional until the commit, even without writes: an intent may have been resolved.
//! - After a `Commit` that may have been applied, nothing is released and the transaction never restarts.

mod batch;
mod step;
#[cfg(test)]
mod tests;

pub use step::{COMMAND_BYTES_MAX, Ending, Limit, Part, PartError, REPLY_BYTES_MAX, Step};

use alloc::vec;
use alloc::vec::Vec;
use anser_model::operation::{
    Age, Claim, Command, LEASE_MS_FIRST, LEASE_MS_MAX, Reply, TRANSACTION_KEY_BYTES_MAX,
    TRANSACTION_KEYS_MAX, TransactionCommand, TransactionId,
};
use anser_model::{Hlc, Key, RequestId, backoff};
use batch::Batch;
use core::mem;
use core::time::Duration;

/// Most requests of one step.
const PARTS_MAX: usize = 32;
/// Most restarts. Usually the caller's timeout ends a transaction sooner.
const RESTARTS_MAX: u32 = 100;
/// The range of the longest random pause before a restart.
const PAUSE_MS_FIRST: u64 = 1;
const PAUSE_MS_MAX: u64 = 100;

/// The state of one transaction, over all its runs. `E` is the caller's error of a request.
#[derive(Debug)]
pub struct Driver<E> {
    origin: RequestId,
    age: Age,
    request_bytes_max: usize,
    restarts: u32,
    run: Run,
    phase: Phase<E>,
}

/// The footprint of the current run.
#[derive(Debug, Default)]
struct Run {
    /// The keys that may have an intent. The first is the primary.
    keys: Vec<Key>,
    command_bytes: usize,
    reply_bytes: usize,
    has_writes: bool,
    /// Whether a `Stage` had an unknown outcome. On a busy key, its retry may simply have waited too long.
    has_unconfirmed_stage: bool,
}

#[derive(Debug)]
enum Phase<E> {
    /// Every `Stage` so far has succeeded.
    Open,
    Staging(Batch),
    Committing,
    /// The run can no longer commit, and releases its keys.
    Discarding(Ending<E>),
    Ended(Ending<E>),
}

impl<E: Clone> Driver<E> {
    /// Begins a transaction. No other one may have the same `origin`. The commands of a key are split into
    /// requests of at most `request_bytes_max`.
    pub fn new(origin: RequestId, began: Hlc, request_bytes_max: usize) -> Driver<E> {
        let age = Age { began, tiebreak: origin.hash64() };
        Driver { origin, age, request_bytes_max, restarts: 0, run: Run::default(), phase: Phase::Open }
    }

    /// The ID of the current run.
    pub fn id(&self) -> TransactionId {
        TransactionId::new(self.origin, self.restarts)
    }

    /// Locks the commands' keys, and runs the commands of each key in order. Leads to [`Step::Staged`],
    /// unless the run ends. The least key of a run's first call becomes its primary.
    pub fn stage(&mut self, commands: Vec<(Key, Command)>) {
        self.run.command_bytes += commands.iter().map(|(_, command)| command.payload_bytes()).sum::<usize>();
        self.run.has_writes |= commands.iter().any(|(_, command)| !command.is_read());
        let batch = Batch::new(commands);
        self.enter(match self.exceeded_limit(&batch) {
            Some(limit) => Phase::Discarding(Ending::TooLarge(limit)),
            None => Phase::Staging(batch),
        });
    }

    /// Ends the run with all its changes, if it still holds all its keys.
    pub fn commit(&mut self) {
        self.enter(Phase::Committing);
    }

    /// Ends the run without effect. Its replies remain unconfirmed.
    pub fn cancel(&mut self) {
        self.enter(Phase::Discarding(Ending::Cancelled));
    }

    /// Begins another run if the last one ended in a conflict or an unconfirmed `Stage`, and returns the
    /// pause before it. `jitter` is a random number from 0 to 1.
    pub fn restart(&mut self, jitter: f64) -> Option<Duration> {
        let Phase::Ended(ending) = &self.phase else { return None };
        let is_repeatable = matches!(ending, Ending::Conflict) || self.run.has_unconfirmed_stage;
        if !is_repeatable || self.restarts >= RESTARTS_MAX {
            return None;
        }
        let pause = Duration::from_millis(backoff(PAUSE_MS_FIRST, PAUSE_MS_MAX, self.restarts));
        self.restarts += 1;
        self.run = Run::default();
        self.phase = Phase::Open;
        Some(pause.mul_f64(jitter.clamp(0.0, 1.0)))
    }

    /// Decides the next step. After a `Send`, [`Driver::record`] must be called first.
    pub fn step(&mut self) -> Step<E> {
        let id = self.id();
        match &mut self.phase {
            Phase::Open => Step::Staged(Vec::new()),
            Phase::Staging(batch) if batch.is_complete() => {
                let replies = batch.take_replies();
                self.phase = Phase::Open;
                Step::Staged(replies)
            }
            Phase::Staging(batch) => {
                let width = if self.run.keys.is_empty() { 1 } else { PARTS_MAX };
                let mut parts = batch.next_parts(width, self.request_bytes_max);
                parts.iter_mut().for_each(|part| self.add_claim(part));
                Step::Send(parts)
            }
            Phase::Committing => match self.run.keys.split_first() {
                Some((primary, secondaries)) => {
                    let commit = TransactionCommand::Commit { id, secondaries: secondaries.to_vec() };
                    Step::Send(vec![Part { key: primary.clone(), commands: vec![commit.into()] }])
                }
                None => self.end(Ending::Committed),
            },
            Phase::Discarding(_) if !self.run.keys.is_empty() => {
                let release = Command::from(TransactionCommand::Release { id, commits: false });
                let keys = self.run.keys.drain(..self.run.keys.len().min(PARTS_MAX));
                Step::Send(keys.map(|key| Part { key, commands: vec![release.clone()] }).collect())
            }
            Phase::Discarding(ending) | Phase::Ended(ending) => {
                let ending = ending.clone();
                self.end(ending)
            }
        }
    }

    /// Records the result of each part of the last [`Step::Send`], in the same order. A success must have one
    /// reply per command.
    pub fn record(&mut self, mut results: Vec<Result<Vec<Reply>, PartError<E>>>) {
        self.phase = match mem::replace(&mut self.phase, Phase::Open) {
            Phase::Staging(batch) => self.after_stage(batch, results),
            Phase::Committing => results.pop().map_or(Phase::Committing, |result| self.after_commit(result)),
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

    fn lease_ms(&self) -> u64 {
        backoff(LEASE_MS_FIRST, LEASE_MS_MAX, self.restarts)
    }

    fn enter(&mut self, phase: Phase<E>) {
        match self.phase {
            Phase::Open => self.phase = phase,
            // The caller has abandoned requests, which may or may not take effect.
            Phase::Staging(_) => self.phase = Phase::Discarding(Ending::Conflict),
            Phase::Committing | Phase::Discarding(_) | Phase::Ended(_) => {}
        }
    }

    fn end(&mut self, ending: Ending<E>) -> Step<E> {
        self.phase = Phase::Ended(ending.clone());
        Step::Ended(ending)
    }

    fn exceeded_limit(&self, batch: &Batch) -> Option<Limit> {
        let keys = || batch.keys().filter(|key| !self.run.keys.contains(key)).chain(&self.run.keys);
        if keys().nth(TRANSACTION_KEYS_MAX).is_some() {
            Some(Limit::Keys)
        } else if keys().map(|key| key.as_bytes().len()).sum::<usize>() > TRANSACTION_KEY_BYTES_MAX {
            Some(Limit::KeyBytes)
        } else {
            (self.run.command_bytes > COMMAND_BYTES_MAX).then_some(Limit::CommandBytes)
        }
    }

    /// Puts `Stage` before the commands of a part.
    fn add_claim(&mut self, part: &mut Part) {
        let is_first = !self.run.keys.contains(&part.key);
        if is_first {
            self.run.keys.push(part.key.clone());
        }
        let primary = self.run.keys.first().filter(|primary| **primary != part.key).cloned();
        let claim = Claim { id: self.id(), age: self.age, primary, lease_ms: self.lease_ms() };
        part.commands.insert(0, TransactionCommand::Stage { claim, is_first }.into());
    }

    fn after_stage(&mut self, mut batch: Batch, results: Vec<Result<Vec<Reply>, PartError<E>>>) -> Phase<E> {
        for result in results {
            match result {
                Ok(replies) if replies.first() == Some(&Reply::Done) => {
                    self.run.reply_bytes += replies.iter().map(Reply::payload_bytes).sum::<usize>();
                    batch.add_replies(replies.into_iter().skip(1));
                }
                Ok(_) => return Phase::Discarding(Ending::Conflict),
                // Even if the request takes effect, its intent is never committed.
                Err(PartError { error, maybe_applied }) => {
                    self.run.has_unconfirmed_stage = maybe_applied;
                    return Phase::Discarding(Ending::Failed(error));
                }
            }
        }
        if self.run.reply_bytes > REPLY_BYTES_MAX {
            return Phase::Discarding(Ending::TooLarge(Limit::ReplyBytes));
        }
        Phase::Staging(batch)
    }

    fn after_commit(&self, result: Result<Vec<Reply>, PartError<E>>) -> Phase<E> {
        match result {
            Ok(replies) if replies == [Reply::Committed] => Phase::Ended(Ending::Committed),
            Ok(_) => Phase::Discarding(Ending::Conflict),
            Err(PartError { error, maybe_applied: false }) => Phase::Discarding(Ending::Failed(error)),
            Err(PartError { error, .. }) if self.run.has_writes => Phase::Ended(Ending::Unknown(error)),
            // Without writes, both outcomes leave the same data.
            Err(PartError { error, .. }) => Phase::Ended(Ending::Failed(error)),
        }
    }
}
