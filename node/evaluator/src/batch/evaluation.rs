//! Evaluates the calls of a batch in order, and again until no key or page is missing.
//!
//! Invariant (I-65): an evaluation names every key on which the result of one of its calls depends, also of a
//! call that was undone. No call fails because of the writes of others: it is postponed instead.

use super::guesses::{Guesses, LARGE_KEYS, LoadError};
use super::host::{BatchCall, BatchHost, CallFailure, Evaluated};
use crate::footprint::PageFaults;
use crate::workspace::Workspace;
use anser_model::Key;
use anser_model::types::operation::{Command, Environment};
use anser_proto::consensus::limits::KeyLimits;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Only the writes of a single call may exceed this memory. More would delay the other calls, and bring them
/// near the limits of a transaction.
const SHARED_WRITTEN_BYTES_MAX: usize = 1 << 20;
/// An evaluation may continue for this long after the last deadline, or else after its own start.
const GRACE_MS: u64 = 1500;
/// The longest evaluation of a large batch, whose peeks and loads can outlast any usual deadline.
const LARGE_EVALUATION_MS_MAX: u64 = 60_000;

/// A call in a batch.
pub(super) struct BatchMember<T> {
    pub call: BatchCall<T>,
    /// Whether the last evaluation has left the call for the next batch.
    pub is_postponed: bool,
}

/// The result of evaluating all calls.
#[derive(Default)]
pub(super) struct BatchEvaluation {
    /// The keys that the calls have used.
    pub keys: BTreeSet<Key>,
    pub writes: BTreeMap<Key, Vec<Command>>,
    /// Whether a call has written. If not, the writes only delete values that have expired.
    pub has_written: bool,
}

impl BatchEvaluation {
    /// The used key, if there is exactly one.
    pub fn only_key(&self) -> Option<&Key> {
        if self.keys.len() == 1 { self.keys.first() } else { None }
    }

    /// The data in the writes.
    pub fn written_bytes(&self) -> usize {
        self.writes.values().flatten().map(Command::payload_bytes).sum()
    }

    pub fn writes_of(&self, key: &Key) -> &[Command] {
        self.writes.get(key).map_or(&[], Vec::as_slice)
    }
}

/// The inputs of an evaluation.
pub(super) struct Evaluator<'a, H: BatchHost> {
    pub host: &'a H,
    pub members: &'a mut Vec<BatchMember<H::Ticket>>,
    pub guesses: &'a mut Guesses,
    /// The same in every pass, so that a script names the same keys again.
    pub environment: Environment,
    pub is_alone: bool,
}

/// One run through all calls.
struct Pass {
    workspace: Workspace,
    keys: BTreeSet<Key>,
    key_bytes: usize,
    written_bytes: usize,
    /// The keys that any call has used without a copy, and the pages that any call has lacked.
    unknown: BTreeSet<Key>,
    faults: PageFaults,
    /// The commands of scripts that a further pass would repeat.
    commands: usize,
}

impl<H: BatchHost> Evaluator<'_, H> {
    /// Each repetition has more keys or pages than the one before, and both are limited.
    pub async fn evaluate(mut self) -> Result<BatchEvaluation, LoadError<H::Error>> {
        let deadlines = self.members.iter().map(|member| member.call.deadline);
        let ends_at = deadlines.fold(self.host.now(), Ord::max).plus_ms(GRACE_MS);
        let large_ends_at = ends_at.max(self.host.now().plus_ms(LARGE_EVALUATION_MS_MAX));
        loop {
            let lease = Rc::clone(&self.guesses.lease);
            let pass = lease.keep_during(self.host, self.pass()).await;
            if pass.faults.is_empty() && pass.unknown.is_empty() {
                return Ok(pass.finish());
            }
            let is_large = self.guesses.is_large() || pass.unknown.len() > LARGE_KEYS;
            if self.host.now() >= if is_large { large_ends_at } else { ends_at } {
                return Err(LoadError::Failed(CallFailure::Expired));
            }
            // After a fault the replies are arbitrary, and so are the keys that a script derives from them.
            if !pass.faults.is_empty() {
                self.guesses.load(self.host, pass.faults, pass.commands).await?;
            } else if !self.guesses.peek(self.host, &pass.unknown).await.map_err(LoadError::Failed)? {
                // The pass has taken these keys for absent already.
                return Ok(pass.finish());
            }
        }
    }

    async fn pass(&mut self) -> Pass {
        let mut pass = Pass {
            workspace: Workspace::new(&self.guesses.snapshot, self.environment, self.host.limits()),
            keys: BTreeSet::new(),
            key_bytes: 0,
            written_bytes: 0,
            unknown: BTreeSet::new(),
            faults: PageFaults::new(),
            commands: 0,
        };
        for BatchMember { call, .. } in std::mem::take(self.members) {
            let (fork, footprint) = pass.workspace.fork_call();
            let fork = match self.host.evaluate(&call.ticket, fork, self.is_alone).await {
                Evaluated::Completed(fork) => Some(*fork),
                Evaluated::Undone => None,
                Evaluated::Slow => {
                    self.host.separate(call, 0);
                    continue;
                }
                Evaluated::Gone => continue,
            };
            let usage = footprint.take();
            pass.unknown.extend(usage.keys.iter().filter(|key| !self.guesses.has(key)).cloned());
            pass.commands += usage.calls_before_fault;
            for (key, pages) in usage.faults {
                pass.faults.entry(key).or_default().extend(pages);
            }
            let is_postponed = !pass.include(usage.keys, fork);
            self.members.push(BatchMember { call, is_postponed });
        }
        pass
    }
}

impl Pass {
    /// Adds a call's keys, and its writes unless it was undone. Returns false if it must be postponed. The
    /// first call never is.
    fn include(&mut self, mut keys: BTreeSet<Key>, fork: Option<Workspace>) -> bool {
        keys.retain(|key| !self.keys.contains(key));
        let key_bytes = self.key_bytes + keys.iter().map(|key| key.as_bytes().len()).sum::<usize>();
        let written_bytes = self.written_bytes + fork.as_ref().map_or(0, Workspace::written_bytes);
        let may_be_hindered = fork.is_none() || written_bytes > SHARED_WRITTEN_BYTES_MAX;
        // Only a single call may exceed these limits, so that no other fails or waits for its size.
        let is_too_wide =
            !self.keys.is_empty() && KeyLimits::PLAIN.check(self.keys.len() + keys.len(), key_bytes).is_err();
        if is_too_wide || (may_be_hindered && self.workspace.has_written()) {
            return false;
        }
        self.keys.extend(keys);
        self.key_bytes = key_bytes;
        self.written_bytes = written_bytes;
        if let Some(fork) = fork {
            self.workspace.join(fork);
        }
        true
    }

    fn finish(self) -> BatchEvaluation {
        let changes = self.workspace.finish();
        let mut evaluation =
            BatchEvaluation { keys: self.keys, writes: BTreeMap::new(), has_written: changes.has_written };
        for (key, write) in changes.writes {
            evaluation.writes.entry(key).or_default().push(write);
        }
        evaluation
    }
}
