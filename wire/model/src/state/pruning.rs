//! Removes the context entries that a state no longer needs. Every start of a replica is a new dot author, so
//! a context would otherwise grow with each restart.
//!
//! An entry serves to drop superseded versions in a merge. There are two ways to do without it:
//!
//! - The watermark drops all older versions too. *Pruning* removes the entries whose
//!   [timed counters](crate::context) are below it.
//! - A write with a token raises no watermark. Tombstone GC *trims* the entries of such a key, once no copy
//!   of their versions is left anywhere.
//!
//! Invariant I-621: pruned states have the same live versions as unpruned ones, also when they merge with
//! each other. The exception is the one that the `merge` module describes: the later copy of a request with
//! two timestamps can remain as a sibling in more orders of merges.
//!
//! Deliberately absent: a limit on the number of entries, which would bring superseded versions back. A state
//! with cells keeps its context, since the authors of its commands survive restarts (I-46).

use super::KeyState;
use crate::context::{Context, is_counter_before};
use crate::hlc::Hlc;
use crate::id::{Dot, DotAuthor};
use alloc::vec::Vec;

impl KeyState {
    /// Removes the context entries below the watermark, and returns whether there were any. A replica does
    /// so before it stores a state.
    #[inline]
    pub fn prune_context(&mut self) -> bool {
        let watermark = self.swept();
        self.context.entries().iter().any(|(_, counter)| is_counter_before(*counter, watermark))
            && self.remove_entries(|last| is_counter_before(last.counter, watermark))
    }

    /// The context entries of the authors without a live version. Empty for a state with cells.
    pub fn stale_entries(&self) -> Context {
        let mut stale = self.context.clone();
        stale.retain(|last| !self.has_cells() && !self.has_live_dot(&last.actor));
        stale
    }

    /// The Unix time in milliseconds by which more than `count` of the [stale](KeyState::stale_entries)
    /// authors had last written the key. `None` if there are not that many.
    pub fn stale_from_ms(&self, count: usize) -> Option<u64> {
        let newest_ms = self.newest().ms();
        // A counter that is not timed gives a time in 1970. One that is ahead of the key says nothing about
        // time either: the keys of a shard share their counter, which a wrong clock may have raised.
        let time_ms = |counter: u64| Some(Hlc(counter).ms()).filter(|ms| *ms <= newest_ms).unwrap_or(0);
        let stale = self.stale_entries();
        let mut times_ms: Vec<u64> = stale.entries().iter().map(|(_, counter)| time_ms(*counter)).collect();
        times_ms.sort_unstable();
        times_ms.get(count).copied()
    }

    /// Removes the context entries that `extinct` covers, and returns whether there were any.
    ///
    /// No replica, hint or acceptable message may hold a version with a dot in `extinct` (I-622). A merge
    /// would bring it back.
    pub fn trim_context(&mut self, extinct: &Context) -> bool {
        self.remove_entries(|last| extinct.contains(last))
    }

    /// Removes the redundant entries among the stale ones, and returns whether there were any.
    fn remove_entries(&mut self, is_redundant: impl Fn(&Dot) -> bool) -> bool {
        if self.has_cells() {
            return false;
        }
        let authors = self.context.len();
        let mut context = core::mem::take(&mut self.context);
        // A live dot is below the watermark if its version has the timestamp of a later copy.
        context.retain(|last| !is_redundant(last) || self.has_live_dot(&last.actor));
        self.context = context;
        self.context.len() < authors
    }

    /// Whether a live version has a dot of this author.
    fn has_live_dot(&self, author: &DotAuthor) -> bool {
        self.live.iter().any(|(_, version)| version.dots.iter().any(|dot| dot.actor == *author))
    }
}

#[cfg(test)]
mod tests;
