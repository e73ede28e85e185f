//! Ends a machine: after a panic, for a restart, or permanently at shutdown.
//!
//! Invariant: every request that the machine received and did not answer is answered here. A further panic
//! during this cleanup is logged and does not interrupt it.

use crate::actor::ActorHost;
use crate::admission::{MessageKind, kind_of};
use crate::batch::EventBatch;
use crate::supervision::PanicPhase;
use crate::unwind::guard;
use actix::{ActorContext, Context};
use anser_machine::Event;
use anser_proto::Refusal;
use std::sync::atomic::Ordering::Relaxed;

impl ActorHost {
    /// Handles a panic: carries out the completed steps' effects, drops the machine, and restarts the actor.
    pub(crate) fn crash(&mut self, message: &str, ctx: &mut Context<Self>) {
        let cause = self.phase;
        let config = &self.shared.config;
        tracing::error!(
            actor = config.name,
            slot = config.slot,
            generation = self.generation,
            cause = cause.name(),
            panic = message,
            "an actor panicked and is restarting"
        );
        self.shared.running.store(false, Relaxed);
        self.out.truncate(if cause == PanicPhase::Panic { self.done } else { 0 });
        let kept = guard(|| self.carry_out());
        self.out.truncate(0);
        let now = guard(|| self.shared.node.now());
        self.drop_machine();
        self.generation = self.generation.wrapping_add(1);
        self.shared.generation.store(self.generation, Relaxed);
        *self.shared.last_panic() = Some(message.to_owned());
        self.shared.restarts.fetch_add(1, Relaxed);
        self.meter.restarted(cause);
        for again in [kept.err(), now.as_ref().err().cloned()].into_iter().flatten() {
            tracing::error!(panic = again, "an effect or the clock panicked during an actor restart");
        }
        let now = now.unwrap_or_default().tick;
        let plan = self.panics.crashed(&self.shared.config.restart, now);
        if let Some(until) = plan.down_until {
            self.shared.down_until(until);
        }
        self.pause_ms = plan.pause_ms.max(1);
        // The rest of a batch goes to the next machine, except disk completions for this one.
        if matches!(self.batch, EventBatch::Feedback(_)) {
            self.taken += self.batch.len() as u64;
            self.batch = EventBatch::empty();
        }
        self.release();
        ctx.stop();
    }

    /// Drops the machine, and refuses its unanswered requests as `Crashed`: their outcome is unknown.
    fn drop_machine(&mut self) {
        let machine = self.machine.take();
        let dropped = guard(move || drop(machine));
        let answers = self.inflight.crash(&mut self.freed);
        let sent = guard(|| {
            if !answers.is_empty() {
                self.shared.node.send(answers)
            }
        });
        for message in [dropped.err(), sent.err()].into_iter().flatten() {
            tracing::error!(panic = message, "dropping a machine panicked");
        }
    }

    /// Drops the machine permanently, and refuses the queued requests.
    pub(crate) fn halt(&mut self) {
        self.shared.running.store(false, Relaxed);
        self.drop_machine();
        let mut refused = Vec::new();
        while let Some(event) = self.batch.next() {
            self.taken += 1;
            let Event::Message(envelope) = event else { continue };
            match kind_of(&envelope.body) {
                MessageKind::Urgent => self.freed.urgent += 1,
                MessageKind::Gossip => self.freed.gossip += 1,
                MessageKind::Reply => self.freed.replies += 1,
                MessageKind::Request => {
                    self.freed.requests += 1;
                    self.freed.request_bytes += self.shared.admission.charge(&envelope);
                    refused.push(envelope.refusal(Refusal::NotServing));
                }
            }
        }
        if let Err(message) = guard(|| {
            if !refused.is_empty() {
                self.shared.node.send(refused)
            }
        }) {
            tracing::error!(panic = message, "sending refusals panicked while an actor stopped");
        }
        self.release();
    }
}
