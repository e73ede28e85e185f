//! The drafts of a run's secondaries, and the requests that bring them in line with an evaluation.
//!
//! Invariant (I-65): once no replacement is due, every used key that is not inspected is locked, and every
//! draft has exactly the leading writes of that evaluation. A key that it no longer writes has no draft.

use super::evaluation::BatchEvaluation;
use super::guesses::Guesses;
use anser_model::Key;
use anser_model::types::operation::Command;
use anser_proto::drivers::transaction::{DraftReplacement, TransactionDriver};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Drafts {
    primary: Key,
    /// The writes in the draft of each locked secondary.
    staged: BTreeMap<Key, Vec<Command>>,
}

impl Drafts {
    pub fn new(primary: Key) -> Drafts {
        Drafts { primary, staged: BTreeMap::new() }
    }

    /// Whether the run has locked a key.
    pub fn holds(&self, key: &Key) -> bool {
        *key == self.primary || self.staged.contains_key(key)
    }

    /// The secondaries that are not locked yet, or have another draft. The `unlocked` keys are none.
    pub fn due<E: Clone>(
        &self,
        evaluation: &BatchEvaluation,
        unlocked: &BTreeSet<Key>,
        guesses: &Guesses,
        driver: &TransactionDriver<E>,
    ) -> Vec<DraftReplacement> {
        let keys: BTreeSet<&Key> = evaluation.keys.difference(unlocked).chain(self.staged.keys()).collect();
        let replacement = |key: &Key| {
            let writes = evaluation.writes_of(key);
            let leading = writes.get(..driver.fitting(writes))?;
            let is_due = self.staged.get(key).is_none_or(|staged| staged != leading);
            is_due.then(|| DraftReplacement {
                key: key.clone(),
                guess: guesses.digest(key),
                writes: leading.to_vec(),
            })
        };
        keys.into_iter().filter(|key| **key != self.primary).filter_map(replacement).collect()
    }

    /// Records that a secondary is locked, with a draft of these writes.
    pub fn record(&mut self, key: Key, writes: Vec<Command>) {
        self.staged.insert(key, writes);
    }

    /// The writes of the primary, and those of secondaries that have not fit one request.
    pub fn remaining(&self, evaluation: BatchEvaluation) -> Vec<(Key, Command)> {
        let mut remaining = Vec::new();
        for (key, writes) in evaluation.writes {
            let staged = self.staged.get(&key).map_or(0, Vec::len);
            remaining.extend(writes.into_iter().skip(staged).map(|write| (key.clone(), write)));
        }
        remaining
    }
}
