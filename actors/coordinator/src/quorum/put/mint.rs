//! Tracks the attempts to mint a write, and decides when to ask the next node. Sends nothing itself.
//!
//! A second minter is safe, because replicas recognize both versions as one write by its request ID.
//! A fallback node mints if no replica answers, but not if the replicas are overloaded or full.
//!
//! Invariant (I-7): an attempt counts as possibly applied from when it is sent until a reply proves
//! otherwise.

use super::minters::MintOrder;
use crate::config::{MINT_ATTEMPTS_MAX, MINT_PATIENCE_MS_MIN, MINT_PATIENCE_PARTS, retry_delay_us};
use crate::quorum::failure::Setback;
use crate::quorum::timers::take_due;
use crate::quorum::view::Attempt;
use alloc::vec::Vec;
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::client::Failure;
use smallvec::SmallVec;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MintStatus {
    /// No reply yet.
    Waiting,
    /// The reply proves that nothing was minted.
    Nothing,
    /// The reply leaves open whether the write was minted.
    Open,
}

#[derive(Clone, Copy, Debug)]
struct MintAttempt {
    node: NodeId,
    attempt: Attempt,
    status: MintStatus,
}

/// The next action in minting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MintStep {
    /// Wait for a reply or the deadline.
    Wait,
    /// Ask this node to mint.
    Ask(NodeId),
    /// Back off, then start again with the first node.
    Pause,
    /// No node is left to ask, and no reply is pending.
    GiveUp,
}

/// The mint attempts of one write.
#[derive(Debug)]
pub(crate) struct Minting {
    /// The replicas, followed by `fallbacks` fallback nodes.
    order: SmallVec<[NodeId; 1]>,
    fallbacks: usize,
    /// Whether `order` has only its first node so far. Most puts need no other.
    is_order_partial: bool,
    /// Index in `order` of the next node to ask.
    next: usize,
    attempts: SmallVec<[MintAttempt; 2]>,
    /// Whether one of `attempts` only passes on the state that an earlier one has minted.
    has_adoption: bool,
    /// How long one attempt is awaited before the next node is asked too.
    patience_us: u64,
    /// When to stop waiting for the latest attempt.
    move_on_at: Option<Tick>,
    /// When the backoff ends.
    again_at: Option<Tick>,
    pauses: u8,
    needs_backoff: bool,
    /// Whether a minter has refused the write for a reason that holds at every node.
    is_final: bool,
    failure: Option<Failure>,
}

impl Minting {
    /// `left_us` is the time until the put's deadline.
    pub fn new(order: Vec<NodeId>, left_us: u64) -> Minting {
        Minting {
            order: order.into(),
            fallbacks: 0,
            is_order_partial: false,
            next: 0,
            attempts: SmallVec::new(),
            has_adoption: false,
            patience_us: (left_us / MINT_PATIENCE_PARTS).max(MINT_PATIENCE_MS_MIN * 1000),
            move_on_at: None,
            again_at: None,
            pauses: 0,
            needs_backoff: false,
            is_final: false,
            failure: None,
        }
    }

    /// Begins with the first node of an order that [`Minting::complete_order`] will supply.
    pub fn begin_with(&mut self, first: NodeId) {
        self.order = SmallVec::from_buf([first]);
        self.is_order_partial = true;
    }

    /// Whether the next action depends on the nodes after the first.
    pub fn needs_order(&self) -> bool {
        self.is_order_partial && !self.attempts.is_empty()
    }

    pub fn complete_order(&mut self, order: MintOrder) {
        // The first node has died meanwhile, so the order does not have it.
        if order.replicas.first() != self.order.first() {
            self.next = 0;
        }
        self.set_order(order);
    }

    fn set_order(&mut self, MintOrder { replicas, fallbacks }: MintOrder) {
        self.order = replicas.into();
        self.fallbacks = fallbacks.len();
        self.order.extend(fallbacks);
        self.is_order_partial = false;
        self.next = self.next.min(self.order.len());
    }

    /// Decides the next action, after an attempt has failed or has been silent for too long.
    pub fn next(&mut self, is_dead: impl Fn(&NodeId) -> bool) -> MintStep {
        let may_retry = self.attempts.len() < MINT_ATTEMPTS_MAX && !self.is_final;
        let needs_backoff = core::mem::take(&mut self.needs_backoff);
        if may_retry && needs_backoff {
            return MintStep::Pause;
        }
        let replicas = self.order.len() - self.fallbacks;
        // Fallback nodes would only hide an overload, and their hints would add to it later.
        let last = if self.is_overloaded() { replicas } else { self.order.len() };
        while may_retry
            && self.next < last
            && let Some(node) = self.order.get(self.next)
        {
            self.next += 1;
            if !is_dead(node) {
                return MintStep::Ask(*node);
            }
        }
        if self.attempts.iter().any(|attempt| attempt.status == MintStatus::Waiting) {
            MintStep::Wait
        } else if may_retry && self.may_have_minted() {
            // Giving up now would leave the outcome unknown, whereas a retry may still settle it.
            MintStep::Pause
        } else {
            MintStep::GiveUp
        }
    }

    /// Whether the last refusal was for lack of queue capacity or disk space.
    fn is_overloaded(&self) -> bool {
        matches!(self.failure, Some(Failure::Overloaded | Failure::DiskFull))
    }

    pub fn asked(&mut self, node: NodeId, attempt: Attempt, now: Tick) {
        self.attempts.push(MintAttempt { node, attempt, status: MintStatus::Waiting });
        self.move_on_at = Some(now.plus_us(self.patience_us));
    }

    /// Starts a backoff, after which the first node is asked again.
    pub fn pause(&mut self, now: Tick) {
        self.next = 0;
        self.move_on_at = None;
        self.again_at = Some(now.plus_us(retry_delay_us(self.pauses)));
        self.pauses = self.pauses.saturating_add(1);
    }

    /// Records a negative reply. Returns false for a late or duplicate one.
    pub fn answered(&mut self, node: NodeId, attempt: Attempt, setback: Setback) -> bool {
        let waited = |sent: &&mut MintAttempt| {
            sent.node == node && sent.attempt == attempt && sent.status == MintStatus::Waiting
        };
        let Some(attempt) = self.attempts.iter_mut().find(waited) else { return false };
        attempt.status = MintStatus::Nothing;
        match setback {
            Setback::Elsewhere(failure) => self.failure = Some(failure),
            Setback::Again => {
                self.failure = Some(Failure::NotReady);
                self.needs_backoff = true;
            }
            Setback::Open => attempt.status = MintStatus::Open,
            Setback::Final(failure) => {
                self.failure = Some(failure);
                self.is_final = true;
            }
        }
        true
    }

    /// Abandons the minted state and starts again with the first node. All attempts remain possibly applied.
    pub fn abandon(&mut self) {
        self.attempts.iter_mut().for_each(|attempt| attempt.status = MintStatus::Open);
        self.next = 0;
    }

    /// Replaces all attempts with one in which `node` adopts the state that another node has minted.
    pub fn adopt(&mut self, node: NodeId, attempt: Attempt, now: Tick) {
        self.abandon();
        self.asked(node, attempt, now);
        self.has_adoption = true;
    }

    /// Whether any node may have minted, or still may.
    pub fn may_have_minted(&self) -> bool {
        self.attempts.iter().any(|attempt| attempt.status != MintStatus::Nothing)
    }

    /// Whether several attempts have asked for a mint.
    pub fn has_several_attempts(&self) -> bool {
        self.attempts.len() > 1 + usize::from(self.has_adoption)
    }

    /// Whether the latest attempt is pending at a dead node.
    pub fn waits_for(&self, is_dead: impl Fn(&NodeId) -> bool) -> bool {
        self.attempts.last().is_some_and(|last| last.status == MintStatus::Waiting && is_dead(&last.node))
    }

    /// Whether the attempt belongs to this write.
    pub fn has(&self, node: NodeId, attempt: Attempt) -> bool {
        self.attempts.iter().any(|sent| sent.node == node && sent.attempt == attempt)
    }

    /// The failure implied by the last refusal.
    pub fn failure(&self) -> Option<Failure> {
        self.failure.clone()
    }

    /// Replaces the order after a ring change, and ends any backoff.
    pub fn reroute(&mut self, order: MintOrder, now: Tick) {
        self.set_order(order);
        if self.again_at.is_some() {
            self.again_at = Some(now);
        }
    }

    pub fn wakes_at(&self) -> Option<Tick> {
        crate::quorum::timers::earlier(self.move_on_at, self.again_at)
    }

    /// Whether the wait for a minter or the backoff has ended. Clears that timer.
    pub fn is_due(&mut self, now: Tick) -> bool {
        let impatient = take_due(&mut self.move_on_at, now);
        take_due(&mut self.again_at, now) || (impatient && self.again_at.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId([1; 16]);
    const B: NodeId = NodeId([2; 16]);

    fn alive(_: &NodeId) -> bool {
        false
    }

    fn asked(order: &[NodeId]) -> Minting {
        let mut minting = Minting::new(order.to_vec(), 300_000);
        let MintStep::Ask(first) = minting.next(alive) else { panic!("no minter was asked") };
        minting.asked(first, Attempt(1), Tick(0));
        minting
    }

    #[test]
    fn refusals_lead_to_the_next_minter_and_then_to_the_failure() {
        let mut minting = asked(&[A, B]);
        assert!(minting.answered(A, Attempt(1), Setback::Elsewhere(Failure::Overloaded)));
        assert_eq!(minting.next(alive), MintStep::Ask(B));
        minting.asked(B, Attempt(2), Tick(0));
        assert!(minting.answered(B, Attempt(2), Setback::Elsewhere(Failure::NotReady)));
        assert_eq!(minting.next(alive), MintStep::GiveUp);
        assert_eq!((minting.may_have_minted(), minting.failure()), (false, Some(Failure::NotReady)));
    }

    #[test]
    fn silence_leaves_the_attempt_open_until_it_says_otherwise() {
        let mut minting = asked(&[A, B]);
        assert_eq!(minting.wakes_at(), Some(Tick(75_000)));
        assert!(
            !minting.is_due(Tick(74_999)) && minting.is_due(Tick(75_000)) && !minting.is_due(Tick(75_000))
        );
        assert_eq!(minting.next(alive), MintStep::Ask(B));
        minting.asked(B, Attempt(2), Tick(100_000));
        assert!(minting.answered(B, Attempt(2), Setback::Final(Failure::TooManySiblings)));
        assert_eq!((minting.next(alive), minting.may_have_minted()), (MintStep::Wait, true));
        assert!(minting.answered(A, Attempt(1), Setback::Elsewhere(Failure::Overloaded)));
        assert!(!minting.answered(A, Attempt(1), Setback::Open), "a duplicate reply");
        assert_eq!((minting.next(alive), minting.may_have_minted()), (MintStep::GiveUp, false));
    }

    #[test]
    fn a_crash_stays_open_and_is_asked_again_a_bounded_number_of_times() {
        let mut minting = asked(&[A]);
        let mut attempt = 1;
        while minting.answered(A, Attempt(attempt), Setback::Open) {
            match minting.next(alive) {
                MintStep::Pause => minting.pause(Tick(0)),
                MintStep::GiveUp => break,
                MintStep::Wait | MintStep::Ask(_) => panic!("no pause"),
            }
            let MintStep::Ask(node) = minting.next(alive) else { panic!("no minter was asked") };
            attempt += 1;
            minting.asked(node, Attempt(attempt), Tick(0));
        }
        assert_eq!((usize::from(attempt), minting.may_have_minted()), (MINT_ATTEMPTS_MAX, true));
    }

    #[test]
    fn completed_order_continues_with_the_second_node_whether_or_not_the_first_is_alive() {
        for replicas in [vec![A, B], vec![B]] {
            let mut minting = Minting::new(Vec::new(), 0);
            minting.begin_with(A);
            assert!(!minting.needs_order());
            assert_eq!(minting.next(alive), MintStep::Ask(A));
            minting.asked(A, Attempt(1), Tick(0));
            assert!(minting.needs_order());
            minting.complete_order(MintOrder { replicas, fallbacks: Vec::new() });
            assert_eq!((minting.next(alive), minting.needs_order()), (MintStep::Ask(B), false));
        }
    }

    #[test]
    fn dead_minters_are_skipped_and_a_newer_ring_ends_the_backoff() {
        let mut minting = Minting::new(vec![A, B], 0);
        assert_eq!(minting.next(|node| *node == A), MintStep::Ask(B));
        minting.asked(B, Attempt(1), Tick(0));
        assert!(minting.waits_for(|node| *node == B));
        minting.answered(B, Attempt(1), Setback::Again);
        assert_eq!(minting.next(alive), MintStep::Pause);
        minting.pause(Tick(0));
        assert_eq!(minting.wakes_at(), Some(Tick(4_000)));
        minting.reroute(MintOrder { replicas: vec![B], fallbacks: Vec::new() }, Tick(7));
        assert!(minting.is_due(Tick(7)));
        assert_eq!(minting.next(alive), MintStep::Ask(B));
    }
}
