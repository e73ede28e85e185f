//! The event loop: passes each job to the component that handles it.
//!
//! The seed determines everything. The world makes no decisions for the machines.

use crate::calls;
use crate::cluster::Cluster;
use crate::faults::{Faults, hooks};
use crate::host::{Host, startup};
use crate::job::Job;
use crate::kernel::{MS, SECOND};
use crate::profile::Profile;
use crate::recorder::{Invariant, Situation};
use crate::rng::SimRng;
use crate::transport::{self, backlog, batches, wan};
use crate::workloads::{Workloads, sampling, site_rounds};
use crate::{Options, gateways};

/// A cluster, and the components that act on it.
pub(crate) struct World {
    pub cluster: Cluster,
    pub faults: Faults,
    host: Host,
    workloads: Workloads,
}

impl World {
    /// Creates a world in which no process has started yet.
    pub fn new(seed: u64, profile: Profile, options: Options) -> World {
        World {
            cluster: Cluster::new(seed, profile, options),
            faults: Faults::default(),
            host: Host::default(),
            workloads: Workloads::default(),
        }
    }

    /// Starts a client's next operation, if it has one.
    pub fn begin(&mut self, c: usize) {
        self.workloads.begin(&mut self.cluster, &mut self.faults, c);
    }

    /// Runs jobs for `us` microseconds, or until an invariant is violated.
    pub fn run_for(&mut self, us: u64) {
        self.run_until(self.cluster.now() + us);
    }

    /// Runs jobs until a given time, or until an invariant is violated.
    pub fn run_until(&mut self, until: u64) {
        while self.cluster.recorder.violation().is_none() {
            let Some(job) = self.cluster.next_job(until) else { return };
            self.run_job(job);
        }
    }

    /// Advances time until a condition holds. Fails after `within` microseconds, or on a violation.
    pub fn wait_for(&mut self, within: u64, predicate: impl Fn(&Cluster) -> bool) -> Result<(), String> {
        let end = self.cluster.now() + within;
        while !predicate(&self.cluster) {
            if self.cluster.now() >= end || self.cluster.recorder.violation().is_some() {
                return Err(format!("not within {} s", within / SECOND));
            }
            self.run_until((self.cluster.now() + 100 * MS).min(end));
        }
        Ok(())
    }

    /// Advances time until a condition holds. It violates an invariant if that takes longer than `within`.
    pub fn require(&mut self, invariant: Invariant, within: u64, predicate: impl Fn(&Cluster) -> bool) {
        let result = self.wait_for(within, predicate);
        self.cluster.recorder.verify(invariant, result);
    }

    /// Like [`World::require`], for a check that describes its failure.
    pub fn require_ok(
        &mut self,
        invariant: Invariant,
        within: u64,
        check: impl Fn(&Cluster) -> Result<(), String>,
    ) {
        let result = self.wait_for(within, |cluster| check(cluster).is_ok());
        let result = result.or_else(|late| check(&self.cluster).map_err(|why| format!("{late}: {why}")));
        self.cluster.recorder.verify(invariant, result);
    }

    /// Runs one job. Defers it if its process is paused, and drops it if that has exited.
    pub fn run_job(&mut self, job: Job) {
        let process = job.process();
        if let Some((node, _)) = process
            && self.cluster.nodes[node].paused
            && job.is_pausable()
        {
            return self.cluster.nodes[node].held.push(job);
        }
        let (kind, content) = job.summary();
        self.cluster.recorder.event_log.event(self.cluster.now(), kind, content);
        if process.is_none_or(|(node, boot)| self.cluster.nodes[node].boot == boot) {
            self.dispatch(job);
        } else if let Job::Frame { .. } = job {
            self.cluster.recorder.sometimes(Situation::FormerBoot);
        }
    }

    fn dispatch(&mut self, job: Job) {
        let World { cluster, faults, host, workloads } = self;
        match job {
            Job::Frame { from, to, bytes, .. } => transport::arrive(cluster, faults, from, to, &bytes),
            Job::BatchDeparts { from, to } => batches::depart_if_due(cluster, from, to),
            Job::Link(id) => wan::wake_link(cluster, faults, id),
            Job::BacklogEnds { node, .. } => backlog::end_backlog_if_quiet(cluster, node),
            Job::Mail { node, actor, mail, .. } => host.deliver_mail(cluster, faults, node, actor, mail),
            Job::Wake { node, actor, at, .. } => host.wake(cluster, faults, node, actor, at),
            Job::RestartActor { node, actor, .. } => host.build(cluster, faults, node, actor),
            Job::Disk { node, task, .. } => {
                let outcome = cluster.nodes[node].disk.finish(task);
                host.follow_disk(cluster, faults, node, outcome);
            }
            Job::Start { node, .. } => host.start(cluster, faults, node),
            Job::Seeds { node, .. } => startup::dial_seeds(cluster, node),
            Job::Quarantine { node, .. } => startup::quarantine(cluster, node),
            Job::Reply { client, from, bytes } => {
                workloads.client_receives(cluster, faults, client, from, &bytes)
            }
            Job::Client { client, generation } => workloads.client_wakes(cluster, faults, client, generation),
            Job::ClientNotSent { client, generation } => {
                workloads.client_not_sent(cluster, faults, client, generation)
            }
            Job::ClockSample { client, rounds } => sampling::wake(cluster, faults, client, rounds),
            Job::SiteRound(dc) => site_rounds::run(cluster, faults, dc),
            Job::Gateway(node) => gateways::take_turn(cluster, node),
            Job::Collected { node, reply, .. } => gateways::on_collected(cluster, node, *reply),
            Job::Calls(node) => calls::take_turn(cluster, node),
            Job::CallsResume { node, reply, .. } => calls::resume(cluster, node, reply),
            Job::RemovalExpires(id) => cluster.oracle.rings.expire_removal(id),
            Job::Hook { node, stage } => hooks::resume(cluster, node, stage),
            Job::Fault(_) | Job::Strike { .. } | Job::Stop { .. } | Job::LongCrash { .. }
                if cluster.is_healed => {}
            Job::Fault(which) => faults.next_fault(cluster, which),
            Job::Strike { kind, node, seed } => {
                faults.inject(cluster, kind, node, &mut SimRng::new(seed, "strike"))
            }
            Job::Stop { node, us } if cluster.nodes[node].up => cluster.restart(node, us),
            Job::Stop { .. } => {}
            Job::LongCrash { node, us, lost } => faults.stop_for_long(cluster, node, us, lost),
            Job::Restore { node, backup, tries } => faults.restore(cluster, node, backup, tries),
            Job::Undo(number) => {
                if let Some(undo) = cluster.impairments.remove(&number) {
                    faults.undo(cluster, undo);
                }
            }
        }
    }
}
