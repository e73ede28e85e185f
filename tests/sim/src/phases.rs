//! The phases of a run: initialize the cluster, inject faults, heal, require convergence and availability
//! within bounded virtual time, and check the final state. Safety invariants are checked throughout.

pub(crate) mod availability;
mod channels;
mod collections;
mod conditions;
mod expiry;
mod feeds;
pub(crate) mod init;
mod job_queues;
mod ledgers;
mod races;
mod recovery;
mod site_failover;
mod site_outages;
mod snapshots;
mod streams;
#[cfg(test)]
mod tests;
mod unattended;
mod watches;

use crate::job::Job;
use crate::kernel::{MS, SECOND};
use crate::observers::merkle;
use crate::profile::Profile;
use crate::recorder::{Invariant, Situation};
use crate::workloads::{sampling, site_rounds};
use crate::world::World;
use crate::{Options, Report, faults};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Timeout of an operation on a healed cluster.
const HEALED_TIMEOUT_US: u64 = 4 * SECOND;

/// Runs one seed to its end, or to the first violation.
pub fn run(seed: u64, profile: &Profile, options: &Options) -> Report {
    let mut world = World::new(seed, profile.with(options), options.clone());
    let ran = catch_unwind(AssertUnwindSafe(|| run_phases(&mut world)));
    if let Err(panic) = ran {
        let message = panic.downcast_ref::<String>().cloned();
        let message = message.or_else(|| panic.downcast_ref::<&str>().map(|message| (*message).to_owned()));
        world.cluster.recorder.verify(Invariant::MachinesDontPanic, Err(message.unwrap_or_default()));
    } else {
        world.cluster.recorder.verify(Invariant::MachinesDontPanic, Ok(()));
    }
    report(world)
}

fn report(World { cluster, faults, .. }: World) -> Report {
    let recorder = cluster.recorder;
    Report {
        seed: cluster.seed,
        profile: cluster.profile.name,
        hash: recorder.event_log.hash(),
        events: recorder.event_log.events(),
        virtual_us: recorder.now(),
        faults: recorder.faults(),
        checks: recorder.checks(),
        situations: recorder.situations(),
        wan_bytes: cluster.wan.bytes.into_iter().collect(),
        occurred: faults.occurred,
        violation: recorder.violation().cloned(),
        lines: recorder.event_log.into_lines(),
    }
}

/// The names of all coverage situations.
pub fn situations() -> impl Iterator<Item = &'static str> {
    Situation::names()
}

fn run_phases(world: &mut World) {
    run_each(world, &[init::init_cluster, run_faults, site_failover::check_return]);
    if world.cluster.profile.is_unattended {
        run_each(world, &[unattended::heal, site_outages::check_votes]);
        if unattended::is_stuck(&world.cluster) {
            return run_each(world, &[unattended::check_stuck]);
        }
        run_each(world, &[unattended::converge]);
    } else if world.cluster.profile.has_log_damage() {
        run_each(world, &[unattended::heal, recovery::converge]);
    } else {
        run_each(world, &[recovery::recover]);
    }
    let final_checks: [fn(&mut World); 10] = [
        channels::check_channels,
        watches::check_watches,
        feeds::check_mirrors,
        ledgers::check_ledgers,
        snapshots::check_snapshots,
        streams::check_streams,
        collections::check_collections,
        job_queues::check_queues,
        availability::check_availability,
        availability::check_final_state,
    ];
    run_each(world, &final_checks);
}

/// Runs phases until an invariant is violated.
fn run_each(world: &mut World, phases: &[fn(&mut World)]) {
    for phase in phases {
        if world.cluster.recorder.violation().is_none() {
            phase(world);
        }
    }
}

fn run_faults(world: &mut World) {
    faults::plan(&mut world.cluster);
    if world.cluster.profile.has_site_choice {
        site_rounds::start(&mut world.cluster);
    }
    if world.cluster.profile.has_channels {
        for n in 0..world.cluster.nodes.len() {
            world.cluster.schedule.after(0, Job::Gateway(n));
        }
    }
    if world.cluster.profile.has_calls() {
        for n in 0..world.cluster.nodes.len() {
            world.cluster.schedule.after(0, Job::Calls(n));
        }
    }
    for reader in 0..world.cluster.readers.len() {
        let client = &world.cluster.readers[reader];
        if let Some(consumer) = &client.consumer {
            // A start from the present skips nothing unless writes precede it.
            let delay_us = if consumer.starts_now { world.cluster.profile.faults_ms * MS / 4 } else { 0 };
            world.cluster.wake_client_after(world.cluster.clients.len() + reader, delay_us);
        } else if world.cluster.profile.has_scanner || client.snapshots.is_some() {
            world.cluster.wake_client_after(world.cluster.clients.len() + reader, 0);
        }
    }
    for c in 0..world.cluster.clients.len() {
        if world.cluster.profile.samples_clocks() {
            sampling::start(&mut world.cluster, c);
        }
        world.begin(c);
    }
    merkle::check_trees(&mut world.cluster.view());
    world.faults.until = world.cluster.now() + world.cluster.profile.faults_ms * MS;
    while world.cluster.now() < world.faults.until && world.cluster.recorder.violation().is_none() {
        world.run_until(world.faults.until);
    }
}
