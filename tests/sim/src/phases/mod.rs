//! The phases of a run: initialize the cluster, inject faults, heal, require convergence and availability
//! within bounded virtual time, and check the final state. Safety invariants are checked throughout.

use crate::actor::{Actor, ActorHost};
use crate::clients::{ContextKind, Intent, OpKind};
use crate::invariants::{
    acked_write_survives, hints_are_delivered, no_leaked_requests, removed_nodes_stay_out, replicas_agree,
    stale_directories_are_detected, tombstones_are_collected, updates_survive, views_agree,
};
use crate::kernel::{MS, SECOND};
use crate::node::true_wall_ms;
use crate::oracle::DirectoryState;
use crate::profile::Profile;
use crate::recorder::checks::{Invariant, Violation};
use crate::recorder::coverage::Situation;
use crate::rng::SimRng;
use crate::world::World;
use crate::world::registers::KEYSPACES;
use crate::{Options, Report};
use anser_model::ring::MemberState;
use anser_model::{Hlc, Level, RingVersion};
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Time limit for initializing the cluster.
const INIT_US: u64 = 10 * SECOND;
/// Time limit for membership views to agree after the faults end.
const AGREEMENT_US: u64 = 40 * SECOND;
/// Time limit for all nodes to adopt the newest protocol version. A save to a full disk is retried after a
/// minute.
const UPGRADE_US: u64 = 70 * SECOND;
/// Time limit for rebuilds. Two lost replicas of one partition stop waiting for each other only after 90 s.
const REBUILD_US: u64 = 130 * SECOND;
/// Time limit for rebalancing. It allows for a transfer that gives up on a silent source and uses other
/// replicas.
const MOVES_US: u64 = 130 * SECOND;
/// Interval at which the operator checks for unrecoverable losses.
const ACCEPTANCE_US: u64 = 2 * SECOND;
/// Time limit for correcting a skewed clock, and the number of members that this requires.
const CLOCKS_US: u64 = 15 * SECOND;
const CLOCKS_MIN: usize = 3;
const HOUR_MS: i64 = 3_600_000;
/// Time limit for hinted handoff after the last write.
const HANDOFF_US: u64 = 30 * SECOND;
/// Time limit for replicas to converge after the last write: two anti-entropy rounds.
const CONVERGENCE_US: u64 = 60 * SECOND;
/// The same limit over a slow link.
const SLOW_CONVERGENCE_US: u64 = 180 * SECOND;
/// Time limit for tombstone GC after convergence.
const GC_US: u64 = 60 * SECOND;
/// Time limit for a request between nodes to be answered or to expire.
const IDLE_US: u64 = 12 * SECOND;
/// Timeout of an operation on a healed cluster.
const HEALED_TIMEOUT_US: u64 = 4 * SECOND;

/// Runs one seed to its end, or to the first violation.
pub fn run(seed: u64, profile: &Profile, options: &Options) -> Report {
    let mut world = World::new(seed, profile.with(options), options.clone());
    let ran = catch_unwind(AssertUnwindSafe(|| world.run()));
    if let Err(panic) = ran {
        let message = panic.downcast_ref::<String>().cloned();
        let message = message.or_else(|| panic.downcast_ref::<&str>().map(|message| (*message).to_owned()));
        world.verify(Invariant::MachinesDontPanic, Err(message.unwrap_or_default()));
    } else {
        world.verify(Invariant::MachinesDontPanic, Ok(()));
    }
    world.report()
}

impl World {
    fn run(&mut self) {
        let phases: [fn(&mut World); 5] = [
            World::init_cluster,
            World::run_faults,
            World::recover,
            World::check_availability,
            World::check_final_state,
        ];
        for phase in phases {
            phase(self);
            if self.checks.violation().is_some() {
                return;
            }
        }
    }

    /// Starts all processes, and initializes the cluster on each.
    pub(crate) fn init_cluster(&mut self) {
        for n in 0..self.nodes.len() {
            self.start_after(n, 1 + n as u64 * MS);
        }
        let loss = self.network.loss;
        let late = self.network.late;
        self.network.loss = 0;
        self.network.late = 0;
        let initialized = self.wait_for(INIT_US, |world| {
            world.initialized.iter().all(|initialized| *initialized) && world.views().is_ok()
        });
        self.verify(Invariant::ViewsAgree, initialized);
        if self.profile.has_registers {
            self.create_linearizable(&KEYSPACES);
        }
        if self.profile.has_types {
            self.create_typed_keyspaces();
            self.race_commands();
        }
        self.network.loss = loss;
        self.network.late = late;
    }

    fn run_faults(&mut self) {
        self.plan_faults();
        self.scan_after(0);
        for c in 0..self.clients.len() {
            self.begin(c);
        }
        self.check_merkle_trees();
        self.faults_until = self.now() + self.profile.faults_ms * MS;
        while self.now() < self.faults_until && self.checks.violation().is_none() {
            self.run_until(self.faults_until);
        }
    }

    fn recover(&mut self) {
        self.log(|| "the faults are over".to_owned());
        self.heal();
        // As an operator would, restart stopped nodes, and replace the disks of those that stop again.
        self.run_until(self.now() + 3 * SECOND);
        for n in 0..self.nodes.len() {
            self.restart_if_stopped(n);
        }
        self.run_until(self.now() + SECOND);
        self.replace_stopped();
        self.introduce_all();
        let agreed = self.wait_for(AGREEMENT_US, |world| {
            world.views().is_ok() && world.all_serve() && world.surviving_ring_has_spread()
        });
        let agreed = agreed.map_err(|late| format!("{late}: {}", self.not_agreed()));
        let agreed = agreed.and_then(|()| self.views());
        self.verify(Invariant::ViewsAgree, agreed);
        self.await_stale_detection();
        self.await_rebuilt();
        self.replace_corrupt();
        self.await_moved();
        let left = self.wait_for(AGREEMENT_US, |world| world.removed_that_serve().is_empty());
        let left = left.and_then(|()| removed_nodes_stay_out::check_end(&self.removed_that_serve()));
        self.verify(Invariant::RemovedNodesStayOut, left);
        let upgraded = self.wait_for(UPGRADE_US, World::all_are_upgraded);
        self.verify(Invariant::UpgradesComplete, upgraded);
        self.skew_clock();
        for client in &mut self.clients {
            client.stopping = true;
        }
        let idle = self.wait_for(10 * SECOND, |world| world.clients.iter().all(|client| client.is_idle()));
        self.verify(Invariant::HealedClusterIsAvailable, idle);
        self.check_merkle_trees();
        self.converge_over_slow_link();
        let delivered = self.wait_for(HANDOFF_US, |world| world.hints_are_delivered().is_ok());
        let delivered = delivered.map_err(|late| format!("{late}: {:?}", self.hints_are_delivered()));
        self.verify(Invariant::HintsAreDelivered, delivered);
        let equal = self.wait_for(CONVERGENCE_US, |world| world.replicas_agree().is_ok());
        let equal =
            equal.map_err(|late| format!("{late}: {}", self.replicas_agree().err().unwrap_or_default()));
        self.verify(Invariant::ReplicasConverge, equal);
        if self.profile.has_gc {
            let collected = self.wait_for(GC_US, |world| world.tombstones_are_collected().is_ok());
            let collected =
                collected.map_err(|late| format!("{late}: {:?}", self.tombstones_are_collected()));
            self.verify(Invariant::TombstonesAreCollected, collected);
            self.await_registers_collected();
            self.await_typed_keys_collected();
        }
    }

    /// Replicas must converge while the link is still slow. The final requests need it at full speed.
    fn converge_over_slow_link(&mut self) {
        if self.wan.is_slow {
            let equal = self.wait_for(SLOW_CONVERGENCE_US, |world| world.replicas_agree().is_ok());
            let equal = equal.map_err(|late| format!("{late}: {:?}", self.replicas_agree()));
            self.verify(Invariant::ReplicasConverge, equal);
            self.wan.is_slow = false;
        }
    }

    fn hints_are_delivered(&self) -> Result<(), String> {
        let held = |host: &ActorHost| match &host.actor {
            Some(Actor::Replica(machine)) => machine.hinted_trees(),
            _ => 0,
        };
        let members = self.members().into_iter().map(|n| &self.nodes[n]);
        let held = members.map(|node| node.hosts.iter().map(held).sum()).collect::<Vec<usize>>();
        hints_are_delivered::check_end(&held)
    }

    fn tombstones_are_collected(&self) -> Result<(), String> {
        let now = Hlc::from_ms(true_wall_ms(self.now()));
        (0..self.oracle.slots.len())
            .try_for_each(|slot| tombstones_are_collected::check(&self.oracle, slot, now))
    }

    fn replicas_agree(&self) -> Result<(), String> {
        (0..self.oracle.slots.len()).try_for_each(|slot| replicas_agree::check(&self.oracle, slot))
    }

    /// Makes one node's system clock jump by an hour, and checks that the node's time stays right.
    fn skew_clock(&mut self) {
        let corrected = self.wait_for(CLOCKS_US, |world| world.clocks_are_right().is_ok());
        let corrected = corrected.and_then(|()| self.clocks_are_right());
        self.verify(Invariant::ClocksAreCorrected, corrected);
        let members = self.members();
        let n = members[SimRng::new(self.seed, "clock").index(members.len())];
        self.nodes[n].wall_offset_ms = if self.seed.is_multiple_of(2) { HOUR_MS } else { -HOUR_MS };
        // A timeout is the expected result.
        let _ = self.wait_for(SECOND, |world| world.clocks_are_right().is_err());
        self.verify(Invariant::ClocksAreCorrected, self.clocks_are_right());
        // Two members have no majority that could correct a lasting error.
        let leaving = self.oracle.newest.roster.iter().filter(|entry| entry.state == MemberState::Leaving);
        if members.len() < CLOCKS_MIN + leaving.count() {
            return self.nodes[n].repair_clock();
        }
        let refuted = self.wait_for(CLOCKS_US, |world| world.nodes[n].clocks.jumped_at.is_none());
        let refuted = refuted.and_then(|()| self.clocks_are_right());
        self.verify(Invariant::ClocksAreCorrected, refuted);
    }

    fn await_stale_detection(&mut self) {
        let restore = |world: &World| -> Vec<usize> {
            world.members().into_iter().filter(|n| world.nodes[*n].is_stale).collect()
        };
        // A timeout needs no handling: the check below names the remaining nodes.
        let _late = self.wait_for(AGREEMENT_US, |world| restore(world).is_empty());
        let result = stale_directories_are_detected::check_end(&restore(self));
        self.verify(Invariant::StaleDirectoriesAreDetected, result);
    }

    fn await_rebuilt(&mut self) {
        let end = self.now() + REBUILD_US;
        let mut rebuilt = self.wait_for(ACCEPTANCE_US, World::all_are_rebuilt);
        while rebuilt.is_err() && self.now() < end && self.checks.violation().is_none() {
            self.accept_losses();
            self.restore_votes();
            rebuilt = self.wait_for(ACCEPTANCE_US, World::all_are_rebuilt);
        }
        let rebuilt =
            rebuilt.map_err(|_| format!("not within {} s: {}", REBUILD_US / SECOND, self.not_rebuilt()));
        self.verify(Invariant::LostReplicasAreRebuilt, rebuilt);
    }

    fn await_moved(&mut self) {
        let have_moved = |world: &World| world.oracle.newest.target.is_none() && world.ring_versions_agree();
        let end = self.now() + MOVES_US;
        let mut moved = self.wait_for(ACCEPTANCE_US, have_moved);
        while moved.is_err() && self.now() < end && self.checks.violation().is_none() {
            self.restore_votes();
            moved = self.wait_for(ACCEPTANCE_US, have_moved);
        }
        let moved = moved.map_err(|_| format!("not within {} s: {}", MOVES_US / SECOND, self.not_moved()));
        self.verify(Invariant::MovesComplete, moved);
    }

    /// Replaces the disk of each node on which corruption of a sole replica keeps a shard from starting.
    fn replace_stopped(&mut self) {
        self.refresh_directories();
        for n in self.members() {
            let has_stopped = self.nodes[n].serving.values().any(|serving| !serving);
            if has_stopped && self.oracle.directories[n] == DirectoryState::Corrupt {
                self.replace_disk(n);
            }
        }
    }

    /// Replaces each disk with undetected corruption, and waits for the rebuild.
    fn replace_corrupt(&mut self) {
        self.refresh_directories();
        for n in 0..self.nodes.len() {
            if self.oracle.directories[n] == DirectoryState::Corrupt && self.checks.violation().is_none() {
                self.replace_disk(n);
                self.await_rebuilt();
            }
        }
    }

    fn replace_disk(&mut self, n: usize) {
        self.kill(n, false);
        self.lose_directory(n);
        self.start_after(n, MS);
        self.run_until(self.now() + SECOND);
    }

    /// Reads every key at level all, which repairs its replicas, and checks that they agree. Then writes
    /// every key, retrying as if the first reply were lost, and reads it again.
    fn check_availability(&mut self) {
        let slots = self.oracle.plain_slots();
        let gets: Vec<Intent> = slots.map(|slot| self.get_of_all(slot)).collect();
        let put = |get: Intent| Intent {
            kind: OpKind::Put(ContextKind::Token),
            level: None,
            drop_first_ack: true,
            ..get
        };
        self.do_all(gets.clone());
        self.check_replicas();
        self.do_all(gets.into_iter().flat_map(|get| [put(get), get]).collect());
        self.check_registers_available();
        self.check_types_available();
    }

    pub(crate) fn get_of_all(&self, slot: usize) -> Intent {
        Intent {
            slot,
            kind: OpKind::Get,
            level: Some(Level::All),
            timeout_us: HEALED_TIMEOUT_US,
            must_succeed: true,
            single_attempt: false,
            drop_first_ack: false,
        }
    }

    /// Runs operations on client 0 within a time limit, then waits for the last read repairs.
    pub(crate) fn do_all(&mut self, intents: Vec<Intent>) {
        let bound = 2 * HEALED_TIMEOUT_US * (intents.len() as u64 + 1);
        self.clients[0].script.extend(intents);
        self.begin(0);
        let answered = self.wait_for(bound, |world| world.clients[0].is_idle());
        self.verify(Invariant::HealedClusterIsAvailable, answered);
        self.run_until(self.now() + SECOND);
    }

    fn check_replicas(&mut self) {
        if self.profile.has_gc {
            // Replicas collect a tombstone at different times.
            let _late = self.wait_for(CONVERGENCE_US, |world| world.replicas_agree().is_ok());
        }
        for slot in 0..self.oracle.slots.len() {
            self.verify(Invariant::ReplicasAgree, replicas_agree::check(&self.oracle, slot));
        }
        self.check_merkle_trees();
        self.check_roots();
    }

    fn check_final_state(&mut self) {
        self.check_history();
        for slot in 0..self.oracle.slots.len() {
            let oracle = &self.oracle;
            let merged = self.oracle.merged(slot);
            match oracle.slots[slot].is_typed {
                true => {
                    self.verify(Invariant::UpdatesSurvive, updates_survive::check_end(oracle, slot, &merged))
                }
                false => self.verify(
                    Invariant::AckedWriteSurvives,
                    acked_write_survives::check(oracle, slot, &merged),
                ),
            }
        }
        self.check_replicas();
        // Anti-entropy keeps sending requests. Only a leaked one outlasts this wait.
        let at_rest =
            |world: &World| world.nodes.iter().flat_map(|node| &node.hosts).all(|host| host.requests() == 0);
        let _late = self.wait_for(IDLE_US, at_rest);
        for n in 0..self.nodes.len() {
            let now = self.nodes[n].tick(self.now());
            for actor in 0..self.nodes[n].hosts.len() {
                let host = &mut self.nodes[n].hosts[actor];
                host.expire(now);
                let operations = match &host.actor {
                    Some(Actor::Coordinator(machine)) => machine.inflight(),
                    Some(
                        Actor::Membership(_)
                        | Actor::Replica(_)
                        | Actor::Compactor(_)
                        | Actor::Syncer(_)
                        | Actor::Hints(_),
                    )
                    | None => 0,
                };
                let result = no_leaked_requests::check(
                    &format!("actor {actor} of node {n}"),
                    operations,
                    host.requests(),
                );
                self.verify(Invariant::NoLeakedRequests, result);
            }
        }
    }

    /// The removed nodes that have a ring record and still serve.
    fn removed_that_serve(&self) -> Vec<usize> {
        let serves = |n: &usize| {
            self.nodes[*n].ring_version > RingVersion(0)
                && self.nodes[*n].serving.values().any(|serving| *serving)
        };
        let removed = |n: &usize| self.oracle.newest.removed.contains(&self.nodes[*n].id());
        (0..self.nodes.len()).filter(removed).filter(serves).collect()
    }

    pub(crate) fn ring_versions_agree(&self) -> bool {
        let newest = self.oracle.rings.newest().map(|record| record.ring_version);
        self.members().into_iter().all(|n| Some(self.nodes[n].ring_version) == newest)
    }

    /// The newest record may have been lost together with most votes. Members can then agree only on an
    /// earlier one, until the operator restores the votes in `await_moved`.
    fn surviving_ring_has_spread(&self) -> bool {
        let versions: BTreeSet<RingVersion> =
            self.members().into_iter().map(|n| self.nodes[n].ring_version).collect();
        self.ring_versions_agree() || (versions.len() == 1 && self.has_lost_most_votes())
    }

    fn views(&self) -> Result<(), String> {
        let members = self.members().into_iter().map(|n| &self.nodes[n]);
        let views: Vec<_> = members.map(|node| (node.id(), node.view.clone())).collect();
        views_agree::check(&views)
    }

    fn all_serve(&self) -> bool {
        self.members().into_iter().all(|n| self.serves(n))
    }

    fn serves(&self, n: usize) -> bool {
        self.nodes[n].up && self.nodes[n].serving.values().all(|serving| *serving)
    }

    /// Describes the nodes that have not recovered.
    fn not_agreed(&self) -> String {
        let steps: Vec<_> = self.members().into_iter().map(|n| (n, self.nodes[n].ring_version.0)).collect();
        let silent: Vec<usize> = self.members().into_iter().filter(|n| !self.serves(*n)).collect();
        let newest = self.oracle.newest.ring_version.0;
        let views = self.views().err();
        format!("nodes {silent:?} are not serving; ring versions {steps:?}, newest {newest}; {views:?}")
    }

    /// Advances time until a condition holds. Fails after `within` microseconds, or on a violation.
    pub(crate) fn wait_for(&mut self, within: u64, predicate: impl Fn(&World) -> bool) -> Result<(), String> {
        let end = self.now() + within;
        while !predicate(self) {
            if self.now() >= end || self.checks.violation().is_some() {
                return Err(format!("not within {} s", within / SECOND));
            }
            self.run_until((self.now() + 100 * MS).min(end));
        }
        Ok(())
    }

    fn report(self) -> Report {
        let violation: Option<Violation> = self.checks.violation().cloned();
        Report {
            seed: self.seed,
            profile: self.profile.name,
            hash: self.event_log.hash(),
            events: self.event_log.events(),
            virtual_us: self.schedule.now(),
            faults: self.coverage.injected().collect(),
            checks: self.checks.evaluated().collect(),
            situations: self.coverage.situations().collect(),
            wan_bytes: self.wan.bytes.into_iter().collect(),
            occurred: self.faults.occurred,
            violation,
            lines: self.event_log.into_lines(),
        }
    }
}

/// The names of all coverage situations.
pub fn situations() -> impl Iterator<Item = &'static str> {
    Situation::ALL.iter().map(|situation| situation.name())
}
