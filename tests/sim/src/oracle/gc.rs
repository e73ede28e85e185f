//! Tracks what replicas may forget: collected tombstones, and old entries in a key's history of superseded
//! request IDs.

use super::Truth;
use anser_model::KeyState;
use anser_model::state::SETTLED_MAX;

impl Truth {
    /// Records that a replica collects a key whose last state was `dead`. Exempts all writes in that state
    /// from the durability checks, and returns the superseded ones.
    pub fn forget(&mut self, node: usize, slot: usize, dead: &KeyState) -> Vec<usize> {
        let known: Vec<usize> =
            self.slots[slot].writes.iter().copied().filter(|write| self.tells_of(dead, *write)).collect();
        let is_live = |write: &usize| dead.live().iter().any(|(rid, _)| *rid == self.writes[*write].rid);
        let (left, settled): (Vec<usize>, Vec<usize>) = known.iter().copied().partition(is_live);
        for write in left.into_iter().chain(settled.iter().copied()) {
            self.writes[write].forgotten = true;
        }
        for write in &settled {
            self.writes[*write].buried = true;
        }
        // The node's next dot for this key implies nothing about the collected ones.
        let id = self.ids[node];
        self.slots[slot].last_minted.retain(|minter, _| minter.node != id);
        self.slots[slot].forgotten = true;
        settled
    }

    /// A value that is live in `state` although a collected tombstone had superseded it. A superseded
    /// tombstone may be live: it has nothing left to delete, and is collected later.
    pub fn zombie(&self, state: &KeyState) -> Option<usize> {
        let writes = state.live().iter().filter_map(|(rid, _)| self.write_of(rid));
        writes.into_iter().find(|write| self.writes[*write].buried && !self.writes[*write].is_delete)
    }

    /// A node that holds a resurrected write of the key, and that write.
    pub fn zombie_anywhere(&self, slot: usize) -> Option<(usize, usize)> {
        let zombie = |node: &usize| {
            let copies = &self.copies[*node];
            let found = self.zombie(copies.memory(slot)).or_else(|| self.zombie(copies.durable(slot)));
            found.map(|write| (*node, write))
        };
        // A removed node keeps its data, but never sends it.
        let others = self.others(slot).filter(|node| self.is_member(*node));
        self.whole_replicas(slot).chain(others).find_map(|node| zombie(&node))
    }

    /// Whether a replica may have forgotten that a write was superseded. The write may then reappear as a
    /// sibling, though it never supersedes anything: the price of a bounded history.
    ///
    /// This affects late retries. It also affects a write that was superseded by request ID alone while a
    /// replica holding it was down; a receipt's token cannot distinguish its dot from an earlier, unseen dot
    /// of the same instance. Any entry can be evicted, not just the oldest, since IDs that a token brings
    /// back count as new.
    pub fn may_be_forgotten(&self, write: usize) -> bool {
        let written = &self.writes[write];
        let by_id = written.attempts > 1 || written.dots.len() > 1 || written.named_by_id;
        by_id && self.slots[written.slot].writes.len() >= SETTLED_MAX
    }
}
