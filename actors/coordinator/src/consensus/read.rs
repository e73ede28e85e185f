//! The fast read: answers without a proposal if a quorum holds the same clean state.
//!
//! Invariant (I-30, I-35): the local replica is read first, the other replicas in its epoch and GC
//! generation, and the local replica then confirms that it has lost nothing meanwhile. Deliberately absent:
//! read repair, since only a proposal can decide between differing states.

use super::answer::Answer;
use super::target::Target;
use crate::config::{HEDGE_FREE_PARTS, HEDGE_US_MIN};
use crate::quorum::operation::Cx;
use crate::quorum::read::selection::{candidates, probe_target};
use crate::quorum::read_budget::ReadCharge;
use crate::quorum::view::RequestHeader;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::Count;
use anser_model::state::register::Register;
use anser_model::{GcGeneration, KeyState, NodeId};
use anser_proto::consensus::register::{RegisterAction, RegisterReply};
use anser_proto::replicate::{ReadMode, ReplicaRequest};
use anser_proto::{Refusal, Tick};
use bytes::Bytes;

/// The result of one step of a fast read.
#[derive(Debug)]
pub(super) enum ReadStep {
    Wait,
    /// The key's decided state, and the generation in which a quorum has reported it.
    Decided(Box<Register>, GcGeneration),
    /// The GC generation or the local replica has changed, so the read must start again.
    Restart,
    /// The read needs a proposal.
    Slow,
    /// The state does not fit the budget of reads.
    Overloaded,
}

/// The local replica's state.
#[derive(Debug)]
struct Local {
    register: Box<Register>,
    digest: u64,
    owner: u64,
    gc_generation: GcGeneration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Unasked,
    Asked(Tick),
    Agrees,
    /// The replica has another state, or refused.
    Differs,
}

#[derive(Debug)]
pub(super) struct FastRead {
    header: RequestHeader,
    local: Option<Local>,
    charge: ReadCharge,
    /// The other live replicas, best first.
    others: Vec<(NodeId, Status)>,
    is_confirming: bool,
    hedge_at: Tick,
    /// From this time on, hedged reads ignore the budget.
    hedge_free_at: Tick,
    /// When the read stops waiting for silent replicas.
    slow_at: Tick,
}

impl FastRead {
    /// Reads the local replica, which must be in the current replica set.
    pub fn start(target: &Target, header: RequestHeader, cx: &mut Cx<'_>) -> FastRead {
        let now = cx.now.tick;
        cx.view.hedges.earn();
        let request = target.request(cx.view.gc_generation(), RegisterAction::Read);
        cx.view.ask(cx.view.config.me, header, request, cx.out);
        let left_us = header.deadline.since_us(now);
        FastRead {
            header,
            local: None,
            charge: ReadCharge::default(),
            others: Vec::new(),
            is_confirming: false,
            // Usually too early, which is cheaper than moving the timer once the local replica has answered.
            hedge_at: now.plus_us(HEDGE_US_MIN),
            hedge_free_at: now.plus_us(left_us / HEDGE_FREE_PARTS),
            slow_at: now.plus_us(left_us / 2),
        }
    }

    pub fn wakes_at(&self) -> Tick {
        self.hedge_at.min(self.slow_at)
    }

    pub fn on_answer(&mut self, target: &Target, node: NodeId, answer: Answer, cx: &mut Cx<'_>) -> ReadStep {
        let is_local = node == cx.view.config.me;
        match answer {
            Answer::Register(RegisterReply::State { state, owner, gc_generation })
                if is_local && self.local.is_none() =>
            {
                self.on_local(target, &state, owner, gc_generation, cx)
            }
            Answer::Digest(digest, gc_generation) => {
                let Some(local) = &self.local else { return ReadStep::Wait };
                if gc_generation != local.gc_generation {
                    cx.view.learn_gc_generation(gc_generation);
                    return ReadStep::Restart;
                }
                if digest == local.digest {
                    return self.on_remote(target, node, Status::Agrees, cx);
                }
                let step = self.on_remote(target, node, Status::Differs, cx);
                // The remaining replicas may be down, and a slow read is quicker than waiting for them.
                let patience_us = cx.view.latency.p95_us(&node).max(HEDGE_US_MIN);
                self.hedge_at = self.hedge_at.min(cx.now.tick.plus_us(patience_us));
                step
            }
            Answer::Register(RegisterReply::Confirmed) if is_local && self.is_confirming => self
                .local
                .take()
                .map_or(ReadStep::Wait, |local| ReadStep::Decided(local.register, local.gc_generation)),
            Answer::Refused(Refusal::StaleGcGeneration(_))
            | Answer::Register(RegisterReply::OwnerChanged) => ReadStep::Restart,
            Answer::Refused(Refusal::StaleStep(_)) => ReadStep::Slow,
            Answer::Refused(_) if is_local => ReadStep::Slow,
            Answer::Refused(_) => self.on_remote(target, node, Status::Differs, cx),
            Answer::Register(_)
            | Answer::Durable
            | Answer::State(_)
            | Answer::Forwarded(_)
            | Answer::Blocked => ReadStep::Wait,
        }
    }

    /// Asks one more replica if the budget allows it, or gives up on the silent ones.
    pub fn on_timeout(&mut self, target: &Target, cx: &mut Cx<'_>) -> ReadStep {
        let now = cx.now.tick;
        if now >= self.slow_at {
            return ReadStep::Slow;
        }
        if now < self.hedge_at {
            return ReadStep::Wait;
        }
        self.hedge_at = self.slow_at;
        if self.is_confirming {
            return ReadStep::Wait;
        }
        if !self.has(Status::Unasked) {
            return if self.has(Status::Differs) { ReadStep::Slow } else { ReadStep::Wait };
        }
        if now < self.hedge_free_at && !cx.view.hedges.spend() {
            self.hedge_at = self.hedge_free_at;
            return ReadStep::Wait;
        }
        for (node, status) in &self.others {
            if let Status::Asked(sent) = status {
                cx.view.latency.sample(*node, now.since_us(*sent));
            }
        }
        cx.out.count(Count::ExtraRequest { hedge: true });
        self.ask_next(target, cx);
        ReadStep::Wait
    }

    fn on_local(
        &mut self,
        target: &Target,
        state: &Bytes,
        owner: u64,
        gc_generation: GcGeneration,
        cx: &mut Cx<'_>,
    ) -> ReadStep {
        cx.view.learn_gc_generation(gc_generation);
        if !cx.view.read_budget.try_charge(&mut self.charge, state.len()) {
            return ReadStep::Overloaded;
        }
        let Ok(state) = KeyState::decode_shared(state) else { return ReadStep::Slow };
        let digest = state.digest();
        let register = state.into_register();
        if !register.allows_fast_read(cx.now.wall_ms) {
            return ReadStep::Slow;
        }
        self.local = Some(Local { register: Box::new(register), digest, owner, gc_generation });
        let ranked = candidates(cx.view, &target.plan);
        let others = ranked.iter().filter(|node| **node != cx.view.config.me);
        self.others = others.map(|node| (*node, Status::Unasked)).collect();
        let step = self.advance(target, cx);
        let asked = 1 + self.others.iter().filter(|(_, status)| *status != Status::Unasked).count();
        if let Some(node) = probe_target(asked, &ranked, cx.now.tick, cx.view) {
            cx.view.probe(node, self.header, target.place(gc_generation), &target.key, cx.now.tick, cx.out);
        }
        step
    }

    fn on_remote(&mut self, target: &Target, node: NodeId, answer: Status, cx: &mut Cx<'_>) -> ReadStep {
        let Some((_, status)) = self.others.iter_mut().find(|(other, _)| *other == node) else {
            return ReadStep::Wait;
        };
        let Status::Asked(sent) = *status else { return ReadStep::Wait };
        *status = answer;
        // A quick refusal must not make a replica the first choice.
        if answer == Status::Agrees {
            cx.view.latency.sample(node, cx.now.tick.since_us(sent));
        }
        self.advance(target, cx)
    }

    /// Confirms once a quorum agrees. Until then, keeps enough replicas asked that one can.
    fn advance(&mut self, target: &Target, cx: &mut Cx<'_>) -> ReadStep {
        if self.is_confirming {
            return ReadStep::Wait;
        }
        let Some(local) = &self.local else { return ReadStep::Wait };
        if target.is_quorum(cx.view, |node| self.others.contains(&(*node, Status::Agrees))) {
            let request = target.request(local.gc_generation, RegisterAction::Confirm { owner: local.owner });
            cx.view.ask(cx.view.config.me, self.header, request, cx.out);
            self.is_confirming = true;
            return ReadStep::Wait;
        }
        while !target.is_quorum(cx.view, |node| self.may_agree(node)) {
            if !self.ask_next(target, cx) {
                return ReadStep::Slow;
            }
        }
        ReadStep::Wait
    }

    /// Asks the best replica that has not been asked. Returns false if there is none.
    fn ask_next(&mut self, target: &Target, cx: &mut Cx<'_>) -> bool {
        let next = self.others.iter_mut().find(|(_, status)| *status == Status::Unasked);
        let (Some(local), Some((node, status))) = (&self.local, next) else { return false };
        let now = cx.now.tick;
        *status = Status::Asked(now);
        let place = target.place(local.gc_generation);
        let key = target.key.clone();
        cx.view.ask(
            *node,
            self.header,
            ReplicaRequest::ReadState { place, key, want: ReadMode::Digest },
            cx.out,
        );
        let expected = now.plus_us(cx.view.latency.p95_us(node)).min(self.hedge_free_at);
        self.hedge_at = expected.max(now.plus_us(HEDGE_US_MIN));
        true
    }

    fn may_agree(&self, node: &NodeId) -> bool {
        let is_hopeful = |status: &Status| matches!(status, Status::Asked(_) | Status::Agrees);
        self.others.iter().any(|(other, status)| other == node && is_hopeful(status))
    }

    fn has(&self, wanted: Status) -> bool {
        self.others.iter().any(|(_, status)| *status == wanted)
    }
}
