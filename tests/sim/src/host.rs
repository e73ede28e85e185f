//! Steps the machines and executes their effects, as the real host does, but in virtual time.

pub(crate) mod startup;

use crate::actor::{Actor, MEMBERSHIP, Mail, is_coordinator};
use crate::cluster::{Cluster, SYNC_US};
use crate::disk::{DiskEffects, FIRST_SHARD, shard_of};
use crate::faults::{Faults, attrition, log_damage};
use crate::job::{Job, Undo};
use crate::kernel::{MS, Timer, true_wall_ms};
use crate::observers::{Observers, facts, losses, queues, storage};
use crate::recorder::{Injected, Invariant, Situation, TraceEvent};
use crate::transport;
use crate::twin::Twin;
use anser_machine::{
    ClockOffsets, DirectoryTrust, Effect, Event, Fact, Feedback, Now, Outbox, ReplicaSummary,
};
use anser_proto::{Refusal, Tick};
use std::sync::Arc;

/// The minimum timer delay, as in the real host.
const TIMER_FLOOR_US: u64 = MS;
/// The base and the maximum of the backoff after a panic.
const BACKOFF_US: u64 = 50 * MS;
const BACKOFF_US_MAX: u64 = 2000 * MS;
/// The number of early timeout calls that a twin gets between two steps.
const EARLY_CALLS: usize = 4;
/// Probability, per million, that a process crashes shortly after opening a hole.
const CRASH_AT_LOSS: u64 = 60_000;

/// Runs the actors of all nodes, and shows their effects to the observers.
#[derive(Default)]
pub(crate) struct Host {
    observers: Observers,
    out: Outbox,
}

impl Host {
    /// Delivers an item from an actor's mailbox to its machine.
    pub fn deliver_mail(
        &mut self,
        cluster: &mut Cluster,
        faults: &mut Faults,
        n: usize,
        actor: usize,
        mail: Mail,
    ) {
        let now = cluster.nodes[n].now(cluster.now());
        let requests_max = cluster.nodes[n].bounds.requests;
        let host = &mut cluster.nodes[n].hosts[actor];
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
                self.observers.mints.observe_answered(n, actor, &envelope);
                let host = &mut cluster.nodes[n].hosts[actor];
                if envelope.body.is_request() && !envelope.body.is_urgent() {
                    host.expire_if_due(now.tick);
                    if envelope.deadline < now.tick || host.requests() >= requests_max {
                        cluster.recorder.sometimes(Situation::Busy);
                        return transport::send(cluster, faults, n, envelope.refusal(Refusal::Busy));
                    }
                    if envelope.body.holds_capacity() {
                        host.note(&envelope);
                    }
                }
                if cluster.profile.has_types {
                    self.observers.typed_keys.observe_request(&mut cluster.view(), n, &envelope);
                }
                if cluster.profile.has_snapshots {
                    self.observers.pins.observe_request(&cluster.view(), n, &envelope);
                }
                if !cluster.oracle.holes[n].is_empty() {
                    self.observers.holes.observe_request(&cluster.view(), n, &envelope);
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
        if hears_of_failure && cluster.is_healed {
            // Corruption found after the fault phase stops the store, so the node needs a restart.
            cluster.undo_after(100 * MS, Undo::Restart(n));
        }
        let host = &mut cluster.nodes[n].hosts[actor];
        host.disk_failed |= hears_of_failure;
        let disk_failed = host.disk_failed;
        self.step(cluster, faults, n, actor, Some(event));
        if disk_failed {
            storage::observe_disk_failed(&mut cluster.view(), n, actor);
        }
    }

    /// Fires an actor's timer, unless it has been reset.
    pub fn wake(&mut self, cluster: &mut Cluster, faults: &mut Faults, n: usize, actor: usize, at: u64) {
        let host = &mut cluster.nodes[n].hosts[actor];
        if host.actor.is_some() && host.timer.fire(at) {
            self.step(cluster, faults, n, actor, None);
        }
    }

    /// Builds a machine, at startup or after a panic, and replays the facts and pending mail to it.
    pub fn build(&mut self, cluster: &mut Cluster, faults: &mut Faults, n: usize, actor: usize) {
        let rng = cluster.nodes[n].rng.clone();
        let built = cluster.nodes[n].build(actor);
        if cluster.options.eager_timers {
            // Build the twin from the same random numbers.
            cluster.nodes[n].rng = rng;
            let twin = cluster.nodes[n].build(actor);
            cluster.nodes[n].hosts[actor].twin = Some(Twin::new(twin.into_machine()));
        }
        if let Some(shard) = actor.checked_sub(FIRST_SHARD).and_then(|shard| u32::try_from(shard).ok()) {
            cluster.nodes[n].summaries.remove(&shard);
            self.observers.holes.observe_serving(&mut cluster.view(), n, shard, false);
        }
        let host = &mut cluster.nodes[n].hosts[actor];
        host.actor = Some(built);
        let facts = host.facts();
        let held = std::mem::take(&mut host.held);
        for fact in facts {
            self.step(cluster, faults, n, actor, Some(fact));
        }
        self.step(cluster, faults, n, actor, None);
        for mail in held {
            cluster.nodes[n].hosts[actor].queued += 1;
            self.deliver_mail(cluster, faults, n, actor, mail);
        }
    }

    /// Steps a machine, executes its effects, and sets its timer.
    fn step(
        &mut self,
        cluster: &mut Cluster,
        faults: &mut Faults,
        n: usize,
        actor: usize,
        event: Option<Event>,
    ) {
        let at = cluster.now();
        let now = cluster.nodes[n].now(at);
        cluster.oracle.types.clocks.note(true_wall_ms(at), now.wall_ms);
        let now = if actor == MEMBERSHIP { cluster.nodes[n].system_now(at) } else { now };
        let mut out = std::mem::take(&mut self.out);
        let host = &mut cluster.nodes[n].hosts[actor];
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
            step_twin(cluster, n, actor, now, event_too, &out, next);
        }
        let host = &mut cluster.nodes[n].hosts[actor];
        if std::mem::take(&mut host.panics) {
            // The effects of the handler that panics are lost; those of an earlier handler are not.
            out.truncate(if out.len() > done { done } else { 0 });
            self.execute(cluster, faults, n, actor, &mut out);
            self.out = out;
            return self.panic(cluster, faults, n, actor);
        }
        follow_instance(cluster, n, actor);
        if cluster.nodes[n].replica(actor).is_some() {
            self.observers.holes.observe_step(&mut cluster.view(), n, shard_of(actor));
            self.execute(cluster, faults, n, actor, &mut out);
            self.observers.holes.check_repair(&mut cluster.view(), n, shard_of(actor));
        } else {
            self.execute(cluster, faults, n, actor, &mut out);
        }
        self.out = out;
        self.observers.queues.check_actor(&mut cluster.view(), n, actor);
        if cluster.profile.has_snapshots {
            self.observers.pins.check_shard(&mut cluster.view(), n, actor);
        }
        if let Some((tick, _)) = next {
            let jitter = cluster.nodes[n].rng.below(200) + cluster.nodes[n].grey_us;
            let node = &cluster.nodes[n];
            let wake = node.when(tick).max(at + TIMER_FLOOR_US).saturating_add(jitter);
            let boot = node.boot;
            let host = &mut cluster.nodes[n].hosts[actor];
            if host.timer.arm(wake) {
                cluster.schedule.at(wake, Job::Wake { node: n, boot, actor, at: wake });
            }
        }
    }

    /// Handles a panic: drops the machine, refuses its unanswered requests, and schedules a restart with
    /// backoff.
    fn panic(&mut self, cluster: &mut Cluster, faults: &mut Faults, n: usize, actor: usize) {
        cluster.recorder.count_fault(Injected::Panic);
        cluster.recorder.trace(|| TraceEvent::Panicked { node: n, actor });
        let boot = cluster.nodes[n].boot;
        let host = &mut cluster.nodes[n].hosts[actor];
        host.actor = None;
        host.twin = None;
        host.disk_failed = false;
        host.generation = host.generation.wrapping_add(1);
        host.timer = Timer::default();
        host.panicked += 1;
        let pause_us = anser_model::backoff(BACKOFF_US, BACKOFF_US_MAX, host.panicked);
        let answers = host.crash();
        if is_coordinator(actor) {
            self.observers.mints.forget(n);
        }
        cluster.recorder.sometimes_if(Situation::PanicInFlight, !answers.is_empty());
        cluster
            .recorder
            .log(|| format!("node {n} actor {actor} panics, {} requests in flight", answers.len()));
        for answer in answers {
            transport::send(cluster, faults, n, answer);
        }
        cluster.schedule.after(pause_us, Job::RestartActor { node: n, boot, actor });
    }

    fn execute(
        &mut self,
        cluster: &mut Cluster,
        faults: &mut Faults,
        n: usize,
        actor: usize,
        out: &mut Outbox,
    ) {
        for effect in out.drain() {
            match effect {
                Effect::Send(envelope) => {
                    cluster.nodes[n].hosts[actor].sent(&envelope);
                    self.observers.observe_send(&mut cluster.view(), n, actor, &envelope);
                    transport::send(cluster, faults, n, envelope);
                }
                Effect::Disk(request) => {
                    self.observers.observe_request(&mut cluster.view(), n, actor, &request);
                    if let Some(slot) = self.observers.typed_keys.take_executed() {
                        faults.update.strike(cluster, n, slot);
                    }
                    let generation = cluster.nodes[n].hosts[actor].generation;
                    let outcome = cluster.nodes[n].disk.submit((actor, generation), request);
                    self.follow_disk(cluster, faults, n, outcome);
                    queues::check_disk(&mut cluster.view(), n);
                }
                Effect::Publish(fact) => self.follow_fact(cluster, n, &fact),
                Effect::Count(count) => self.observers.observe_count(&mut cluster.view(), &count),
            }
        }
    }

    /// Delivers a disk's completions, and schedules its new tasks.
    pub fn follow_disk(
        &mut self,
        cluster: &mut Cluster,
        faults: &mut Faults,
        n: usize,
        outcome: DiskEffects,
    ) {
        startup::verify_disk_reads(cluster, n);
        for ((actor, generation), feedback) in outcome.answers {
            self.observers.observe_feedback(&mut cluster.view(), n, actor, &feedback);
            let flushed = match &feedback {
                Feedback::Flushed { through, .. } => Some(*through),
                _ => None,
            };
            cluster.post(n, actor, Mail::Feedback(generation, Box::new(feedback)));
            if let Some(through) = flushed {
                faults.write.strike(cluster, n, shard_of(actor), through);
            }
        }
        let boot = cluster.nodes[n].boot;
        for (us, task) in outcome.tasks {
            cluster.schedule.after(us, Job::Disk { node: n, boot, task });
        }
    }

    /// Applies an actor's fact to its node, and publishes it.
    fn follow_fact(&mut self, cluster: &mut Cluster, n: usize, fact: &Fact) {
        let node = &mut cluster.nodes[n];
        match fact {
            Fact::PeersChanged(peers) => node.view = Some(Arc::clone(peers)),
            Fact::ShardChanged { shard, serving } => {
                node.serving.insert(*shard, *serving);
                self.observers.holes.observe_serving(&mut cluster.view(), n, *shard, *serving);
            }
            Fact::ClocksCompared(clocks) => node.clocks = ClockOffsets::clone(clocks),
            Fact::RingAdopted(record) => {
                node.ring_version = record.ring_version;
                node.enforced = Some(Arc::clone(record));
            }
            Fact::DirectoryChecked(DirectoryTrust::Stale { replaceable: true }) => {
                cluster.schedule.after(MS, Job::Quarantine { node: n, boot: node.boot });
            }
            Fact::ReplicasChanged { shard, copies } => {
                let before = node.summaries.insert(*shard, Arc::clone(copies));
                losses::follow_summary(&mut cluster.view(), n, *shard, copies);
                if before.as_ref().is_some_and(|before| copies.holes > before.holes) {
                    crash_soon(cluster, n);
                }
                let holes_before = before.as_ref().map_or(0, |before| before.holes);
                if copies.holes > holes_before && cluster.profile.has_log_damage() {
                    log_damage::follow_holes(cluster, n);
                }
                let has_begun = |before: &ReplicaSummary| {
                    copies.holes > before.holes || copies.arrivals.len() > before.arrivals.len()
                };
                if before.as_deref().map_or(!copies.joining.is_empty(), has_begun) {
                    attrition::follow_repair(cluster, n);
                }
            }
            _ => {}
        }
        let ring_version = cluster.oracle.newest.ring_version;
        facts::observe(&mut cluster.view(), n, fact);
        if cluster.profile.is_unattended && cluster.oracle.newest.ring_version > ring_version {
            cluster.note_blocked_partitions();
        }
        cluster.publish(n, fact);
    }
}

/// Repeats a machine's step on its twin.
fn step_twin(
    cluster: &mut Cluster,
    n: usize,
    actor: usize,
    now: Now,
    event: Option<Event>,
    out: &Outbox,
    next: Option<(Tick, &'static str)>,
) {
    let Some(twin) = &mut cluster.nodes[n].hosts[actor].twin else { return };
    // One tick before this step, and at exponentially earlier times.
    let early = std::array::from_fn(|at| Tick(now.tick.0.saturating_sub(1 << (5 * at))));
    let result = twin.follow(now, event, &early as &[Tick; EARLY_CALLS], out, next);
    let result = result.map_err(|message| format!("actor {actor} of node {n}: {message}"));
    cluster.recorder.verify(Invariant::TimeoutsAreHarmless, result);
}

/// Tracks a shard's instance ID, which changes when it loses data.
fn follow_instance(cluster: &mut Cluster, n: usize, actor: usize) {
    let node = &mut cluster.nodes[n];
    if let Some(Actor::Replica(machine)) = &node.hosts[actor].actor {
        node.instances[actor - FIRST_SHARD] = machine.instance_id();
    }
}

/// Sometimes crashes the node: handling a loss takes several steps, and a crash between any two must be
/// harmless. A scenario has only the crashes of its script.
fn crash_soon(cluster: &mut Cluster, n: usize) {
    let node = &mut cluster.nodes[n];
    if cluster.recorder.traced.is_none() && node.rng.chance(CRASH_AT_LOSS) {
        let us = node.rng.wait(SYNC_US);
        cluster.schedule.after(us, Job::Stop { node: n, us: 50 * MS });
    }
}

#[cfg(test)]
mod tests {
    use crate::kernel::SECOND;
    use crate::phases::init;
    use crate::world::World;
    use crate::{Options, profile};

    #[test]
    fn store_that_fails_after_the_fault_phase_is_restarted() {
        let mut world = World::new(1, profile("calm").expect("a known profile"), Options::default());
        init::init_cluster(&mut world);
        world.faults.heal(&mut world.cluster);
        let boot = world.cluster.nodes[0].boot;
        world.cluster.nodes[0].disk.health.fails = true;
        (0..world.cluster.clients.len()).for_each(|client| world.begin(client));
        world.run_for(5 * SECOND);
        let node = &world.cluster.nodes[0];
        assert!(node.boot > boot, "the disk never failed, or the node was not restarted");
        assert!(node.up && node.disk.takes_writes());
    }
}
