//! Decides the content that each changed key of one keyspace has at an exact point.
//!
//! Invariant (I-311): a draft is decided by the same answer that gives its primary its final content.
//!
//! The primary may be unchanged, so it is looked up. It may also have been returned already, from a quorum
//! with another undecided proposal. It is then returned again, since remembering all keys has no bound.

use super::{OVERHEAD_BYTES, Resolver, Unresolvable};
use crate::queries::snapshot::{ExactKey, PinnedKey};
use alloc::collections::{BTreeMap, BTreeSet};
use anser_model::Key;
use anser_model::types::operation::DecodedImage;

/// The state of a key at an exact point. It replaces any earlier change of that key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedChange {
    /// The key.
    pub key: Key,
    /// `None` if the key is absent or expired.
    pub content: Option<DecodedImage>,
}

/// The unfinished transactions among the changed keys of one keyspace.
#[derive(Debug)]
pub struct ExactResolver {
    /// Has the commit records of the deferred keys only.
    resolver: Resolver,
    /// The keys with drafts, and their primaries.
    deferred: BTreeMap<Key, PinnedKey>,
    missing: BTreeSet<Key>,
}

impl ExactResolver {
    /// Starts a keyspace.
    pub fn new(cut_time_ms: u64) -> ExactResolver {
        ExactResolver {
            resolver: Resolver::new(cut_time_ms),
            deferred: BTreeMap::new(),
            missing: BTreeSet::new(),
        }
    }

    /// Takes the next changed key. Returns `None` if it is deferred.
    pub fn observe(&mut self, changed: ExactKey) -> Result<Option<ResolvedChange>, Unresolvable> {
        if changed.primary.is_some() || self.missing.contains(&changed.pinned.key) {
            self.defer(changed)?;
            return Ok(None);
        }
        self.change(changed.pinned).map(Some)
    }

    /// Once all changed keys are observed, the keys to read and to pass to [`Self::defer`].
    pub fn missing_primaries(&self) -> impl Iterator<Item = &Key> {
        self.missing.iter()
    }

    /// Keeps a key until the end. If it has a draft, a further primary may be missing afterwards.
    pub fn defer(&mut self, exact: ExactKey) -> Result<(), Unresolvable> {
        self.resolver.reserve(exact.payload_bytes() + (1 + exact.pinned.commits.len()) * OVERHEAD_BYTES)?;
        let ExactKey { pinned, primary } = exact;
        self.resolver.commits.extend(&pinned.commits);
        self.missing.remove(&pinned.key);
        self.deferred.insert(pinned.key.clone(), pinned);
        self.missing.extend(primary.filter(|primary| !self.deferred.contains_key(primary)));
        Ok(())
    }

    /// The next deferred key. Call it only once no primary is missing.
    pub fn next_deferred(&mut self) -> Result<Option<ResolvedChange>, Unresolvable> {
        self.deferred.pop_first().map(|(_, pinned)| self.change(pinned)).transpose()
    }

    fn change(&self, pinned: PinnedKey) -> Result<ResolvedChange, Unresolvable> {
        let key = pinned.key.clone();
        Ok(ResolvedChange { key, content: self.resolver.resolve(pinned)?.map(|resolved| resolved.content) })
    }
}
