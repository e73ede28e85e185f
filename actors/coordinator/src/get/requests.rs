//! Tracks the request that a read has sent to each replica, including its retries. Sends nothing itself.

use crate::config::{TRIES_MAX, pause_us};
use crate::failure::{CopyAnswer, of_copy};
use crate::latency::Latency;
use alloc::vec::Vec;
use anser_model::NodeId;
use anser_proto::replicate::Want;
use anser_proto::{Refusal, Tick};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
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
struct Ask {
    node: NodeId,
    sent: Tick,
    want: Want,
    tries: u8,
    standing: Standing,
    /// Whether the last request could not be sent, or the replica is considered dead.
    unreached: bool,
}

/// At most one request per replica.
#[derive(Debug, Default)]
pub(super) struct Asks(Vec<Ask>);

impl Asks {
    /// Records a request or a retry.
    pub fn asked(&mut self, node: NodeId, want: Want, now: Tick) {
        match self.0.iter_mut().find(|ask| ask.node == node) {
            Some(ask) => {
                ask.tries = ask.tries.saturating_add(1);
                (ask.sent, ask.want, ask.standing) = (now, want, Standing::Waiting);
            }
            None => {
                let standing = Standing::Waiting;
                self.0.push(Ask { node, sent: now, want, tries: 1, standing, unreached: false });
            }
        }
    }

    /// Records an answer, and returns when its request was sent. Returns `None` for an unexpected answer.
    pub fn answered(&mut self, node: NodeId, want: Want) -> Option<Tick> {
        let ask = self.waiting_mut(node).filter(|ask| ask.want == want)?;
        ask.standing = Standing::Answered;
        ask.unreached = false;
        Some(ask.sent)
    }

    /// Records a refusal. Returns whether a reply was awaited.
    pub fn refused(&mut self, node: NodeId, refusal: Refusal) -> bool {
        let Some(ask) = self.waiting_mut(node) else { return false };
        ask.standing = match of_copy(refusal) {
            CopyAnswer::Later => Standing::Refused,
            CopyAnswer::Never | CopyAnswer::RingVersion | CopyAnswer::GcGeneration(_) => Standing::Lost,
        };
        ask.unreached = refusal == Refusal::NotSent;
        true
    }

    /// Gives up on a replica whose answer could not be decoded.
    pub fn spoilt(&mut self, node: NodeId) {
        if let Some(ask) = self.0.iter_mut().find(|ask| ask.node == node) {
            ask.standing = Standing::Lost;
        }
    }

    /// Gives up on the dead replicas that have not answered, and returns them.
    pub fn bury(&mut self, is_dead: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
        let mut dead = Vec::new();
        for ask in &mut self.0 {
            let expected = match ask.standing {
                Standing::Waiting | Standing::Again(_) | Standing::Refused => true,
                Standing::Answered | Standing::Lost => false,
            };
            if expected && is_dead(&ask.node) {
                ask.standing = Standing::Lost;
                ask.unreached = true;
                dead.push(ask.node);
            }
        }
        dead
    }

    /// The request to repeat for a pending replica, unless its retries are exhausted.
    pub fn once_more(&self, node: NodeId) -> Option<Want> {
        let ask = self.0.iter().find(|ask| ask.node == node && ask.standing == Standing::Waiting)?;
        (ask.tries < TRIES_MAX).then_some(ask.want)
    }

    /// Schedules retries for the replicas that refused, up to `TRIES_MAX` each.
    pub fn revive(&mut self, now: Tick) {
        for ask in &mut self.0 {
            if ask.standing == Standing::Refused {
                ask.standing = match ask.tries < TRIES_MAX {
                    true => Standing::Again(now.plus_us(pause_us(ask.tries))),
                    false => Standing::Lost,
                };
            }
        }
    }

    /// The retries that are due.
    pub fn due(&self, now: Tick) -> Vec<(NodeId, Want)> {
        let due = self.0.iter().filter(|ask| match ask.standing {
            Standing::Again(at) => at <= now,
            Standing::Waiting | Standing::Answered | Standing::Refused | Standing::Lost => false,
        });
        due.map(|ask| (ask.node, ask.want)).collect()
    }

    /// The time of the next retry.
    pub fn wakes_at(&self) -> Option<Tick> {
        let again = self.0.iter().filter_map(|ask| match ask.standing {
            Standing::Again(at) => Some(at),
            Standing::Waiting | Standing::Answered | Standing::Refused | Standing::Lost => None,
        });
        again.min()
    }

    /// Whether a replica was asked for its full state.
    pub fn wants_full(&self, node: &NodeId) -> bool {
        self.0.iter().any(|ask| ask.node == *node && ask.want == Want::Full)
    }

    /// Whether a request for a full state is pending and not `late`.
    pub fn full_comes(&self, late: impl Fn(&NodeId, Tick) -> bool) -> bool {
        let comes = |ask: &Ask| ask.want == Want::Full && ask.standing == Standing::Waiting;
        self.0.iter().any(|ask| comes(ask) && !late(&ask.node, ask.sent))
    }

    /// The pending replicas, and when each was asked.
    pub fn waiting(&self) -> impl Iterator<Item = (NodeId, Tick)> + '_ {
        let waiting = self.0.iter().filter(|ask| ask.standing == Standing::Waiting);
        waiting.map(|ask| (ask.node, ask.sent))
    }

    /// The highest p95 latency among the pending replicas.
    pub fn p95_us(&self, latency: &Latency) -> u64 {
        self.waiting().map(|(node, _)| latency.p95_us(&node)).max().unwrap_or(0)
    }

    /// Whether a replica has answered or still may. `None` if it was not asked.
    pub fn hopes_for(&self, node: &NodeId) -> Option<bool> {
        let ask = self.0.iter().find(|ask| ask.node == *node)?;
        Some(match ask.standing {
            Standing::Waiting | Standing::Answered | Standing::Again(_) => true,
            Standing::Refused | Standing::Lost => false,
        })
    }

    /// Whether no request is known to have reached a replica.
    pub fn reached_nobody(&self) -> bool {
        self.0.iter().all(|ask| ask.unreached)
    }

    fn waiting_mut(&mut self, node: NodeId) -> Option<&mut Ask> {
        self.0.iter_mut().find(|ask| ask.node == node && ask.standing == Standing::Waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId([1; 16]);
    const B: NodeId = NodeId([2; 16]);

    #[test]
    fn an_answer_counts_once_and_only_if_asked_for() {
        let mut asks = Asks::default();
        asks.asked(A, Want::Digest, Tick(5));
        assert_eq!(asks.answered(B, Want::Digest), None);
        assert_eq!(asks.answered(A, Want::Full), None);
        assert_eq!(asks.answered(A, Want::Digest), Some(Tick(5)));
        assert_eq!(asks.answered(A, Want::Digest), None);
        asks.asked(A, Want::Full, Tick(9));
        assert!(asks.wants_full(&A) && asks.full_comes(|_, sent| sent < Tick(9)));
        assert_eq!(asks.answered(A, Want::Full), Some(Tick(9)));
    }

    #[test]
    fn refused_read_is_retried_a_bounded_number_of_times() {
        let mut asks = Asks::default();
        asks.asked(A, Want::Full, Tick(0));
        let mut tries = 1;
        loop {
            assert!(asks.refused(A, Refusal::NotSent));
            assert!(!asks.refused(A, Refusal::NotSent), "once");
            assert_eq!(asks.hopes_for(&A), Some(false));
            asks.revive(Tick(0));
            let Some(at) = asks.wakes_at() else { break };
            assert_eq!(asks.hopes_for(&A), Some(true));
            assert_eq!((asks.due(Tick(at.0 - 1)), asks.due(at)), (vec![], vec![(A, Want::Full)]));
            asks.asked(A, Want::Full, at);
            tries += 1;
        }
        assert_eq!((tries, asks.reached_nobody()), (TRIES_MAX, true));
    }

    #[test]
    fn dead_replica_is_given_up_once() {
        let mut asks = Asks::default();
        asks.asked(A, Want::Full, Tick(0));
        asks.asked(B, Want::Digest, Tick(0));
        assert_eq!(asks.answered(B, Want::Digest), Some(Tick(0)));
        assert_eq!(asks.bury(|_| true), [A], "B has already answered");
        assert_eq!(asks.bury(|_| true), []);
        assert!(!asks.reached_nobody());
    }
}
