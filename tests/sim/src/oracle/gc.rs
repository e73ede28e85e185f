//! Tracks what replicas may forget: collected tombstones, and old entries in a key's history of superseded
//! request IDs.

use super::Oracle;
use anser_model::KeyState;
use anser_model::state::SUPERSEDED_MAX;

impl Oracle {
    /// Records that a replica collects a key whose last state was `dead`. Exempts all writes in that state
    /// from the durability checks, and returns the superseded ones.
    pub fn collect_key(&mut self, node: usize, slot: usize, dead: &KeyState) -> Vec<usize> {
        let known: Vec<usize> =
            self.slots[slot].writes.iter().copied().filter(|write| self.covers(dead, *write)).collect();
        let is_live = |write: &usize| dead.live().iter().any(|(rid, _)| *rid == self.writes[*write].rid);
        let (left, superseded): (Vec<usize>, Vec<usize>) = known.iter().copied().partition(is_live);
        for write in left.into_iter().chain(superseded.iter().copied()) {
            self.writes[write].collected = true;
        }
        for write in &superseded {
            self.writes[*write].must_stay_deleted = true;
        }
        // The node's next dot for this key implies nothing about the collected ones.
        let id = self.ids[node];
        self.slots[slot].last_minted.retain(|minter, _| minter.node != id);
        self.slots[slot].collected = true;
        superseded
    }

    /// A value that is live in `state` although a collected tombstone had superseded it. A superseded
    /// tombstone may be live: it has nothing left to delete, and is collected later.
    pub fn resurrected(&self, state: &KeyState) -> Option<usize> {
        let writes = state.live().iter().filter_map(|(rid, _)| self.write_of(rid));
        writes
            .into_iter()
            .find(|write| self.writes[*write].must_stay_deleted && !self.writes[*write].is_delete)
    }

    /// A node that holds a resurrected write of the key, and that write.
    pub fn resurrected_anywhere(&self, slot: usize) -> Option<(usize, usize)> {
        let resurrected = |node: &usize| {
            let store = &self.stores[*node];
            let found =
                self.resurrected(store.memory(slot)).or_else(|| self.resurrected(store.durable(slot)));
            found.map(|write| (*node, write))
        };
        // A removed node keeps its data, but never sends it.
        let others = self.others(slot).filter(|node| self.is_member(*node));
        self.intact_replicas(slot).chain(others).find_map(|node| resurrected(&node))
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
        by_id && self.slots[written.slot].writes.len() >= SUPERSEDED_MAX
    }
}
