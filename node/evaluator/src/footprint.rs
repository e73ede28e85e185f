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

/// A script continues for this many commands after it has found a missing page, to find further ones. Not for
/// longer, since it gets arbitrary replies, and may loop forever on them. While it finds some, it may run as
/// many commands as before its first fault, so that a long walk needs few passes.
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
    /// The value of `calls_after_fault` when a command has last found a further missing page.
    last_fault_at: usize,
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
        if faults.is_empty() {
            return;
        }
        let mut usage = self.usage();
        let known = usage.faults.entry(key.clone()).or_default();
        if !faults.is_subset(known) {
            known.extend(faults);
            usage.last_fault_at = usage.calls_after_fault;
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
        let calls_max =
            usage.calls_before_fault.clamp(CALLS_AFTER_FAULT, usage.last_fault_at + CALLS_AFTER_FAULT);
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

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::types::pages::{FlushId, PageId};

    const PAGE: PageRef =
        PageRef { id: PageId { flush: FlushId([0; 3]), hash: [0; 16] }, height: 0, tuples: 1, bytes: 1 };

    /// The commands that a script runs after its first fault, if it finds a new one at these commands.
    fn calls_after_fault(calls_before: usize, finds_page: impl Fn(usize) -> bool) -> usize {
        let footprint = CallFootprint::default();
        (0..calls_before).for_each(|_| footprint.count_call().unwrap());
        let mut name = 0;
        let runs = |call: &usize| {
            name += usize::from(finds_page(*call));
            // A missing page of another key stands for any new one.
            footprint.add_faults(&Key::new(format!("k{name}")).unwrap(), [PAGE].into());
            footprint.count_call().is_ok()
        };
        (0..).take_while(runs).count()
    }

    #[test]
    fn script_continues_after_a_fault_while_it_finds_further_ones() {
        assert_eq!(calls_after_fault(10, |_| true), 1024);
        assert_eq!(calls_after_fault(5000, |_| false), 1024);
        assert_eq!(calls_after_fault(5000, |call| call == 1000), 2024);
        assert_eq!(calls_after_fault(5000, |_| true), 5000);
    }
}
