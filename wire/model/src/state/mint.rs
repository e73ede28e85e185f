//! Minting: the atomic step that removes the versions a write supersedes and adds its new version.
//!
//! 1. A write that the state has seen already changes nothing. This makes retries idempotent.
//! 2. The write is refused if it would leave too many siblings.
//! 3. The versions that the write supersedes are removed. The context and the superseded set, or else the
//!    watermark, remember them, so that a merge cannot bring them back.
//! 4. The new version is added, and its dot joins the context.
//!
//! Invariants I-1 (a known request is never minted again on this replica) and I-2 (the context grows only by
//! the write's token and its own dot).

use super::{KeyState, MintError, Minted, Stamp, Supersedes, Version, Write};
use crate::context::is_counter_before;
use crate::id::{Dot, DotAuthor, RequestId};
use alloc::vec::Vec;

impl KeyState {
    /// Mints a version for `write` with the dot `(actor, counter)`.
    ///
    /// A write below the blind-write watermark was concurrent with the blind write that superseded it, and
    /// counts as [`Minted::Known`].
    ///
    /// A write affects cells only through the watermark: a blind write removes all older ones, and a token
    /// those that had expired when it was read.
    ///
    /// [`Supersedes::Present`] is adjusted in three cases:
    ///
    /// - If the state has a watermark or cells, the write acts as [`Supersedes::Older`].
    /// - Otherwise a retry becomes a sibling. A later write may have superseded its first attempt; if the
    ///   retry superseded that write in turn, a merge would drop both.
    /// - A write that is no newer than any entry of a full superseded set also becomes a sibling, since it
    ///   may be an evicted retry.
    ///
    /// One case is not covered: a first attempt that is still in a mailbox after its retry was minted and
    /// superseded elsewhere. Its deadline has nearly always passed by then.
    ///
    /// # Panics
    /// If the context already contains the dot, or `counter` is 0. The author then no longer belongs to this
    /// replica alone, and the next merge would lose the version. The replica must switch to a new instance
    /// ID. Also if a timed `counter` is below the write's timestamp: see [`crate::context::next_counter`].
    pub fn mint(&mut self, actor: DotAuthor, counter: u64, write: &Write) -> Result<Minted, MintError> {
        if self.has_seen(&write.rid, write.issued) {
            return Ok(Minted::Known);
        }
        let seen = match &write.seen {
            Supersedes::Present if self.watermark.is_some() || self.has_cells() => &Supersedes::Older,
            Supersedes::Present if write.retry || self.superseded.may_have_evicted(write.issued) => {
                &Supersedes::Nothing
            }
            seen => seen,
        };
        let stamp = Stamp { issued: write.issued, rid: write.rid };
        if !self.has_capacity_for(&write.body, seen, stamp) {
            return Err(MintError::TooManySiblings);
        }
        self.supersede(seen, stamp);
        let dot = Dot { actor, counter };
        let version = Version {
            dots: [dot].into(),
            issued: write.issued,
            expires: write.expires,
            body: write.body.clone(),
            is_stub: false,
        };
        self.add_version(write.rid, dot, version);
        Ok(Minted::New(dot))
    }

    /// Adds a version with a new dot.
    pub(super) fn add_version(&mut self, rid: RequestId, dot: Dot, version: Version) {
        assert!(!self.context.contains(&dot), "dot {dot} was minted before: the instance ID is not unique");
        assert!(!is_counter_before(dot.counter, version.issued), "dot {dot} is below its timestamp");
        self.context.insert(&dot);
        if let Err(at) = self.find(&rid) {
            self.live.insert(at, (rid, version));
        }
    }

    /// Removes the versions that a write supersedes. A write never supersedes its own request, even if its
    /// token lists it.
    fn supersede(&mut self, seen: &Supersedes, stamp: Stamp) {
        let own = stamp.rid.hash64();
        let issued = stamp.issued;
        match seen {
            Supersedes::Nothing => return,
            Supersedes::Older | Supersedes::Ordered => return self.raise_watermark(stamp),
            Supersedes::Present => {
                let superseded = &mut self.superseded;
                self.live.retain(|(rid, version)| {
                    // A version with a later timestamp remains as a sibling.
                    let stays = stamp < Stamp { issued: version.issued, rid: *rid };
                    if !stays {
                        superseded.insert(rid.hash64(), version.issued);
                    }
                    stays
                });
            }
            Supersedes::Token { context, rids, clocks } => {
                self.raise_watermark_to(clocks.watermark);
                let superseded = &mut self.superseded;
                self.live.retain(|(rid, version)| {
                    let hash = rid.hash64();
                    let stays = hash == own || !seen.covers(hash, version);
                    if !stays {
                        superseded.insert(hash, version.issued);
                    }
                    stays
                });
                // Record the requests that this replica has never received. Their first attempts precede the
                // read that produced the token, and the writer's clock follows every reply, so `issued` is an
                // upper bound. Rank them among the newest even if the writer's clock went backwards: a full
                // set would otherwise evict them immediately, and the ID may be the token's only evidence of
                // a version.
                let issued = superseded.next().max(issued);
                let unmet: Vec<u64> =
                    rids.iter().copied().filter(|hash| *hash != own && !superseded.contains(*hash)).collect();
                for hash in unmet {
                    superseded.insert(hash, issued);
                }
                // The client may have read versions that this replica never received. Once the context covers
                // their dots, a merge removes them from the replicas that have them.
                self.context.merge(context);
            }
        }
        self.superseded.truncate();
    }
}

impl Supersedes {
    /// Whether the write supersedes this version by causality. Timestamps are not compared.
    pub(super) fn covers(&self, hash: u64, version: &Version) -> bool {
        match self {
            Supersedes::Present => true,
            Supersedes::Nothing | Supersedes::Older | Supersedes::Ordered => false,
            Supersedes::Token { context, rids, .. } => {
                version.dots.iter().any(|dot| context.contains(dot)) || rids.contains(&hash)
            }
        }
    }
}
