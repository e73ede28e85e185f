//! Tracks the requests that a machine has received and not answered, so that the host can answer them after a
//! panic.
//!
//! Invariant: an admitted request is answered by the machine, or as `Crashed` if the machine panics. It is
//! dropped from this table unanswered only after its deadline.

use crate::admission::Freed;
use anser_model::RingVersion;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Tick};
use foldhash::HashMap;
use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

/// Identifies a request. The operation comes first, since comparisons mostly end there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RequestKey {
    op: OpId,
    from: Address,
}

impl Hash for RequestKey {
    /// Omits the node and the role, in which few requests differ alone.
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.op.seq);
        hasher.write_u32(self.op.generation);
        hasher.write_u32(self.from.slot);
    }
}

/// An unanswered request, with its duplicates.
#[derive(Clone, Copy, Debug)]
struct Unanswered {
    to: Address,
    ring_version: RingVersion,
    deadline: Tick,
    bytes: usize,
    count: usize,
}

/// The unanswered requests of one machine.
#[derive(Debug, Default)]
pub(crate) struct Inflight {
    /// In arrival order. Most requests are answered in that order, and so need no hash lookup.
    in_order: VecDeque<(RequestKey, Unanswered)>,
    overtaken: HashMap<RequestKey, Unanswered>,
}

impl Inflight {
    pub(crate) fn is_empty(&self) -> bool {
        self.in_order.is_empty() && self.overtaken.is_empty()
    }

    /// Records a request and the bytes charged for it. A duplicate is recorded again.
    pub(crate) fn note(&mut self, request: &Envelope, bytes: usize) {
        let Envelope { from, to, op, ring_version, deadline, .. } = *request;
        self.in_order
            .push_back((RequestKey { op, from }, Unanswered { to, ring_version, deadline, bytes, count: 1 }));
    }

    /// Removes the first `wanted` request from the queue, and moves those before it to `overtaken`. Moves all
    /// of them if there is no match.
    fn take_in_order(&mut self, wanted: Option<RequestKey>) -> Option<Unanswered> {
        while let Some((key, request)) = self.in_order.pop_front() {
            if Some(key) == wanted {
                return Some(request);
            }
            let all = self.overtaken.entry(key).or_insert(Unanswered { bytes: 0, count: 0, ..request });
            all.bytes = all.bytes.saturating_add(request.bytes);
            all.deadline = all.deadline.max(request.deadline);
            all.count += 1;
        }
        None
    }

    /// Inspects an outgoing message. The last reply to a request frees its capacity.
    #[inline]
    pub(crate) fn sent(&mut self, answer: &Envelope, freed: &mut Freed) {
        if self.is_empty() || !answer.body.is_final_reply() {
            return;
        }
        match &answer.body {
            Body::Replicated(ReplicaReply::DurableAll { seqs }) => {
                for &seq in seqs {
                    self.answered(RequestKey { op: OpId { seq, ..answer.op }, from: answer.to }, freed);
                }
            }
            _ => self.answered(RequestKey { op: answer.op, from: answer.to }, freed),
        }
    }

    #[inline]
    fn answered(&mut self, key: RequestKey, freed: &mut Freed) {
        match self.in_order.front() {
            Some((oldest, request)) if *oldest == key => {
                freed.requests += 1;
                freed.request_bytes += request.bytes;
                self.in_order.pop_front();
            }
            Some(_) | None => self.answered_out_of_order(key, freed),
        }
    }

    fn answered_out_of_order(&mut self, key: RequestKey, freed: &mut Freed) {
        let done = match self.overtaken.get_mut(&key) {
            Some(request) if request.count > 1 => {
                request.count -= 1;
                freed.requests += 1;
                return;
            }
            Some(_) => self.overtaken.remove(&key),
            None => self.take_in_order(Some(key)),
        };
        if let Some(request) = done {
            freed.requests += 1;
            freed.request_bytes += request.bytes;
        }
    }

    /// Drops the requests past their deadline, so that an unanswered one cannot hold capacity indefinitely.
    pub(crate) fn expire(&mut self, now: Tick, freed: &mut Freed) {
        self.take_in_order(None);
        self.overtaken.retain(|_, request| {
            let kept = request.deadline >= now;
            if !kept {
                freed.requests += request.count;
                freed.request_bytes += request.bytes;
            }
            kept
        });
    }

    /// Returns a `Crashed` refusal for every request, sorted by requester to keep runs deterministic.
    pub(crate) fn crash(&mut self, freed: &mut Freed) -> Vec<Envelope> {
        self.take_in_order(None);
        let mut answers = Vec::with_capacity(self.overtaken.len());
        for (RequestKey { op, from }, request) in self.overtaken.drain() {
            freed.requests += request.count;
            freed.request_bytes += request.bytes;
            answers.push(Envelope {
                from: request.to,
                to: from,
                op,
                ring_version: request.ring_version,
                deadline: request.deadline,
                body: Body::Refused(Refusal::Crashed),
            });
        }
        answers.sort_unstable_by_key(|answer| (answer.to, answer.op));
        answers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::NodeId;
    use anser_proto::Role;

    fn envelope(from: Role, to: Role, seq: u64, body: Body) -> Envelope {
        let address = |role| Address { node: NodeId([1; 16]), role, slot: 0 };
        let op = OpId { generation: 3, seq };
        Envelope {
            from: address(from),
            to: address(to),
            op,
            ring_version: RingVersion(1),
            deadline: Tick(seq),
            body,
        }
    }

    fn request(seq: u64) -> Envelope {
        let body = Body::Client(anser_proto::client::ClientRequest::DescribeRing);
        envelope(Role::Coordinator, Role::Replica, seq, body)
    }

    #[test]
    fn capacity_is_freed_once_per_request_in_any_order() {
        for seed in 0..200 {
            let mut random = anser_machine::Random::new(seed);
            let mut inflight = Inflight::default();
            let mut freed = Freed::default();
            let mut waiting = Vec::new();
            let mut noted = 0;
            for _ in 0..50 {
                let seq = random.below(6);
                match random.below(10) {
                    0 => {
                        inflight.expire(Tick(seq), &mut freed);
                        waiting.retain(|deadline| *deadline >= seq);
                    }
                    1..5 => {
                        inflight.sent(&request(seq).refusal(Refusal::Busy), &mut freed);
                        waiting.extract_if(.., |other| *other == seq).next();
                    }
                    5.. => {
                        inflight.note(&request(seq), 100);
                        waiting.push(seq);
                        noted += 1;
                    }
                }
                assert_eq!(
                    (noted - freed.requests, inflight.is_empty()),
                    (waiting.len(), waiting.is_empty())
                );
            }
            let crashed = inflight.crash(&mut freed).into_iter().map(|answer| answer.op.seq);
            assert!(crashed.eq(std::collections::BTreeSet::from_iter(waiting)), "seed {seed}");
            assert_eq!((freed.requests, freed.request_bytes), (noted, noted * 100));
        }
    }

    #[test]
    fn batched_ack_frees_each_request() {
        let mut inflight = Inflight::default();
        (0..3).for_each(|seq| inflight.note(&request(seq), 100));
        let all = Body::Replicated(ReplicaReply::DurableAll { seqs: vec![0, 2, 7] });
        let mut freed = Freed::default();
        inflight.sent(&envelope(Role::Replica, Role::Coordinator, 0, all), &mut freed);
        assert_eq!((freed.requests, inflight.overtaken.len()), (2, 1));
    }
}
