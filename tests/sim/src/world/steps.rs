//! Steps the machines and executes their effects, as the real host does, but in virtual time.

use super::{Job, World};
use crate::actor::{Actor, Mail};
use crate::disk::{FIRST_SHARD, Outcome, shard_of};
use crate::faults::Undo;
use crate::kernel::MS;
use crate::node::{MEMBERSHIP, SHARDS, is_coordinator, true_wall_ms};
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::{Injected, Situation};
use crate::scenario::TraceEvent;
use crate::twin::Twin;
use anser_machine::{Effect, Event, Fact, Feedback, Now, Outbox};
use anser_proto::{Body, Refusal, Tick};

/// The minimum timer delay, as in the real host.
const TIMER_FLOOR_US: u64 = MS;
/// The base and the maximum of the backoff after a panic.
const BACKOFF_US: u64 = 50 * MS;
const BACKOFF_US_MAX: u64 = 2000 * MS;
/// The number of early timeout calls that a twin gets between two steps.
const EARLY_CALLS: usize = 4;

impl World {
    /// Delivers an item from an actor's mailbox to its machine.
    pub(super) fn deliver_mail(&mut self, n: usize, actor: usize, mail: Mail) {
        let now = self.nodes[n].now(self.schedule.now());
        let requests_max = self.nodes[n].bounds.requests;
        let host = &mut self.nodes[n].hosts[actor];
        host.queued -= 1;
        if host.actor.is_none() {
            match mail {
                // It was meant for the machine that panicked.
                Mail::Feedback(..) => {}
                Mail::Message(_) | Mail::Fact(_) => host.held.push(mail),
            }
            return;
        }
        let event = match mail {
            Mail::Message(envelope) => {
                self.observe_answered(n, actor, &envelope);
                let host = &mut self.nodes[n].hosts[actor];
                if envelope.body.is_request() {
                    host.expire_if_due(now.tick);
                    if envelope.deadline < now.tick || host.requests() >= requests_max {
                        self.coverage.sometimes(Situation::Busy);
                        return self.send(n, envelope.refusal(Refusal::Busy));
                    }
                    // A relay is forwarded in one step, and gets no reply.
                    if !matches!(envelope.body, Body::Relay(_)) {
                        host.note(&envelope);
                    }
                }
                if self.profile.has_types {
                    self.observe_typed_request(n, &envelope);
                }
                Event::Message(*envelope)
            }
            Mail::Fact(fact) => {
                host.learn(&fact);
                Event::Fact(fact)
            }
            Mail::Feedback(generation, _) if generation != host.generation => return,
            Mail::Feedback(_, feedback) => Event::Own(*feedback),
        };
        let hears_of_failure = matches!(event, Event::Own(Feedback::DiskFailed));
        if hears_of_failure && self.faults.over {
            // Corruption found after the fault phase stops the store, so the node needs a restart.
            self.undo_after(100 * MS, Undo::Restart(n));
        }
        let host = &mut self.nodes[n].hosts[actor];
        host.disk_failed |= hears_of_failure;
        let disk_failed = host.disk_failed;
        self.step(n, actor, Some(event));
        if disk_failed {
            self.observe_disk_failed(n, actor);
        }
    }

    /// Fires an actor's timer, unless it has been reset.
    pub(super) fn wake(&mut self, n: usize, actor: usize, at: u64) {
        let host = &mut self.nodes[n].hosts[actor];
        if host.wake == Some(at) && host.actor.is_some() {
            host.wake = None;
            self.step(n, actor, None);
        }
    }

    /// Builds a machine, at startup or after a panic, and replays the facts and pending mail to it.
    pub(super) fn build(&mut self, n: usize, actor: usize) {
        let rng = self.nodes[n].rng.clone();
        let built = self.nodes[n].build(actor);
        if self.options.eager_timers {
            // Build the twin from the same random numbers.
            self.nodes[n].rng = rng;
            let twin = self.nodes[n].build(actor);
            self.nodes[n].hosts[actor].twin = Some(Twin::new(twin.into_machine()));
        }
        if let Some(shard) = actor.checked_sub(FIRST_SHARD).and_then(|shard| u32::try_from(shard).ok()) {
            self.nodes[n].summaries.remove(&shard);
            self.oracle.reset_log(n, |partition| u32::from(partition.0) % SHARDS == shard);
        }
        let host = &mut self.nodes[n].hosts[actor];
        host.actor = Some(built);
        let facts = host.facts();
        let held = std::mem::take(&mut host.held);
        for fact in facts {
            self.step(n, actor, Some(fact));
        }
        self.step(n, actor, None);
        for mail in held {
            self.nodes[n].hosts[actor].queued += 1;
            self.deliver_mail(n, actor, mail);
        }
    }

    /// Steps a machine, executes its effects, and sets its timer.
    fn step(&mut self, n: usize, actor: usize, event: Option<Event>) {
        let at = self.schedule.now();
        let now = self.nodes[n].now(at);
        self.oracle.types.clocks.note(true_wall_ms(at), now.wall_ms);
        let now = if actor == MEMBERSHIP { self.nodes[n].system_now(at) } else { now };
        let mut out = std::mem::take(&mut self.out);
        let host = &mut self.nodes[n].hosts[actor];
        let Some(hosted) = &mut host.actor else { return };
        let machine = hosted.machine();
        let event_too = if host.twin.is_some() { event.clone() } else { None };
        if let Some(event) = event {
            machine.handle(now, event, &mut out);
        }
        let done = out.len();
        if machine.next_timeout().is_some_and(|(at, _)| at <= now.tick) {
            machine.handle_timeout(now, &mut out);
        }
        let next = machine.next_timeout();
        if host.twin.is_some() {
            self.step_twin(n, actor, now, event_too, &out, next);
        }
        let host = &mut self.nodes[n].hosts[actor];
        if std::mem::take(&mut host.panics) {
            // The effects of the handler that panics are lost; those of an earlier handler are not.
            out.truncate(if out.len() > done { done } else { 0 });
            self.execute(n, actor, &mut out);
            self.out = out;
            return self.panic(n, actor);
        }
        self.follow_instance(n, actor);
        self.execute(n, actor, &mut out);
        self.out = out;
        self.observe_queues(n, actor);
        if let Some((tick, _)) = next {
            let jitter = self.nodes[n].rng.below(200) + self.nodes[n].grey_us;
            let node = &self.nodes[n];
            let wake = node.when(tick).max(at + TIMER_FLOOR_US).saturating_add(jitter);
            let boot = node.boot;
            let host = &mut self.nodes[n].hosts[actor];
            if host.wake.is_none_or(|armed| armed > wake) {
                host.wake = Some(wake);
                self.schedule.at(wake, Job::Wake { node: n, boot, actor, at: wake });
            }
        }
    }

    /// Repeats a machine's step on its twin.
    fn step_twin(
        &mut self,
        n: usize,
        actor: usize,
        now: Now,
        event: Option<Event>,
        out: &Outbox,
        next: Option<(Tick, &'static str)>,
    ) {
        let Some(twin) = &mut self.nodes[n].hosts[actor].twin else { return };
        // One tick before this step, and at exponentially earlier times.
        let early = std::array::from_fn(|at| Tick(now.tick.0.saturating_sub(1 << (5 * at))));
        let result = twin.follow(now, event, &early as &[Tick; EARLY_CALLS], out, next);
        let result = result.map_err(|message| format!("actor {actor} of node {n}: {message}"));
        self.verify(Invariant::TimeoutsAreHarmless, result);
    }

    /// Tracks a shard's instance ID, which changes when it loses data.
    fn follow_instance(&mut self, n: usize, actor: usize) {
        let node = &mut self.nodes[n];
        if let Some(Actor::Replica(machine)) = &node.hosts[actor].actor {
            node.instances[actor - FIRST_SHARD] = machine.instance_id();
        }
    }

    /// Handles a panic: drops the machine, refuses its unanswered requests, and schedules a restart with
    /// backoff.
    fn panic(&mut self, n: usize, actor: usize) {
        self.coverage.inject(Injected::Panic);
        self.trace(|| TraceEvent::Panicked { node: n, actor });
        let at = self.schedule.now();
        let boot = self.nodes[n].boot;
        let host = &mut self.nodes[n].hosts[actor];
        host.actor = None;
        host.twin = None;
        host.disk_failed = false;
        host.generation = host.generation.wrapping_add(1);
        host.wake = None;
        host.panicked += 1;
        let pause_us = anser_model::backoff(BACKOFF_US, BACKOFF_US_MAX, host.panicked);
        let answers = host.crash();
        if is_coordinator(actor) {
            self.forget_mints(n);
        }
        if !answers.is_empty() {
            self.coverage.sometimes(Situation::PanicInFlight);
        }
        self.event_log
            .line(at, || format!("node {n} actor {actor} panics, {} requests in flight", answers.len()));
        for answer in answers {
            self.send(n, answer);
        }
        self.schedule.after(pause_us, Job::RestartActor { node: n, boot, actor });
    }

    fn execute(&mut self, n: usize, actor: usize, out: &mut Outbox) {
        for effect in out.drain() {
            match effect {
                Effect::Send(envelope) => {
                    self.nodes[n].hosts[actor].sent(&envelope);
                    self.observe_send(n, actor, &envelope);
                    self.send(n, envelope);
                }
                Effect::Disk(request) => {
                    self.observe_request(n, actor, &request);
                    let generation = self.nodes[n].hosts[actor].generation;
                    let outcome = self.nodes[n].disk.submit((actor, generation), request);
                    self.follow_disk(n, outcome);
                    self.observe_disk_queue(n);
                }
                Effect::Publish(fact) => self.publish(n, &fact),
                Effect::Count(count) => self.observe_count(&count),
            }
        }
    }

    /// Publishes a fact to all actors of a node.
    pub(crate) fn publish(&mut self, n: usize, fact: &Fact) {
        self.observe_fact(n, fact);
        if let Fact::RingAdopted(record) = fact {
            self.enforce(n, record);
        }
        for to in 0..self.nodes[n].hosts.len() {
            self.post(n, to, Mail::Fact(fact.clone()));
        }
    }

    /// Delivers a disk's completions, and schedules its new tasks.
    pub(super) fn follow_disk(&mut self, n: usize, outcome: Outcome) {
        self.verify_disk_reads(n);
        for ((actor, generation), feedback) in outcome.answers {
            self.observe_feedback(n, actor, &feedback);
            let flushed = match &feedback {
                Feedback::Flushed { through, .. } => Some(*through),
                _ => None,
            };
            self.post(n, actor, Mail::Feedback(generation, Box::new(feedback)));
            if let Some(through) = flushed {
                self.corrupt_targeted(n, shard_of(actor), through);
            }
        }
        let boot = self.nodes[n].boot;
        for (us, task) in outcome.tasks {
            self.schedule.after(us, Job::Disk { node: n, boot, task });
        }
    }

    /// Appends an item to an actor's mailbox, preserving order.
    pub(crate) fn post(&mut self, n: usize, actor: usize, mail: Mail) {
        let now = self.schedule.now();
        let node = &mut self.nodes[n];
        let at = (now + 1 + node.grey_us).max(node.last_local);
        node.last_local = at;
        self.post_at(n, actor, at, mail);
    }

    /// Schedules the delivery of an item to an actor at a given time.
    pub(super) fn post_at(&mut self, n: usize, actor: usize, at: u64, mail: Mail) {
        let node = &mut self.nodes[n];
        let boot = node.boot;
        node.hosts[actor].queued += 1;
        self.schedule.at(at, Job::Mail { node: n, boot, actor, mail });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::SECOND;
    use crate::{Options, profile};

    #[test]
    fn store_that_fails_after_the_fault_phase_is_restarted() {
        let mut world = World::new(1, profile("calm").expect("a known profile"), Options::default());
        world.init_cluster();
        world.heal();
        let boot = world.nodes[0].boot;
        world.nodes[0].disk.health.fails = true;
        (0..world.clients.len()).for_each(|client| world.begin(client));
        world.run_until(world.now() + 5 * SECOND);
        let node = &world.nodes[0];
        assert!(node.boot > boot, "the disk never failed, or the node was not restarted");
        assert!(node.up && node.disk.takes_writes());
    }
}
