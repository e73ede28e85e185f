//! The precedence of rumours, and the queue of rumours that await retransmission.
//!
//! Invariant: a rumour alone never marks a live peer dead. A rumour of its death counts as a suspicion, and
//! each node runs its own suspicion timeout. A false verdict from a slow prober, or from the far side of a
//! healed network partition, therefore cannot harm a peer that is able to refute it.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::NodeId;
use anser_proto::quorum::gossip::PeerState;

/// Higher incarnations are ignored, so that every accepted rumour can be refuted.
pub(super) const INCARNATION_MAX: u64 = u64::MAX / 2;
/// Transmissions of a rumour for each doubling of the cluster's size.
const SENDS_PER_DOUBLING: u32 = 3;

/// A peer's incarnation and state, ordered by precedence: the higher incarnation wins, because only the peer
/// itself raises it. At equal incarnations, the worse state wins.
pub(super) type Status = (u64, PeerState);

/// The status that results from a rumour, if it differs from the known one. Incarnation 0 means that only the
/// peer's address is known.
pub(super) fn merge_status(known: Option<Status>, rumour: Status) -> Option<Status> {
    if rumour.0 > INCARNATION_MAX {
        return None;
    }
    let Some(known) = known else { return Some(rumour) };
    let was_up = known.0 > 0 && known.1 != PeerState::Dead;
    let status = if was_up && rumour.1 == PeerState::Dead { (rumour.0, PeerState::Suspect) } else { rumour };
    (status > known).then_some(status)
}

/// The nodes whose status is being gossiped, with the number of transmissions so far.
#[derive(Debug, Default)]
pub(super) struct RumourQueue {
    sends: BTreeMap<NodeId, u32>,
}

impl RumourQueue {
    /// Queues a node's status, or resets its transmission count.
    pub fn add(&mut self, node: NodeId) {
        self.sends.insert(node, 0);
    }

    pub fn len(&self) -> usize {
        self.sends.len()
    }

    pub fn is_empty(&self) -> bool {
        self.sends.is_empty()
    }

    pub fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.sends.retain(|node, _| keep(node));
    }

    /// Picks up to `count` nodes with the fewest transmissions, and counts one more for each.
    pub fn pick(&mut self, count: usize, peers: usize) -> Vec<NodeId> {
        let mut picked: Vec<(u32, NodeId)> = self.sends.iter().map(|(node, sends)| (*sends, *node)).collect();
        if count < picked.len() {
            picked.select_nth_unstable(count);
            picked.truncate(count);
        }
        picked.sort_unstable();
        for (sends, node) in &picked {
            match sends + 1 < sends_max(peers) {
                true => self.sends.insert(*node, sends + 1),
                false => self.sends.remove(node),
            };
        }
        picked.into_iter().map(|(_, node)| node).collect()
    }
}

/// The number of transmissions of each rumour, which is logarithmic in the number of peers.
fn sends_max(peers: usize) -> u32 {
    SENDS_PER_DOUBLING * (usize::BITS - peers.leading_zeros()).max(2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use PeerState::{Alive, Dead, Suspect};

    #[test]
    fn statuses_are_ordered_by_incarnation_then_severity() {
        let ascending =
            [(0, Dead), (1, Alive), (1, Suspect), (1, Dead), (2, Alive), (100, Dead), (101, Alive)];
        for (i, low) in ascending.iter().enumerate() {
            for (j, high) in ascending.iter().enumerate() {
                assert_eq!(high > low, j > i, "{high:?} after {low:?}");
            }
        }
    }

    #[test]
    fn rumours_merge_by_precedence_and_never_kill_a_live_peer() {
        let table = [
            // known, rumour, merged
            (None, (3, Alive), Some((3, Alive))),
            (None, (3, Dead), Some((3, Dead))),
            (Some((3, Alive)), (3, Alive), None),
            (Some((3, Alive)), (2, Dead), None),
            (Some((3, Alive)), (3, Suspect), Some((3, Suspect))),
            (Some((3, Alive)), (3, Dead), Some((3, Suspect))),
            (Some((3, Alive)), (7, Dead), Some((7, Suspect))),
            (Some((3, Suspect)), (3, Dead), None),
            (Some((3, Suspect)), (3, Alive), None),
            (Some((3, Suspect)), (4, Alive), Some((4, Alive))),
            (Some((3, Dead)), (3, Alive), None),
            (Some((3, Dead)), (4, Alive), Some((4, Alive))),
            (Some((3, Dead)), (4, Suspect), Some((4, Suspect))),
            (Some((3, Dead)), (9, Dead), Some((9, Dead))),
            (Some((0, Suspect)), (9, Dead), Some((9, Dead))),
            (Some((0, Dead)), (1, Alive), Some((1, Alive))),
            (Some((3, Dead)), (INCARNATION_MAX + 1, Alive), None),
            (None, (u64::MAX, Dead), None),
        ];
        for (known, rumour, merged) in table {
            assert_eq!(merge_status(known, rumour), merged, "{rumour:?} merged into {known:?}");
        }
    }

    #[test]
    fn least_sent_rumours_go_first_and_expire() {
        let node = |n| NodeId([n; 16]);
        let mut queue = RumourQueue::default();
        queue.add(node(1));
        assert_eq!(queue.pick(1, 3), [node(1)]);
        queue.add(node(2));
        assert_eq!(queue.pick(1, 3), [node(2)], "not sent yet");
        assert_eq!(queue.pick(5, 3), [node(1), node(2)]);
        let mut sends = 4;
        while !queue.pick(1, 3).is_empty() {
            sends += 1;
        }
        assert_eq!(sends, 2 * sends_max(3), "each rumour is sent up to the limit");
        assert!(queue.is_empty());
    }
}
