//! The queue of replies that wait for a log sync, and the memory budget for all pending requests.

use crate::requester::Requester;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use anser_machine::{Lsn, charged_bytes};
use anser_proto::replicate::ReplicaReply;

/// A reply that waits for a sync.
#[derive(Debug)]
pub(crate) struct PendingReply {
    pub requester: Requester,
    pub reply: ReplicaReply,
}

/// Limits the number and total size of pending requests.
#[derive(Debug)]
pub(crate) struct PendingBudget {
    count: usize,
    bytes: usize,
    count_max: usize,
    bytes_max: usize,
}

impl PendingBudget {
    pub fn new(count_max: usize, bytes_max: usize) -> PendingBudget {
        PendingBudget { count: 0, bytes: 0, count_max, bytes_max }
    }

    /// Whether another request of this size may wait. A single request always may, however large.
    pub fn admits(&self, bytes: usize) -> bool {
        self.count == 0
            || (self.count < self.count_max
                && self.bytes.saturating_add(self.charge(bytes)) <= self.bytes_max)
    }

    fn charge(&self, bytes: usize) -> usize {
        charged_bytes(bytes, self.bytes_max)
    }

    pub fn count(&self) -> usize {
        self.count
    }

    pub fn acquire(&mut self, bytes: usize) {
        self.count += 1;
        self.bytes = self.bytes.saturating_add(self.charge(bytes));
    }

    pub fn release(&mut self, bytes: usize) {
        self.count = self.count.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(self.charge(bytes));
    }

    #[cfg(test)]
    pub fn is_unused(&self) -> bool {
        self.count == 0 && self.bytes == 0
    }
}

/// Pending replies, ordered by log position.
#[derive(Debug, Default)]
pub(crate) struct PendingReplies {
    /// The common case: replies that arrived in log order.
    in_order: VecDeque<(Lsn, PendingReply)>,
    /// Replies that arrived out of order, keyed by position and arrival number.
    earlier: BTreeMap<(Lsn, u64), PendingReply>,
    next: u64,
}

impl PendingReplies {
    /// Queues a reply until the log is synced through `lsn`. The caller has checked the budget.
    #[inline]
    pub fn push(&mut self, lsn: Lsn, waiter: PendingReply, budget: &mut PendingBudget) {
        budget.acquire(waiter.reply.payload_bytes());
        if self.in_order.back().is_none_or(|(last, _)| *last <= lsn) {
            self.in_order.push_back((lsn, waiter));
        } else {
            self.earlier.insert((lsn, self.next), waiter);
            self.next += 1;
        }
    }

    /// Removes the replies to the matching requesters, whether synced or not.
    pub fn remove_matching(
        &mut self,
        matches: impl Fn(&Requester) -> bool,
        budget: &mut PendingBudget,
    ) -> Vec<PendingReply> {
        let mut removed = Vec::new();
        for (lsn, waiter) in core::mem::take(&mut self.in_order) {
            if matches(&waiter.requester) {
                removed.push(waiter);
            } else {
                self.in_order.push_back((lsn, waiter));
            }
        }
        for (position, waiter) in core::mem::take(&mut self.earlier) {
            if matches(&waiter.requester) {
                removed.push(waiter);
            } else {
                self.earlier.insert(position, waiter);
            }
        }
        for waiter in &removed {
            budget.release(waiter.reply.payload_bytes());
        }
        removed
    }

    /// Removes one reply whose position is at most `through`.
    #[inline]
    pub fn pop_synced(&mut self, through: Lsn, budget: &mut PendingBudget) -> Option<PendingReply> {
        let waiter = match self.in_order.front() {
            Some((lsn, _)) if *lsn <= through => self.in_order.pop_front().map(|(_, waiter)| waiter),
            Some(_) | None => match self.earlier.first_key_value() {
                Some(((lsn, _), _)) if *lsn <= through => self.earlier.pop_first().map(|(_, waiter)| waiter),
                Some(_) | None => None,
            },
        }?;
        budget.release(waiter.reply.payload_bytes());
        Some(waiter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::{NodeId, PartitionId, RingVersion};
    use anser_proto::{Address, OpId, Role, Tick};

    fn waiter(seq: u64) -> PendingReply {
        let address = Address { node: NodeId([1; 16]), role: Role::Coordinator, slot: 0 };
        let op = OpId { generation: 0, seq };
        let partition = PartitionId(u16::try_from(seq).unwrap());
        let requester = Requester {
            from: address,
            to: address,
            op,
            ring_version: RingVersion(1),
            deadline: Tick(9),
            partition,
        };
        PendingReply { requester, reply: ReplicaReply::Durable }
    }

    #[test]
    fn a_reply_is_released_by_the_sync_that_covers_it() {
        let mut pending = PendingReplies::default();
        let mut budget = PendingBudget::new(10, 10);
        for (seq, lsn) in [(0, 5), (1, 7), (2, 6), (3, 7), (4, 6)] {
            pending.push(Lsn(lsn), waiter(seq), &mut budget);
        }
        let mut released = |through| {
            let mut seqs = alloc::vec::Vec::new();
            while let Some(waiter) = pending.pop_synced(Lsn(through), &mut budget) {
                seqs.push(waiter.requester.op.seq);
            }
            seqs.sort_unstable();
            seqs
        };
        assert_eq!(released(4), []);
        assert_eq!(released(6), [0, 2, 4]);
        assert_eq!(released(6), []);
        assert_eq!(released(9), [1, 3]);
        assert!(budget.is_unused());
    }

    #[test]
    fn removing_some_replies_keeps_the_order_of_the_rest() {
        let mut pending = PendingReplies::default();
        let mut budget = PendingBudget::new(10, 10);
        for (seq, lsn) in [(0, 5), (1, 7), (2, 6), (3, 7), (4, 6)] {
            pending.push(Lsn(lsn), waiter(seq), &mut budget);
        }
        let removed = pending.remove_matching(|requester| requester.partition.0 % 2 == 0, &mut budget);
        assert_eq!(removed.iter().map(|waiter| waiter.requester.op.seq).collect::<Vec<_>>(), [0, 2, 4]);
        assert!(pending.pop_synced(Lsn(6), &mut budget).is_none());
        for seq in [1, 3] {
            assert_eq!(pending.pop_synced(Lsn(7), &mut budget).unwrap().requester.op.seq, seq);
        }
        assert!(budget.is_unused());
    }

    #[test]
    fn the_budget_limits_count_and_bytes_but_admits_a_single_request() {
        let mut budget = PendingBudget::new(2, 10);
        assert!(budget.admits(1000));
        budget.acquire(6);
        assert!(budget.admits(4) && !budget.admits(5));
        budget.acquire(1);
        assert!(!budget.admits(0));
        budget.release(6);
        assert!(budget.admits(9));
    }

    #[test]
    fn one_oversized_state_waits_beside_small_operations() {
        let mut budget = PendingBudget::new(10, 100);
        budget.acquire(5);
        assert!(budget.admits(1000));
        budget.acquire(1000);
        assert!(budget.admits(20) && !budget.admits(21) && !budget.admits(1000));
        budget.release(1000);
        assert!(!budget.is_unused());
        budget.release(5);
        assert!(budget.is_unused());
    }
}
