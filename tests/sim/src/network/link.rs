//! One direction of a link between two data centres: its bandwidth, and the bounded queues that share it.
//!
//! Each connection has its own queue, and the connections take turns to send one packet. Deliberately absent:
//! congestion control and retransmission, which the tests of `wire/quic` have.

use crate::kernel::SECOND;
use std::collections::VecDeque;

/// The bytes that a connection sends per turn.
const PACKET_BYTES: usize = 1200;

/// The purpose of a connection between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Control,
    Data,
    Bulk,
    Backlog,
}

/// Identifies a connection by its sending and receiving node, and its purpose.
pub(crate) type ConnectionId = (usize, usize, Purpose);

/// The messages that wait on one connection, each with the bytes that it has left to send. Never empty.
#[derive(Debug)]
struct Queue<M> {
    id: ConnectionId,
    messages: VecDeque<(M, usize)>,
}

/// A link that carries messages of type `M`.
#[derive(Debug)]
pub(crate) struct Link<M> {
    /// The bandwidth in bytes per second, and the lower ones of the current overloads.
    bandwidth: u64,
    pub overloads: Vec<u64>,
    /// The time at which the last packet has left.
    pub free_at: u64,
    queues: VecDeque<Queue<M>>,
}

impl<M> Link<M> {
    /// An idle link that sends `bandwidth` bytes per second.
    pub fn new(bandwidth: u64) -> Link<M> {
        Link { bandwidth, overloads: Vec::new(), free_at: 0, queues: VecDeque::new() }
    }

    pub fn is_idle(&self) -> bool {
        self.queues.is_empty()
    }

    /// Queues a message unless its connection would exceed `bytes_max`. An empty queue accepts any size.
    #[must_use]
    pub fn push(&mut self, id: ConnectionId, message: M, bytes: usize, bytes_max: usize) -> bool {
        let Some(queue) = self.queues.iter_mut().find(|queue| queue.id == id) else {
            self.queues.push_back(Queue { id, messages: [(message, bytes)].into() });
            return true;
        };
        let fits = queue.messages.iter().map(|(_, left)| left).sum::<usize>() + bytes <= bytes_max;
        if fits {
            queue.messages.push_back((message, bytes));
        }
        fits
    }

    /// Sends the next packet at time `now`. Returns its message if that is complete at [`Link::free_at`].
    pub fn send_packet(&mut self, now: u64) -> Option<M> {
        let mut queue = self.queues.pop_front()?;
        let (_, left) = queue.messages.front_mut()?;
        let bytes = PACKET_BYTES.min(*left);
        *left -= bytes;
        let bandwidth = self.overloads.iter().copied().fold(self.bandwidth, u64::min);
        self.free_at = now + (bytes as u64 * SECOND).div_ceil(bandwidth);
        let sent = if *left == 0 { queue.messages.pop_front() } else { None };
        if !queue.messages.is_empty() {
            self.queues.push_back(queue);
        }
        sent.map(|(message, _)| message)
    }

    /// Drops the matching messages, including partly sent ones. Returns whether there were any.
    pub fn remove(&mut self, matches: impl Fn(&M) -> bool) -> bool {
        let mut has_removed = false;
        self.queues.retain_mut(|queue| {
            let before = queue.messages.len();
            queue.messages.retain(|(message, _)| !matches(message));
            has_removed |= queue.messages.len() < before;
            !queue.messages.is_empty()
        });
        has_removed
    }

    /// The messages that wait on bulk connections.
    pub fn bulk_messages(&mut self) -> impl Iterator<Item = &mut M> {
        let bulk = self.queues.iter_mut().filter(|queue| queue.id.2 == Purpose::Bulk);
        bulk.flat_map(|queue| &mut queue.messages).map(|(message, _)| message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::MS;

    const DATA: ConnectionId = (0, 1, Purpose::Data);
    const BULK: ConnectionId = (0, 1, Purpose::Bulk);

    /// A link that sends one packet per millisecond.
    fn link() -> Link<&'static str> {
        Link::new(PACKET_BYTES as u64 * 1000)
    }

    /// Sends everything, and returns each message with the millisecond at which it is complete.
    fn drain(link: &mut Link<&'static str>) -> Vec<(&'static str, u64)> {
        let mut sent = Vec::new();
        while !link.is_idle() {
            sent.extend(link.send_packet(link.free_at).map(|message| (message, link.free_at / MS)));
        }
        sent
    }

    #[test]
    fn connections_share_the_bandwidth_and_keep_their_own_order() {
        let mut link = link();
        for (id, message, packets) in [(BULK, "large", 10), (BULK, "next", 1), (DATA, "small", 1)] {
            assert!(link.push(id, message, packets * PACKET_BYTES, usize::MAX));
        }
        assert_eq!(drain(&mut link), [("small", 2), ("large", 11), ("next", 12)]);
    }

    #[test]
    fn the_worst_overload_sets_the_bandwidth() {
        let mut link = link();
        link.overloads = vec![PACKET_BYTES as u64 * 100, PACKET_BYTES as u64 * 10];
        assert!(link.push(DATA, "slow", PACKET_BYTES, 0));
        assert_eq!(drain(&mut link), [("slow", 100)]);
    }

    #[test]
    fn a_full_queue_refuses_messages_only_on_its_own_connection() {
        let mut link = link();
        assert!(link.push(DATA, "oversized", 5000, 1000));
        assert!(!link.push(DATA, "refused", 1, 1000));
        assert!(link.push(BULK, "other", 1, 1000));
        assert!(link.remove(|message| *message == "oversized"));
        assert!(link.push(DATA, "first", 500, 1000) && link.push(DATA, "second", 500, 1000));
        assert_eq!(drain(&mut link).len(), 3);
    }
}
