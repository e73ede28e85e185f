//! The actix actor that runs one state machine: its lifecycle, mailbox handler and timer.
//!
//! Invariant: the effects of a step that panicked are discarded, and those of earlier steps are carried out.
//! Later messages go to the rebuilt machine. Everything that can panic runs inside `guard`, because actix
//! does not restart an actor whose handler unwinds.
//!
//! There is no future or timer per request, since actix would poll each of them at every wake-up.

use crate::admission::Freed;
use crate::batch::{ActorDelivery, EventBatch};
use crate::inflight::Inflight;
use crate::meter::ActorMeter;
use crate::shared::HostState;
use crate::supervision::{PanicPhase, RecentPanics};
use crate::unwind::guard;
use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, AsyncContext, Context, Handler, SpawnHandle, Supervised};
use anser_machine::{Fact, Facts, Machine, Outbox};
use anser_proto::{Role, Tick};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest timer, so that a machine that is always due cannot spin.
const TIMER_FLOOR_US: u64 = 1000;
/// The longest timer. A later timeout costs one spurious wake-up per hour.
const TIMER_CEILING_US: u64 = 3_600_000_000;

/// Builds the machine for an actor generation.
pub type Factory = Arc<dyn Fn(u32) -> Box<dyn Machine> + Send + Sync>;

/// Hosts one machine. `drain` runs its steps, and `restart` handles its panics.
pub(crate) struct ActorHost {
    pub(crate) shared: Arc<HostState>,
    pub(crate) factory: Factory,
    pub(crate) machine: Option<Box<dyn Machine>>,
    pub(crate) generation: u32,
    pub(crate) batch: EventBatch,
    /// Events consumed but not yet subtracted from the mailbox depth.
    pub(crate) taken: u64,
    /// Events that may still be handled before yielding.
    pub(crate) budget: u32,
    /// The duration of the drains since the actor last yielded.
    pub(crate) turn_time: Duration,
    pub(crate) nudged: bool,
    pub(crate) out: Outbox,
    /// The number of effects in `out` that belong to completed steps.
    pub(crate) done: usize,
    /// The cause to record if the current phase panics.
    pub(crate) phase: PanicPhase,
    pub(crate) inflight: Inflight,
    pub(crate) freed: Freed,
    pub(crate) expire_at: Tick,
    pub(crate) facts: Facts,
    pub(crate) timer: Option<(Tick, SpawnHandle)>,
    pub(crate) panics: RecentPanics,
    pub(crate) pause_ms: u64,
    pub(crate) meter: ActorMeter,
}

impl Actor for ActorHost {
    type Context = Context<Self>;

    /// Builds the machine at startup and after each restart, once the restart backoff has passed.
    fn started(&mut self, ctx: &mut Self::Context) {
        if self.shared.stopped.load(Relaxed) {
            return;
        }
        if self.pause_ms == 0 {
            return self.build(ctx);
        }
        let shared = Arc::clone(&self.shared);
        let pause = Duration::from_millis(self.pause_ms);
        let paused = async move {
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = shared.stop_signal.notified() => {}
            }
        };
        // The mailbox is not polled meanwhile; admission control bounds it.
        ctx.wait(
            wrap_future(paused).map(|(), host: &mut ActorHost, ctx: &mut Context<ActorHost>| host.build(ctx)),
        );
    }
}

impl Supervised for ActorHost {
    /// actix cancels all futures at a restart, including the timer.
    fn restarting(&mut self, _: &mut Self::Context) {
        self.timer = None;
    }
}

impl Handler<ActorDelivery> for ActorHost {
    type Result = ();

    fn handle(&mut self, delivery: ActorDelivery, ctx: &mut Self::Context) {
        match delivery {
            ActorDelivery::Envelopes(batch) => self.batch = batch.take(),
            ActorDelivery::Later(batch) => {
                self.batch = batch.take();
                return ActorHost::yield_now(ctx);
            }
            ActorDelivery::Feedback { generation, batch } if generation == self.generation => {
                self.batch = EventBatch::Feedback(batch.into_iter());
            }
            ActorDelivery::Feedback { batch, .. } => self.taken += batch.len() as u64,
            ActorDelivery::Facts => {
                let facts = std::mem::take(&mut *self.shared.pending_facts()).all();
                for fact in &facts {
                    self.facts.learn(fact.clone());
                }
                self.facts.forget_events();
                // All pending facts were counted as one event in the mailbox depth.
                self.shared.depth.fetch_sub(1, Relaxed);
                self.shared.depth.fetch_add(facts.len() as u64, Relaxed);
                self.batch = EventBatch::Facts(facts.into_iter());
            }
            ActorDelivery::Stop => {}
            #[cfg(feature = "faults")]
            ActorDelivery::Nudge => self.nudged = true,
        }
        // Yield before a batch rather than within it: the replies to its halves would need separate packets.
        let fits = |budget: u32| self.batch.len() <= budget as usize;
        if !fits(self.budget) && fits(self.shared.config.yield_every) {
            return ActorHost::yield_now(ctx);
        }
        self.run(ctx);
    }
}

impl ActorHost {
    /// Builds the machine for the current generation, and replays the known facts to it.
    fn build(&mut self, ctx: &mut Context<Self>) {
        if self.shared.stopped.load(Relaxed) {
            return self.run(ctx);
        }
        self.phase = PanicPhase::Build;
        match guard(|| (self.factory)(self.generation)) {
            Ok(machine) => {
                self.machine = Some(machine);
                self.shared.running.store(true, Relaxed);
                self.begin_turn();
                self.run_with(self.facts.all(), ctx);
            }
            Err(message) => self.crash(&message, ctx),
        }
    }

    fn begin_turn(&mut self) {
        self.budget = self.shared.config.yield_every.max(1);
        self.turn_time = Duration::ZERO;
    }

    /// Runs one drain.
    fn run(&mut self, ctx: &mut Context<Self>) {
        self.run_with(Vec::new(), ctx);
    }

    /// Runs one drain, starting with the facts in `replay`.
    fn run_with(&mut self, replay: Vec<Fact>, ctx: &mut Context<Self>) {
        if self.shared.stopped.load(Relaxed) {
            self.halt();
            return;
        }
        let begun = Instant::now();
        let result = guard(|| {
            let is_membership = self.shared.config.role == Role::Membership;
            let now = if is_membership { self.shared.node.system_now() } else { self.shared.node.now() };
            self.shared.begin(now.tick);
            let wake_at = self.run_steps(now, begun, replay);
            self.phase = PanicPhase::Effects;
            self.carry_out();
            (now.tick, wake_at)
        });
        self.shared.end();
        let took = begun.elapsed();
        self.turn_time += took;
        self.meter.drained(took);
        self.release();
        match result {
            Ok((now, wake_at)) => {
                self.arm(now, begun, wake_at, ctx);
                if self.budget == 0 || self.batch.len() > 0 {
                    ActorHost::yield_now(ctx);
                }
            }
            Err(message) => self.crash(&message, ctx),
        }
    }

    /// Yields to the thread's other tasks, then continues with a new budget. The mailbox is not polled
    /// meanwhile.
    fn yield_now(ctx: &mut Context<Self>) {
        let turn = tokio::task::yield_now();
        ctx.wait(wrap_future(turn).map(|(), host: &mut ActorHost, ctx: &mut Context<ActorHost>| {
            host.begin_turn();
            host.run(ctx);
        }));
    }

    /// Sets the actor's only timer for `wake_at`, unless it already fires by then. `now` is the tick at
    /// `begun`.
    fn arm(&mut self, now: Tick, begun: Instant, wake_at: Option<Tick>, ctx: &mut Context<Self>) {
        let Some(at) = wake_at else { return };
        if self.timer.is_some_and(|(armed, _)| armed <= at) {
            return;
        }
        if let Some((_, former)) = self.timer.take() {
            ctx.cancel_future(former);
        }
        let took_us = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
        let sleep_us = at.since_us(now).saturating_sub(took_us).clamp(TIMER_FLOOR_US, TIMER_CEILING_US);
        let timer = ctx.run_later(Duration::from_micros(sleep_us), |host, ctx| {
            host.timer = None;
            host.run(ctx);
        });
        self.timer = Some((at, timer));
    }
}
