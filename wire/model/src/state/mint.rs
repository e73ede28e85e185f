//! Minting: one atomic step that settles what the write has seen and adds its version.
//!
//! Keeps I-1 (a known request is never minted again here) and I-2 (the context grows only by what the write's token
//! showed and by the write's own dot).

use super::{KeyState, MintError, Minted, Seen, Stamp, Version, Write};
use crate::id::{Dot, DotAuthor};
use alloc::vec;
use alloc::vec::Vec;

impl KeyState {
    /// Mints a version for `write` as this copy's `counter`-th write. A write that is older than a blind one known here was under
    /// way when that one came: it counts as known.
    ///
    /// A write that supersedes what is present supersedes what is older instead where another has done so. Elsewhere it becomes a
    /// sibling if it is a retry: what came after an earlier attempt may have superseded that, and is not to be superseded in turn.
    /// Merged, each would settle the other, and both would be gone. The same goes for one that is older than all of a full memory
    /// of settled requests, since it may be a forgotten retry. (Left open: a first attempt that is still in a mailbox when its
    /// retry was minted and superseded elsewhere. Its deadline has nearly always passed by then.)
    ///
    /// # Panics
    /// If the dot is known already, or `counter` is 0: its actor is no longer this copy's own, and the version would be
    /// lost in the next merge. The copy must draw a new Life.
    pub fn mint(&mut self, actor: DotAuthor, counter: u64, write: &Write) -> Result<Minted, MintError> {
        if self.has_seen(&write.rid, write.issued) {
            return Ok(Minted::Known);
        }
        let seen = match &write.seen {
            Seen::Present if self.swept.is_some() => &Seen::Older,
            Seen::Present if write.retry || self.settled.may_have_forgotten(write.issued) => &Seen::Nothing,
            seen => seen,
        };
        let stamp = Stamp { issued: write.issued, rid: write.rid };
        if !self.has_capacity_for(&write.body, seen, stamp) {
            return Err(MintError::TooManySiblings);
        }
        self.settle(seen, stamp);
        let dot = Dot { actor, counter };
        assert!(!self.context.contains(&dot), "dot {dot} was minted before: this copy's Life is not its own");
        self.context.insert(&dot);
        let version = Version {
            dots: vec![dot],
            issued: write.issued,
            expires: write.expires,
            body: write.body.clone(),
        };
        if let Err(at) = self.find(&write.rid) {
            self.live.insert(at, (write.rid, version));
        }
        Ok(Minted::New(dot))
    }

    /// Settles what a write has seen; never its own request, whatever its token says.
    fn settle(&mut self, seen: &Seen, stamp: Stamp) {
        let (own, issued) = (stamp.rid.hash64(), stamp.issued);
        match seen {
            Seen::Nothing => return,
            Seen::Older => return self.sweep(stamp),
            Seen::Present => {
                let settled = &mut self.settled;
                self.live.retain(|(rid, version)| {
                    let stays = stamp < Stamp { issued: version.issued, rid: *rid };
                    if !stays {
                        settled.insert(rid.hash64(), version.issued);
                    }
                    stays
                });
            }
            Seen::Token { context, rids, ages } => {
                self.sweep_before(ages.swept);
                let settled = &mut self.settled;
                self.live.retain(|(rid, version)| {
                    let hash = rid.hash64();
                    let stays = hash == own || !seen.settles(hash, version);
                    if !stays {
                        settled.insert(hash, version.issued);
                    }
                    stays
                });
                // A request that this copy never met was first tried before it was shown: the writer's clock, which
                // follows every reply, is no earlier. Counted among the newest, even if the writer's clock went back: a
                // full memory would forget it at once, and a token may have nothing but the id of what it settles.
                let issued = settled.next().max(issued);
                let unmet: Vec<u64> =
                    rids.iter().copied().filter(|hash| *hash != own && !settled.contains(*hash)).collect();
                for hash in unmet {
                    settled.insert(hash, issued);
                }
                self.context.merge(context);
            }
        }
        self.settled.cut();
    }
}

impl Seen {
    /// Whether a version was seen.
    pub(super) fn settles(&self, hash: u64, version: &Version) -> bool {
        match self {
            Seen::Present => true,
            Seen::Nothing | Seen::Older => false,
            Seen::Token { context, rids, .. } => {
                version.dots.iter().any(|dot| context.contains(dot)) || rids.contains(&hash)
            }
        }
    }
}
