//! The keys, pages and listings that the evaluation of one call has needed.
//!
//! All forks of the call share one footprint. It therefore survives a script that is stopped, whose fork is
//! lost: the stop is a result too, and depends on those keys.

use crate::halt::{Halt, Refusal};
use anser_model::Key;
use anser_model::types::pages::PageRef;
use anser_proto::consensus::limits::KeyLimits;
use anser_resp::Pattern;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// After a fault, a script continues to find further missing pages: for this many commands, or for as many as
/// it has run before, so that a long walk needs few passes. Not for longer, since it gets arbitrary replies,
/// and may loop forever on them.
const CALLS_AFTER_FAULT: usize = 1024;
/// A script continues until it lacks the listings of this many patterns, so that one scan serves them all.
const UNLISTED_MAX: usize = 256;

/// The pages that commands have lacked, by collection.
pub(crate) type PageFaults = BTreeMap<Key, BTreeSet<PageRef>>;

/// A handle to a call's [`CallUsage`].
#[derive(Clone, Debug, Default)]
pub(crate) struct CallFootprint(Arc<Mutex<CallUsage>>);

#[derive(Debug, Default)]
pub(crate) struct CallUsage {
    pub keys: BTreeSet<Key>,
    /// The keys of its scripts' write commands, including those that have changed nothing.
    targets: BTreeSet<Key>,
    pub faults: PageFaults,
    /// The patterns without a listing, in the order of their first use.
    unlisted: Vec<Pattern>,
    key_bytes: usize,
    /// The commands that its scripts have run before the first fault.
    pub calls_before_fault: usize,
    calls_after_fault: usize,
}

impl CallFootprint {
    /// Adds a key, unless a transaction could not use it too.
    pub(crate) fn add_key(&self, key: &Key) -> Result<(), Refusal> {
        let mut usage = self.usage();
        if !usage.keys.contains(key) {
            let key_bytes = usage.key_bytes + key.as_bytes().len();
            KeyLimits::USED.check(usage.keys.len() + 1, key_bytes).map_err(Refusal::Keys)?;
            usage.key_bytes = key_bytes;
            usage.keys.insert(key.clone());
        }
        Ok(())
    }

    /// Adds the key of a write command.
    pub(crate) fn add_target(&self, key: &Key) {
        self.usage().targets.insert(key.clone());
    }

    pub(crate) fn targets(&self) -> Vec<Key> {
        self.usage().targets.iter().cloned().collect()
    }

    pub(crate) fn add_faults(&self, key: &Key, faults: BTreeSet<PageRef>) {
        if !faults.is_empty() {
            self.usage().faults.entry(key.clone()).or_default().extend(faults);
        }
    }

    /// Counts a step whose reply may decide the later steps.
    pub(crate) fn count_call(&self) -> Result<(), Halt> {
        let mut usage = self.usage();
        if usage.faults.is_empty() {
            usage.calls_before_fault += 1;
            return Ok(());
        }
        usage.calls_after_fault += 1;
        let calls_max = CALLS_AFTER_FAULT.max(usage.calls_before_fault);
        if usage.calls_after_fault > calls_max { Err(Halt::Missing) } else { Ok(()) }
    }

    pub(crate) fn add_unlisted(&self, pattern: &Pattern) -> Result<(), Halt> {
        let mut usage = self.usage();
        if usage.unlisted.contains(pattern) {
            return Ok(());
        }
        if usage.unlisted.len() >= UNLISTED_MAX {
            return Err(Halt::Missing);
        }
        usage.unlisted.push(pattern.clone());
        Ok(())
    }

    pub(crate) fn unlisted(&self) -> Vec<Pattern> {
        self.usage().unlisted.clone()
    }

    pub(crate) fn key_count(&self) -> usize {
        self.usage().keys.len()
    }

    /// The used keys with a prefix.
    pub(crate) fn keys_with_prefix(&self, prefix: &[u8]) -> Vec<Key> {
        // A prefix that is no key is empty, or too long for any match.
        let start = Key::new(prefix.to_vec()).map_or(Bound::Unbounded, Bound::Included);
        let usage = self.usage();
        let following = usage.keys.range::<Key, _>((start, Bound::Unbounded));
        following.take_while(|key| key.as_bytes().starts_with(prefix)).cloned().collect()
    }

    /// A used key that is not among `known`.
    pub(crate) fn key_besides(&self, known: &[Key]) -> Option<Key> {
        let known: BTreeSet<&Key> = known.iter().collect();
        self.usage().keys.iter().find(|key| !known.contains(*key)).cloned()
    }

    pub(crate) fn take(&self) -> CallUsage {
        std::mem::take(&mut self.usage())
    }

    fn usage(&self) -> MutexGuard<'_, CallUsage> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
