//! Removes the context entries that a state no longer needs. Every start of a replica is a new dot author, so
//! a context would otherwise grow with each restart.
//!
//! An entry serves to drop superseded versions in a merge. The watermark drops all older versions too, so an
//! entry whose [timed counter](crate::context) is below the watermark is redundant.
//!
//! Invariant I-621: pruned states have the same live versions as unpruned ones, also when they merge with
//! each other. The exception is the one that the `merge` module describes: the later copy of a request with
//! two timestamps can remain as a sibling in more orders of merges.
//!
//! Deliberately absent: a limit on the number of entries, which would bring superseded versions back. Nor is
//! a state with cells pruned, since the authors of its commands survive restarts (I-46).

use super::KeyState;
use crate::context::is_counter_before;
use crate::id::DotAuthor;

impl KeyState {
    /// Removes the context entries below the watermark, and returns whether there were any. A replica does
    /// so before it stores a state.
    #[inline]
    pub fn prune_context(&mut self) -> bool {
        let watermark = self.swept();
        let entries = self.context.entries();
        if self.has_cells() || !entries.iter().any(|(_, counter)| is_counter_before(*counter, watermark)) {
            return false;
        }
        let authors = entries.len();
        let mut context = core::mem::take(&mut self.context);
        // A live dot is below the watermark if its version has the timestamp of a later copy.
        context.retain(|last| !is_counter_before(last.counter, watermark) || self.has_live_dot(&last.actor));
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
