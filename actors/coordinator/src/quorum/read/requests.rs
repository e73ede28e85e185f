//! Tracks the request that a read has sent to each replica, including its retries. Sends nothing itself.

use crate::config::{TRIES_MAX, retry_delay_us};
use crate::quorum::damage::CopyState;
use crate::quorum::failure::{ReplicaRefusal, classify_refusal};
use crate::quorum::latency::Latency;
use alloc::vec::Vec;
use anser_model::NodeId;
use anser_proto::replicate::ReadMode;
use anser_proto::{Refusal, Tick};
use smallvec::SmallVec;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadState {
    Waiting,
    Answered,
    /// Refused, with a retry due at this time.
    Again(Tick),
    /// Refused temporarily. It is retried only if the other replicas do not suffice.
    Refused,
    /// No usable answer is expected.
    Lost,
}

#[derive(Debug)]
struct Request {
    node: NodeId,
    sent: Tick,
    want: ReadMode,
    tries: u8,
    state: ReadState,
    /// Whether the last request could not be sent, or the replica is considered dead.
    unreached: bool,
    /// Whether the replica has reported the loss of the key, and has not answered since.
    has_lost_key: bool,
    /// Whether the replica's last reply said that it does not serve the key's partition.
    is_not_serving: bool,
}

impl Request {
    fn retry_at(&self) -> Option<Tick> {
        if let ReadState::Again(at) = self.state { Some(at) } else { None }
    }
}

/// At most one request per replica.
#[derive(Debug, Default)]
pub(super) struct ReadRequests(SmallVec<[Request; 2]>);

impl ReadRequests {
    /// Records a request or a retry.
    pub fn asked(&mut self, node: NodeId, want: ReadMode, now: Tick) {
        match self.0.iter_mut().find(|request| request.node == node) {
            Some(request) => {
                request.tries = request.tries.saturating_add(1);
                request.sent = now;
                request.want = want;
                request.state = ReadState::Waiting;
            }
            None => {
                let state = ReadState::Waiting;
                self.0.push(Request {
                    node,
                    sent: now,
                    want,
                    tries: 1,
                    state,
                    unreached: false,
                    has_lost_key: false,
                    is_not_serving: false,
                });
            }
        }
    }

    /// Records an answer, and returns when its request was sent. Returns `None` for an unexpected answer.
    pub fn answered(&mut self, node: NodeId, want: ReadMode) -> Option<Tick> {
        let request = self.waiting_mut(node).filter(|request| request.want == want)?;
        request.state = ReadState::Answered;
        request.unreached = false;
        request.has_lost_key = false;
        request.is_not_serving = false;
        Some(request.sent)
    }

    /// Records a refusal. Returns whether a reply was awaited.
    pub fn refused(&mut self, node: NodeId, refusal: Refusal) -> bool {
        let Some(request) = self.waiting_mut(node) else { return false };
        request.state = match classify_refusal(refusal) {
            ReplicaRefusal::Later => ReadState::Refused,
            ReplicaRefusal::Never | ReplicaRefusal::RingVersion | ReplicaRefusal::GcGeneration(_) => {
                ReadState::Lost
            }
        };
        request.unreached = refusal == Refusal::NotSent;
        request.has_lost_key |= refusal == Refusal::Lost;
        request.is_not_serving = refusal == Refusal::NotServing;
        true
    }

    /// Gives up on a node whose answer cannot be used.
    pub fn give_up(&mut self, node: NodeId) {
        if let Some(request) = self.0.iter_mut().find(|request| request.node == node) {
            request.state = ReadState::Lost;
        }
    }

    /// Gives up on the dead replicas that have not answered, and returns them.
    pub fn give_up_dead(&mut self, is_dead: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
        let mut dead = Vec::new();
        for request in &mut self.0 {
            let expected = match request.state {
                ReadState::Waiting | ReadState::Again(_) | ReadState::Refused => true,
                ReadState::Answered | ReadState::Lost => false,
            };
            if expected && is_dead(&request.node) {
                request.state = ReadState::Lost;
                request.unreached = true;
                dead.push(request.node);
            }
        }
        dead
    }

    /// The request to repeat for a pending replica, unless its retries are exhausted.
    pub fn retry_of(&self, node: NodeId) -> Option<ReadMode> {
        let request =
            self.0.iter().find(|request| request.node == node && request.state == ReadState::Waiting)?;
        (request.tries < TRIES_MAX).then_some(request.want)
    }

    /// Schedules retries for the replicas that refused, up to `TRIES_MAX` each.
    pub fn schedule_retries(&mut self, now: Tick) {
        for request in &mut self.0 {
            if request.state == ReadState::Refused {
                request.state = match request.tries < TRIES_MAX {
                    true => ReadState::Again(now.plus_us(retry_delay_us(request.tries))),
                    false => ReadState::Lost,
                };
            }
        }
    }

    /// The retries that are due.
    pub fn due(&self, now: Tick) -> Vec<(NodeId, ReadMode)> {
        let due = self.0.iter().filter(|request| request.retry_at().is_some_and(|at| at <= now));
        due.map(|request| (request.node, request.want)).collect()
    }

    /// The time of the next retry.
    pub fn wakes_at(&self) -> Option<Tick> {
        self.0.iter().filter_map(Request::retry_at).min()
    }

    /// Whether a replica was asked for its full state.
    pub fn wants_full(&self, node: &NodeId) -> bool {
        self.0.iter().any(|request| request.node == *node && request.want == ReadMode::Full)
    }

    /// Whether a request for a full state is pending and not `late`.
    pub fn expects_full(&self, late: impl Fn(&NodeId, Tick) -> bool) -> bool {
        let comes = |request: &Request| request.want == ReadMode::Full && request.state == ReadState::Waiting;
        self.0.iter().any(|request| comes(request) && !late(&request.node, request.sent))
    }

    /// The pending replicas, and when each was asked.
    pub fn waiting(&self) -> impl Iterator<Item = (NodeId, Tick)> + '_ {
        let waiting = self.0.iter().filter(|request| request.state == ReadState::Waiting);
        waiting.map(|request| (request.node, request.sent))
    }

    /// The highest p95 latency among the pending replicas.
    pub fn p95_us(&self, latency: &Latency) -> u64 {
        self.waiting().map(|(node, _)| latency.p95_us(&node)).max().unwrap_or(0)
    }

    /// Whether a replica has answered or still may. `None` if it was not asked.
    pub fn expects(&self, node: &NodeId) -> Option<bool> {
        let request = self.0.iter().find(|request| request.node == *node)?;
        Some(match request.state {
            ReadState::Waiting | ReadState::Answered | ReadState::Again(_) => true,
            ReadState::Refused | ReadState::Lost => false,
        })
    }

    /// Whether a replica is known to have lost the key.
    pub fn has_lost_key(&self, node: &NodeId) -> bool {
        self.0.iter().any(|request| request.node == *node && request.has_lost_key)
    }

    /// What a replica has said about its copy of the key.
    pub fn copy_of(&self, node: &NodeId) -> CopyState {
        match self.0.iter().find(|request| request.node == *node) {
            Some(request) if request.has_lost_key => CopyState::Damaged,
            Some(request) if request.is_not_serving => CopyState::NotServing,
            _ => CopyState::Usable,
        }
    }

    /// The number of replicas that are known to have lost the key.
    pub fn lost_copies(&self) -> usize {
        self.0.iter().filter(|request| request.has_lost_key).count()
    }

    /// Whether no request is known to have reached a replica.
    pub fn reached_none(&self) -> bool {
        self.0.iter().all(|request| request.unreached)
    }

    fn waiting_mut(&mut self, node: NodeId) -> Option<&mut Request> {
        self.0.iter_mut().find(|request| request.node == node && request.state == ReadState::Waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId([1; 16]);
    const B: NodeId = NodeId([2; 16]);

    #[test]
    fn an_answer_counts_once_and_only_if_asked_for() {
        let mut requests = ReadRequests::default();
        requests.asked(A, ReadMode::Digest, Tick(5));
        assert_eq!(requests.answered(B, ReadMode::Digest), None);
        assert_eq!(requests.answered(A, ReadMode::Full), None);
        assert_eq!(requests.answered(A, ReadMode::Digest), Some(Tick(5)));
        assert_eq!(requests.answered(A, ReadMode::Digest), None);
        requests.asked(A, ReadMode::Full, Tick(9));
        assert!(requests.wants_full(&A) && requests.expects_full(|_, sent| sent < Tick(9)));
        assert_eq!(requests.answered(A, ReadMode::Full), Some(Tick(9)));
    }

    #[test]
    fn refused_read_is_retried_a_bounded_number_of_times() {
        let mut requests = ReadRequests::default();
        requests.asked(A, ReadMode::Full, Tick(0));
        let mut tries = 1;
        loop {
            assert!(requests.refused(A, Refusal::NotSent));
            assert!(!requests.refused(A, Refusal::NotSent), "once");
            assert_eq!(requests.expects(&A), Some(false));
            requests.schedule_retries(Tick(0));
            let Some(at) = requests.wakes_at() else { break };
            assert_eq!(requests.expects(&A), Some(true));
            assert_eq!((requests.due(Tick(at.0 - 1)), requests.due(at)), (vec![], vec![(A, ReadMode::Full)]));
            requests.asked(A, ReadMode::Full, at);
            tries += 1;
        }
        assert_eq!((tries, requests.reached_none()), (TRIES_MAX, true));
    }

    #[test]
    fn dead_replica_is_given_up_once() {
        let mut requests = ReadRequests::default();
        requests.asked(A, ReadMode::Full, Tick(0));
        requests.asked(B, ReadMode::Digest, Tick(0));
        assert_eq!(requests.answered(B, ReadMode::Digest), Some(Tick(0)));
        assert_eq!(requests.give_up_dead(|_| true), [A], "B has already answered");
        assert_eq!(requests.give_up_dead(|_| true), []);
        assert!(!requests.reached_none());
    }
}
