//! Confirms the keys that a batch only reads by [inspections](crate::batch::inspections), and decides which
//! of them need a lock after all.
//!
//! A key that an inspection finds locked or changed is locked next, and after repeated conflicts all keys
//! are, as far as a transaction can lock them. Only keys beyond that limit can keep a batch from committing,
//! and only while others keep writing them.
//!
//! Invariant (I-380): a batch whose passes tombstone GC has separated delays further GC runs, until it ends.
//! Safety rests on the generations alone. Not a comparison of the GC floor with the time of the first pass,
//! since a proposer whose clock is set back writes tombstones just above the floor.

use super::{BatchAttempt, CONFIRMATION_TIMEOUT_MIN, Waiting};
use crate::batch::evaluation::BatchEvaluation;
use crate::batch::host::{BatchHost, CallFailure};
use crate::batch::inspections::{DueInspection, InspectedKey, Inspector};
use crate::batch::interruption::Interruption;
use anser_model::types::operation::Inspection;
use anser_model::{GcGeneration, Key};
use anser_proto::Capability;
use std::collections::BTreeSet;
use std::rc::Rc;

/// After this many second passes that have failed, a batch locks the keys that it reads.
const FAILED_PASSES_MAX: u32 = 2;
/// Most first passes of a batch without writes. Each wrong guess may lead its scripts to further keys.
const FIRST_PASSES_MAX: usize = 8;

/// The result of comparing some keys with an evaluation, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Comparison {
    Confirmed,
    /// One of them may have changed, so it must be locked, or inspected again.
    Contested,
    /// A guess was wrong, and has been corrected. The evaluation must be repeated.
    Corrected,
}

/// The state of a batch after its attempt to confirm its reads without a lock.
pub(super) enum ReadEnding {
    Confirmed,
    /// It needs a write or a lock. This evaluation has the current guesses.
    Unconfirmed(BatchEvaluation),
}

impl<'a, H: BatchHost, W: Waiting<H::Ticket>> BatchAttempt<'a, H, W> {
    /// Confirms a batch that only reads. It holds no lock, so its inspections can wait for intents. No call
    /// joins meanwhile.
    pub(super) async fn confirm_reads(
        &mut self,
        mut evaluation: BatchEvaluation,
    ) -> Result<ReadEnding, Interruption<H::Error>> {
        for _ in 0..FIRST_PASSES_MAX {
            if evaluation.has_written
                || self.failed_passes >= FAILED_PASSES_MAX
                || self.guesses.has_contested()
            {
                break;
            }
            let due = self.first_pass(&evaluation.keys);
            // One read is atomic by itself.
            let is_single = due.len() == 1 && evaluation.keys.len() == 1;
            let inspected = self.inspection(due, true).await?;
            if self.record_first_pass(inspected)? == Comparison::Corrected {
                // The inspection may have waited, and the calls may now write with a TTL.
                self.environment.now_ms = self.host.environment().now_ms;
                evaluation = self.evaluate().await?;
                continue;
            }
            // A value has expired by the gateway's clock, but not at its replicas. Only a delete settles
            // that.
            if !evaluation.writes.is_empty() {
                break;
            }
            if is_single || self.second_pass(&evaluation.keys, true).await?.is_none() {
                return Ok(ReadEnding::Confirmed);
            }
        }
        Ok(ReadEnding::Unconfirmed(evaluation))
    }

    /// The keys that a transaction would only inspect, unless it holds them already.
    pub(super) fn unlocked_keys(&self, evaluation: &BatchEvaluation) -> BTreeSet<Key> {
        let limits = self.lock_limits();
        let locks_all = !self.protocol.supports(Capability::UnlockedReads)
            || (self.failed_passes >= FAILED_PASSES_MAX && limits.check_all(&evaluation.keys).is_ok());
        if locks_all {
            return BTreeSet::new();
        }
        let is_written = |key: &Key| evaluation.writes.contains_key(key);
        let is_wanted = |key: &&Key| is_written(key) || self.guesses.is_contested(key);
        // A conflict must not make a call exceed a limit. Its keys are then inspected again instead.
        let locks_contested = limits.check_all(evaluation.keys.iter().filter(is_wanted)).is_ok();
        let needs_lock = |key: &&Key| is_written(key) || (locks_contested && is_wanted(key));
        evaluation.keys.iter().filter(|key| !needs_lock(key)).cloned().collect()
    }

    /// The first inspections of those of the keys that have had none since their guess.
    pub(super) fn first_pass(&self, keys: &BTreeSet<Key>) -> Vec<DueInspection> {
        let due = keys.iter().filter(|key| self.guesses.inspection(key).is_none());
        due.map(|key| DueInspection { key: key.clone(), guess: Some(self.guesses.digest(key)) }).collect()
    }

    /// Runs inspections. The future does not borrow the batch, which can lock other keys meanwhile.
    pub(super) fn inspection(
        &self,
        due: Vec<DueInspection>,
        waits: bool,
    ) -> impl Future<Output = Result<Vec<InspectedKey>, CallFailure<H::Error>>> + use<'a, H, W> {
        let host = self.host;
        let lease = Rc::clone(&self.guesses.lease);
        let timeout = self.time_left().max(CONFIRMATION_TIMEOUT_MIN) + self.transfer_time();
        async move { Inspector { host, lease: &lease, waits, timeout }.inspect(due).await }
    }

    pub(super) fn record_first_pass(
        &mut self,
        inspected: Vec<InspectedKey>,
    ) -> Result<Comparison, CallFailure<H::Error>> {
        self.prolong();
        let mut comparison = Comparison::Confirmed;
        for InspectedKey { key, inspection, correction } in inspected {
            // The guess stays, since it may be the draft of that intent.
            if inspection == Inspection::Locked {
                self.guesses.contest(key);
                comparison = comparison.max(Comparison::Contested);
                continue;
            }
            if let Some(image) = correction {
                self.adopt(&key, &image)?;
                comparison = Comparison::Corrected;
            }
            self.guesses.record_inspection(&key, Some(inspection));
        }
        Ok(comparison)
    }

    /// Returns `None` if all keys are confirmed. Otherwise returns those that are locked, or have changed.
    pub(super) async fn second_pass(
        &mut self,
        keys: &BTreeSet<Key>,
        waits: bool,
    ) -> Result<Option<Vec<Key>>, CallFailure<H::Error>> {
        let due = keys.iter().map(|key| DueInspection { key: key.clone(), guess: None }).collect();
        let mut changed = Vec::new();
        let mut is_confirmed = true;
        let mut raised_generation = None;
        for InspectedKey { key, inspection, .. } in self.inspection(due, waits).await? {
            let first = self.guesses.inspection(&key);
            if first == Some(inspection) {
                continue;
            }
            is_confirmed = false;
            if first.is_some_and(|first| spans_gc(first, inspection)) {
                // That concerns all absent keys alike. This pass serves as their first.
                self.guesses.record_inspection(&key, Some(inspection));
                raised_generation = raised_generation.max(generation_of(inspection));
            } else {
                self.guesses.record_inspection(&key, None);
                changed.push(key);
            }
        }
        if let Some(raised) = raised_generation {
            self.guesses.lease.delay_gc();
            // The keys that this pass has read before the GC run would fail the next one.
            for key in keys {
                if self.guesses.inspection(key).and_then(generation_of).is_some_and(|seen| seen < raised) {
                    self.guesses.record_inspection(key, None);
                }
            }
        }
        self.prolong();
        self.failed_passes += u32::from(!is_confirmed);
        Ok((!is_confirmed).then_some(changed))
    }
}

/// Whether a key was absent both before and after a run of tombstone GC.
fn spans_gc(first: Inspection, second: Inspection) -> bool {
    generation_of(first).zip(generation_of(second)).is_some_and(|(before, after)| before != after)
}

/// The generation of tombstone GC in which a key was absent.
fn generation_of(inspection: Inspection) -> Option<GcGeneration> {
    match inspection {
        Inspection::Absent { gc_generation, .. } => Some(gc_generation),
        Inspection::Present(_) | Inspection::Locked => None,
    }
}
