//! Commits a plan as a transaction of its own, while a member runs release 0.4.0 and so cannot check guesses.
//!
//! A run locks and reads its keys, evaluates its plan on the copies, stages the writes and commits. A script
//! that reaches another key is evaluated again, once that key is locked too. A large collection is not
//! copied: the evaluation is repeated after each round of commands on it.
//!
//! Invariant (I-60, I-61): no reply leaves before the commit, and only a run without effect is repeated.

use super::failure::Failure;
use super::plan::{Evaluation, Incomplete, Plan, Verdict};
use crate::cause::Cause;
use crate::redis::session::unexpected_reply;
use crate::store::{Locks, StoreError};
use anser_evaluator::Snapshot;
use anser_model::Key;
use anser_model::operation::{COLLECTION_BYTES_MAX, Command, PieceCommand, Reply};
use anser_proto::transaction::Ending;
use std::collections::BTreeSet;
use tokio::time::{Instant, sleep, timeout_at};

/// With more undeclared keys than this, they are the likely cause of a timeout, and a retry would not help.
const UNDECLARED_KEYS_USUAL: usize = 32;

/// Why a run has no verdict.
enum Interruption {
    /// The driver has ended the run.
    Ended(Ending<StoreError>),
    /// The run must be cancelled.
    Failed(Failure),
}

impl From<Ending<StoreError>> for Interruption {
    fn from(ending: Ending<StoreError>) -> Interruption {
        Interruption::Ended(ending)
    }
}

impl From<StoreError> for Interruption {
    fn from(error: StoreError) -> Interruption {
        Interruption::Failed(error.into())
    }
}

/// Commits a plan. `added` is a key that a script is already known to use. No other command of the
/// connection may be running on its keys.
pub(super) async fn commit(plan: &Plan<'_>, added: Option<Key>) -> Result<Verdict, Failure> {
    let Plan { session, start_by, .. } = *plan;
    let started = Instant::now();
    let keys: BTreeSet<Key> = plan.declared_keys().into_iter().chain(added).collect();
    let mut locks = session.store().begin(session.caller()?, session.keyspace()?, start_by).await?;
    while Instant::now() < start_by {
        let run = Run { plan, locks: &mut locks, snapshot: Snapshot::default(), rounds: 0 };
        let result = run.commit(&keys).await;
        locks.cancel().await;
        let ending = match result {
            Ok(verdict) => {
                session.waits.record_success(started, 0);
                return Ok(verdict);
            }
            Err(Interruption::Failed(failure)) => return Err(failure),
            Err(Interruption::Ended(ending)) => ending,
        };
        match ending {
            // The replica may have lower limits than this node.
            Ending::Rejected(why) => return Err(why.into()),
            Ending::TooLarge(limit) => return Err(Failure::TooLarge(limit)),
            Ending::Unknown(_) => session.record_transaction(0),
            _ => {}
        }
        sleep(locks.restart_after(ending, start_by)?).await;
    }
    Err(StoreError::WaitedTooLong.into())
}

/// One attempt to commit.
struct Run<'a, 'store> {
    plan: &'a Plan<'a>,
    locks: &'a mut Locks<'store>,
    /// The locked keys.
    snapshot: Snapshot,
    /// The number of rounds of commands on large collections.
    rounds: usize,
}

impl Run<'_, '_> {
    async fn commit(mut self, keys: &BTreeSet<Key>) -> Result<Verdict, Interruption> {
        if self.lock(keys).await? {
            return Ok(Verdict::WatchFailed);
        }
        let Evaluation { answers, changes } = self.evaluate().await?;
        let needs_record = changes.has_written || !changes.writes.is_empty();
        self.locks.commit(changes.writes).await?;
        if needs_record {
            self.plan.session.record_transaction(self.locks.durable());
        }
        Ok(Verdict::Committed { answers, has_written: changes.has_written })
    }

    async fn evaluate(&mut self) -> Result<Evaluation, Interruption> {
        let plan = self.plan;
        // Every evaluation gets the same time and random choices, so that a script names the same keys.
        let environment = plan.environment();
        let mut undeclared = 0;
        // Each repetition locks one more key or stages more commands, and both are limited.
        loop {
            let result = timeout_at(plan.evaluate_by(), plan.evaluate(&self.snapshot, environment)).await;
            match result {
                Ok(Ok(evaluation)) => return Ok(evaluation),
                Ok(Err(Incomplete::Missing(key))) => {
                    plan.check_added_key()?;
                    undeclared += 1;
                    self.lock(&BTreeSet::from([key])).await?;
                }
                Ok(Err(Incomplete::Unstaged(commands))) => self.stage(commands, environment.now_ms).await?,
                Ok(Err(Incomplete::Failed(failure))) => return Err(Interruption::Failed(failure)),
                Err(_) if undeclared > UNDECLARED_KEYS_USUAL => {
                    return Err(exceeded(format!(
                        "the script exceeded its time while it locked {undeclared} undeclared keys one by \
                         one; pass its keys in KEYS"
                    )));
                }
                Err(_) => return Err(StoreError::WaitedTooLong.into()),
            }
        }
    }

    /// Locks and reads more keys. Returns whether one of them fails its `WATCH`.
    async fn lock(&mut self, keys: &BTreeSet<Key>) -> Result<bool, Interruption> {
        let read = read_up_to(self.plan.session.service.limits.copied_bytes_max);
        let reads = keys.iter().map(|key| (key.clone(), read.clone()));
        let mut has_changed = false;
        for (key, reply) in keys.iter().zip(self.locks.stage(reads.collect()).await?) {
            let revision = match reply {
                Reply::Value(entry) => {
                    let revision = entry.as_ref().map(|entry| entry.revision);
                    self.snapshot.add_copy(key.clone(), entry);
                    revision
                }
                Reply::Summary(summary) => {
                    self.snapshot.add_large(key.clone());
                    Some(summary.revision)
                }
                _ => return Err(Ending::Failed(unexpected_reply()).into()),
            };
            has_changed |= self.plan.has_changed(key, revision);
        }
        Ok(has_changed)
    }

    /// Runs commands at the replicas of their large collections. `now_ms` is the time of the evaluations.
    async fn stage(&mut self, commands: Vec<(Key, Command)>, now_ms: u64) -> Result<(), Interruption> {
        let limits = self.plan.session.service.limits;
        self.rounds += 1;
        if self.rounds > limits.rounds_max {
            let limit = limits.rounds_max;
            return Err(exceeded(format!(
                "a transaction has at most {limit} dependent commands on large collections"
            )));
        }
        let replies = self.locks.stage(commands.clone()).await?;
        for ((key, command), reply) in commands.into_iter().zip(replies) {
            self.snapshot.record(key, command, reply);
        }
        if self.rounds.is_multiple_of(limits.rounds_before_copy) {
            self.copy_moderate(now_ms).await?;
        }
        Ok(())
    }

    async fn copy_moderate(&mut self, now_ms: u64) -> Result<(), Interruption> {
        let keys: Vec<Key> = self.snapshot.uncopied().cloned().collect();
        let reads = keys.iter().map(|key| (key.clone(), read_up_to(COLLECTION_BYTES_MAX)));
        let replies = self.locks.stage(reads.collect()).await?;
        for (key, reply) in keys.into_iter().zip(replies) {
            // A value must not expire between two commands of a script.
            if let Reply::Value(entry) = reply
                && entry.as_ref().is_none_or(|entry| !entry.is_expired(now_ms))
            {
                self.snapshot.add_copy(key, entry);
            }
        }
        Ok(())
    }
}

/// Reads a value, or only the summary of a paged collection that is larger.
pub(super) fn read_up_to(bytes: usize) -> Command {
    Command::Piece(PieceCommand::ReadUpTo(bytes as u64))
}

fn exceeded(why: String) -> Interruption {
    StoreError::Refused(Cause::Limit, format!("{why}; nothing was changed")).into()
}
