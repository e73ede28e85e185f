//! The bounded set of a key's superseded request IDs, which keeps a late retry from returning as a sibling.
//!
//! Invariant I-5: the set is a map in which the greater timestamp wins, truncated to the [`SUPERSEDED_MAX`]
//! latest entries by (timestamp, hash). Truncating a subset to its latest k entries does not change the
//! latest k of a union, so every merge and mint can truncate, in any order. Truncating only when minting
//! would let the set grow without bound on a replica that never mints.
//!
//! A late retry of an evicted request may be minted again. Depending on the order of merges it may then
//! appear as a duplicate sibling, but two replicas that merge each other's states still converge. To avoid
//! losing a version, such a write must not supersede anything: see [`SupersededSet::may_have_evicted`].
//!
//! Two requests with the same hash would be treated as one. With 64 bits and so few entries, the probability
//! is a few in 10^18 per write.

use crate::hlc::Hlc;
use alloc::vec::Vec;

/// Maximum number of superseded request IDs kept per key. The oldest are evicted first.
pub const SUPERSEDED_MAX: usize = 64;

/// The sorted hashes of superseded request IDs, each with a timestamp no earlier than its first attempt's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SupersededSet(Vec<(u64, Hlc)>);

impl SupersededSet {
    /// Wraps decoded entries. `None` if they are not strictly sorted, or exceed the limit.
    pub fn from_sorted(entries: Vec<(u64, Hlc)>) -> Option<SupersededSet> {
        let sorted = entries.is_sorted_by(|a, b| a.0 < b.0);
        (sorted && entries.len() <= SUPERSEDED_MAX).then_some(SupersededSet(entries))
    }

    pub fn entries(&self) -> &[(u64, Hlc)] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, hash: u64) -> bool {
        self.find(hash).is_ok()
    }

    /// A timestamp later than that of every entry.
    pub fn next(&self) -> Hlc {
        let newest = self.0.iter().map(|(_, issued)| issued.0).max();
        Hlc(newest.map_or(0, |newest| newest.saturating_add(1)))
    }

    /// Inserts an entry; the greater timestamp wins. The caller must finish with [`SupersededSet::truncate`].
    pub fn insert(&mut self, hash: u64, issued: Hlc) {
        match self.find(hash) {
            Ok(at) => {
                if let Some((_, known)) = self.0.get_mut(at) {
                    *known = (*known).max(issued);
                }
            }
            Err(at) => self.0.insert(at, (hash, issued)),
        }
    }

    /// Inserts all entries of `other`. The caller must finish with [`SupersededSet::truncate`].
    pub fn merge(&mut self, other: &SupersededSet) {
        if self.0.is_empty() {
            self.0.clone_from(&other.0);
        } else if self.0 != other.0 {
            for (hash, issued) in &other.0 {
                self.insert(*hash, *issued);
            }
        }
    }

    /// Evicts all but the latest [`SUPERSEDED_MAX`] entries.
    pub fn truncate(&mut self) {
        let Some(excess @ 1..) = self.0.len().checked_sub(SUPERSEDED_MAX) else { return };
        let mut order: Vec<(Hlc, u64)> = self.0.iter().map(|(hash, issued)| (*issued, *hash)).collect();
        let (_, oldest_kept, _) = order.select_nth_unstable(excess);
        let oldest_kept = *oldest_kept;
        self.0.retain(|(hash, issued)| (*issued, *hash) >= oldest_kept);
    }

    /// Whether a request with this timestamp may have been superseded and then evicted. If its retry
    /// superseded the current version, both would be lost, since other replicas may still record the retry as
    /// superseded.
    pub fn may_have_evicted(&self, issued: Hlc) -> bool {
        self.0.len() >= SUPERSEDED_MAX && self.0.iter().all(|(_, kept)| issued <= *kept)
    }

    fn find(&self, hash: u64) -> Result<usize, usize> {
        self.0.binary_search_by_key(&hash, |(known, _)| *known)
    }
}
