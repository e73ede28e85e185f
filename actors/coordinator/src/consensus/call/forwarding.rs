//! A call's attempts at the proposers of other nodes: sends them, waits, and classifies their answers.

use super::{ATTEMPTS_MAX, Next, RegisterCall};
use crate::config::DEFERRAL_MS_MAX;
use crate::consensus::answer::Answer;
use crate::consensus::preference::{Preference, ProposerRoute, SILENCE_US_MAX};
use crate::consensus::target::transfer_us;
use crate::quorum::failure::{Setback, classify_forward_failure, classify_mint_refusal};
use crate::quorum::operation::Cx;
use crate::quorum::view::Attempt;
use alloc::boxed::Box;
use anser_machine::{Count, RegisterCount};
use anser_model::NodeId;
use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::{Body, Refusal, Tick};

/// A call keeps its remaining time divided by this number for another proposer, unless the first is known to
/// be slow. Not more, since a rival helps only if rounds are quick.
const RESERVE_PARTS: u64 = 4;
/// The first wait before a running proposer gets a request again, unless it is known to be slower. The wait
/// then doubles. A request is lost with its connection, while probes succeed on the next one.
const RESEND_US_FIRST: u64 = 2_000_000;
/// After a notice that a call is blocked, the proposer gets neither a rival nor a repetition for this long.
/// It exceeds the longest pause between the proposals of parked calls.
const POSTPONEMENT_US: u64 = 2_000_000;
/// Shortest interval between the notices for one call. A busy key changes hands far more often.
const NOTICE_INTERVAL_MS: u64 = 50;

/// An attempt at another node's proposer that has not been answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Forward {
    route: ProposerRoute,
    attempt: Attempt,
    sent: Tick,
}

/// When the call stops waiting for its latest forward.
#[derive(Clone, Copy, Debug)]
pub(super) struct ForwardWait {
    forward: Forward,
    /// The next check that the proposer is running.
    pub until: Tick,
    /// When a running proposer gets the request again.
    resend_at: Tick,
    /// From this time on, even a running proposer is replaced. It may be cut off from the other replicas.
    limit: Tick,
}

impl ForwardWait {
    pub fn receiver(&self) -> NodeId {
        self.forward.route.receiver()
    }
}

impl RegisterCall {
    /// Keeps waiting for the latest forward, or turns to the next proposer.
    pub(super) fn check_proposer(&mut self, preference: &mut Preference, cx: &mut Cx<'_>) -> Next {
        let now = cx.now.tick;
        let Some(patience) = self.patience.as_mut().filter(|patience| patience.until <= now) else {
            return Next::Wait;
        };
        let Forward { route, sent, .. } = patience.forward;
        let node = route.receiver();
        match preference.check(node, sent, &self.target, cx) {
            Some(check_at) if now < patience.limit => {
                patience.until = check_at.min(patience.limit);
                return self.resend_if_due(cx);
            }
            Some(_) => {}
            None => preference.tracker.avoid(node, now),
        }
        if route.via.is_none() {
            preference.note_overdue(node, self.op, sent);
        }
        cx.out.count(Count::Register(RegisterCount::Failover));
        self.route(preference, cx)
    }

    /// Tells the coordinator that has forwarded the call that its key is locked or busy, despite a quorum.
    pub fn report_blocked(&mut self, cx: &mut Cx<'_>) {
        let is_due = self.reported_at.plus_ms(NOTICE_INTERVAL_MS) <= cx.now.tick;
        if is_due && self.requester.is_peer(cx.view) {
            self.reported_at = cx.now.tick;
            self.requester.send(Body::Blocked, cx.view, cx.out);
        }
    }

    /// Postpones the failover, since the proposer has the request and reaches a quorum. A rival would find
    /// the same lock or the same large state, and delay the key further.
    pub(super) fn on_blocked(&mut self, node: NodeId, preference: &Preference, cx: &mut Cx<'_>) -> Next {
        if let Some(patience) = self.patience.as_mut().filter(|patience| patience.receiver() == node) {
            let postponed = cx.now.tick.plus_us(POSTPONEMENT_US.max(preference.patience_us(&node)));
            patience.limit = patience.limit.max(postponed);
            patience.resend_at = patience.resend_at.max(postponed);
        }
        self.report_blocked(cx);
        Next::Wait
    }

    pub(super) fn forward(&mut self, route: ProposerRoute, preference: &Preference, cx: &mut Cx<'_>) -> Next {
        let Some(forward) = self.send_forward(route, cx) else { return self.fail(Failure::UnknownKeyspace) };
        let now = cx.now.tick;
        let left_us = self.answer_by.since_us(now);
        let share_us = left_us - left_us / RESERVE_PARTS;
        let usual_us = preference.patience_us(&route.proposer);
        let limit = now.plus_us(share_us.max(usual_us));
        // A proposer that defers the request is not silent, and needs no probe.
        let deferral_ms = if self.request.is_deferrable() { DEFERRAL_MS_MAX } else { 0 };
        let sent_by = now.plus_ms(deferral_ms).plus_us(transfer_us(self.request.payload_bytes()));
        let until = sent_by.plus_us(SILENCE_US_MAX).min(limit);
        let resend_at = sent_by.plus_us(RESEND_US_FIRST.max(usual_us));
        self.patience = Some(ForwardWait { forward, until, resend_at, limit });
        self.tried.push(route);
        Next::Wait
    }

    /// Repeats the latest forward. Not to the next proposer, since this one may only be waiting for a flush.
    fn resend_if_due(&mut self, cx: &mut Cx<'_>) -> Next {
        let now = cx.now.tick;
        let is_due = |patience: &ForwardWait| patience.resend_at <= now && self.attempt < ATTEMPTS_MAX;
        let Some(patience) = self.patience.filter(is_due) else { return Next::Wait };
        let Forward { route, sent, .. } = patience.forward;
        self.attempt = self.attempt.next();
        let Some(forward) = self.send_forward(route, cx) else { return self.fail(Failure::UnknownKeyspace) };
        let resend_at = now.plus_us(2 * now.since_us(sent));
        self.patience = Some(ForwardWait { forward, resend_at, ..patience });
        Next::Wait
    }

    /// Sends the current attempt to another node's proposer, unless the keyspace was dropped.
    fn send_forward(&mut self, route: ProposerRoute, cx: &mut Cx<'_>) -> Option<Forward> {
        let request = ExecuteRequest {
            keyspace: self.target.keyspace_name(cx.view)?,
            key: self.target.key.clone(),
            request: self.next_attempt(),
            read_level: None,
            write_level: None,
        };
        let body = if route.via.is_some() { Body::Detour } else { Body::ForwardExecute };
        cx.view.forward(route.receiver(), self.header(), body(Box::new(request)), cx.out);
        cx.out.count(Count::Register(RegisterCount::Forward));
        let forward = Forward { route, attempt: self.attempt, sent: cx.now.tick };
        self.forwards.push(forward);
        Some(forward)
    }

    pub(super) fn on_forwarded(
        &mut self,
        node: NodeId,
        attempt: Attempt,
        answer: Answer,
        preference: &mut Preference,
        cx: &mut Cx<'_>,
    ) -> Next {
        let is_at_node = |forward: &Forward| forward.route.receiver() == node;
        let is_answered = |forward: &mut Forward| is_at_node(forward) && forward.attempt == attempt;
        let Some(Forward { route, sent, .. }) = self.forwards.extract_if(.., is_answered).next() else {
            return Next::Wait;
        };
        let setback = match answer {
            Answer::Forwarded(ClientReply { outcome: Outcome::Executed(executed), clock }) => {
                cx.view.learn_stamp(clock);
                // The time of a deferred request says nothing about the proposer's speed.
                if !self.request.is_deferrable() {
                    preference.sample(route.proposer, cx.now.tick.since_us(sent));
                }
                return Next::Done(Ok(executed.replies));
            }
            // Another proposer would compete with this one, and add to the overload.
            Answer::Forwarded(ClientReply { outcome: Outcome::Failed(Failure::Overloaded), .. })
            | Answer::Refused(Refusal::Busy) => Setback::Final(Failure::Overloaded),
            // The proposer has another keyspace of this name, so one of the two rings is outdated.
            Answer::Forwarded(ClientReply { outcome: Outcome::Failed(Failure::NotLinearizable), .. }) => {
                Setback::Elsewhere(Failure::NotReady)
            }
            Answer::Forwarded(ClientReply { outcome: Outcome::Failed(failure), clock }) => {
                cx.view.learn_stamp(clock);
                classify_forward_failure(failure)
            }
            Answer::Refused(refusal) => {
                if refusal == Refusal::NotSent {
                    preference.tracker.avoid(node, cx.now.tick);
                    preference.detours.search(node, &self.target, cx);
                }
                classify_mint_refusal(refusal, &cx.view.unavailable(&self.target.plan), cx.now.wall_ms)
            }
            Answer::Forwarded(_)
            | Answer::Blocked
            | Answer::Register(_)
            | Answer::Durable
            | Answer::State(_)
            | Answer::Digest(..) => Setback::Open,
        };
        if self.patience.is_some_and(|patience| patience.forward.attempt != attempt) {
            // A later attempt is in flight.
            self.is_proposed |= setback == Setback::Open;
            return Next::Wait;
        }
        // The proposer has refused a repetition, and may still be working on the original.
        if matches!(setback, Setback::Final(_)) && self.forwards.iter().any(is_at_node) {
            return Next::Wait;
        }
        self.on_undecided(setback, preference, cx)
    }
}
