//! Merging two replicas' states of a key.
//!
//! Versions are matched by request ID. If only one side has a version, the other side's context shows why:
//!
//! | the version is live on | the other side's context | result |
//! |---|---|---|
//! | one side | lacks its dots | kept: the other side has not received it |
//! | one side | covers one of its dots | dropped: the other side has superseded it |
//! | both sides | | kept, with the dots of both |
//!
//! In every case, a version is dropped if either side lists its request as superseded, or has a watermark
//! above it. The merged context is the maximum of both.
//!
//! Invariants I-4 (a version that one side superseded never returns from the other) and I-5 (merging is
//! commutative, associative and idempotent over reachable states). The `superseded` module describes the cost
//! of bounding the set of superseded request IDs.
//!
//! One exception to associativity: a request that is repeated through another gateway has copies with
//! different timestamps, and a watermark may lie between them. The later copy then remains as a sibling,
//! unless it is joined with the earlier one and meets a state that has dropped that. Replicas converge either
//! way, and I-3 holds, since the copies are one write, which the watermark has superseded.

use super::{Dots, KeyState, MergeOutcome, Version, VersionBody};
use crate::context::Context;
use crate::id::{Dot, RequestId};
use core::cmp::Ordering;
use core::mem;

impl KeyState {
    /// Merges another replica's state of the key into this one.
    pub fn merge(&mut self, other: &KeyState) -> MergeOutcome {
        // A key of a linearizable keyspace has no versions.
        if self.register.is_some() || other.register.is_some() {
            return MergeOutcome { changed: self.merge_register(other.register()), clashes: 0 };
        }
        let mut merged = self.merge_versions(other);
        // The context comes last. Otherwise `adopt` would take each of the other side's versions as seen.
        if !self.context.covers(&other.context) {
            self.context.merge(&other.context);
            merged.changed = true;
        }
        merged
    }

    /// Whether this state of an available key has the effects of all writes in `other`. It may have
    /// forgotten authors that `other` still lists, unless that has cells.
    pub fn includes_writes_of(mut self, other: &KeyState) -> bool {
        let outcome = if other.has_cells() { self.merge(other) } else { self.merge_versions(other) };
        !outcome.changed
    }

    /// Merges everything but the context.
    #[inline]
    fn merge_versions(&mut self, other: &KeyState) -> MergeOutcome {
        let mut merged = MergeOutcome::default();
        // The superseded set and the watermark come first, since they judge the versions of both sides.
        let superseded_before = self.superseded.clone();
        self.superseded.merge(&other.superseded);
        merged.changed |= self.watermark < other.watermark;
        self.watermark = self.watermark.max(other.watermark);
        if self.has_cells() || other.has_cells() {
            merged.changed |= self.merge_cells(other);
        }

        // Both lists are sorted by request ID, so one pass pairs them.
        let mine = mem::take(&mut self.live);
        self.live.reserve(mine.len().max(other.live.len()));
        let mut mine = mine.into_iter().peekable();
        let mut theirs = other.live.iter().peekable();
        loop {
            let order = match (mine.peek(), theirs.peek()) {
                (None, None) => break,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((a, _)), Some((b, _))) => a.cmp(b),
            };
            match order {
                Ordering::Less => {
                    let Some((rid, version)) = mine.next() else { break };
                    merged.changed |= !self.keep(rid, version, &other.context);
                }
                Ordering::Greater => {
                    let Some((rid, version)) = theirs.next() else { break };
                    merged.changed |= self.adopt(*rid, version);
                }
                Ordering::Equal => {
                    let Some(((rid, version), (_, theirs))) = mine.next().zip(theirs.next()) else { break };
                    merged.changed |= self.join(rid, version, theirs, &mut merged.clashes);
                }
            }
        }
        self.superseded.truncate();
        merged.changed |= self.superseded != superseded_before;
        merged
    }

    /// Keeps a version that only this side has, unless the other side superseded it. Returns whether it was
    /// kept.
    fn keep(&mut self, rid: RequestId, version: Version, other: &Context) -> bool {
        let seen = version.dots.iter().any(|dot| other.contains(dot));
        let stays = !seen && !self.is_superseded(&rid, &version);
        if stays {
            self.live.push((rid, version));
        }
        stays
    }

    /// Adds a version that only the other side has, unless this side superseded it. Returns whether it was
    /// added.
    fn adopt(&mut self, rid: RequestId, version: &Version) -> bool {
        let seen = version.dots.iter().any(|dot| self.context.contains(dot));
        let taken = !seen && !self.is_superseded(&rid, version);
        if taken {
            self.live.push((rid, version.clone()));
        }
        taken
    }

    /// Combines both sides' versions of one request, unless it is superseded. Returns whether anything
    /// changed.
    fn join(&mut self, rid: RequestId, mut mine: Version, theirs: &Version, clashes: &mut usize) -> bool {
        if self.is_listed_as_superseded(&rid) {
            return true;
        }
        let mut changed = add_dots(&mut mine.dots, &theirs.dots);
        // Every replica must choose the same content, in any order of merges.
        if !same(&mine, theirs) {
            *clashes += usize::from(!mine.is_stub && !theirs.is_stub && mine.body != theirs.body);
            if rank(&mine) < rank(theirs) {
                mine.issued = theirs.issued;
                mine.expires = theirs.expires;
                mine.body = theirs.body.clone();
                mine.is_stub = theirs.is_stub;
                changed = true;
            }
        }
        // The copies may lie on both sides of the watermark, so it judges only the chosen one.
        if !self.is_below_watermark(&rid, &mine) {
            self.live.push((rid, mine));
        }
        changed
    }

    /// Whether a version is recorded as superseded, or is below the blind-write watermark.
    fn is_superseded(&self, rid: &RequestId, version: &Version) -> bool {
        self.is_below_watermark(rid, version) || self.is_listed_as_superseded(rid)
    }

    fn is_listed_as_superseded(&self, rid: &RequestId) -> bool {
        !self.superseded.is_empty() && self.superseded.contains(rid.hash64())
    }
}

/// Merges two sorted lists of dots. Returns whether `mine` grew.
fn add_dots(mine: &mut Dots, theirs: &[Dot]) -> bool {
    let mut added = false;
    for dot in theirs {
        if let Err(at) = mine.binary_search(dot) {
            mine.insert(at, *dot);
            added = true;
        }
    }
    added
}

/// Whether two versions are equal apart from their dots.
fn same(a: &Version, b: &Version) -> bool {
    // Equal values in one process usually share their buffer.
    let is_shared = matches!((&a.body, &b.body), (VersionBody::Value(a), VersionBody::Value(b)) if core::ptr::eq(&**a, &**b));
    a.issued == b.issued
        && a.expires == b.expires
        && a.is_stub == b.is_stub
        && (is_shared || a.body == b.body)
}

/// A total order on the content of the versions of one request. A value outranks its stub (I-111). Times
/// differ if a write was repeated through another gateway, and values if a client has reused a request ID.
fn rank(version: &Version) -> impl Ord {
    let value = version.value().map(|value| (xxhash_rust::xxh3::xxh3_64(value), value));
    (value, version.is_stub, version.issued, version.expires)
}
