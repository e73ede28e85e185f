//! Builds a node's production machines, with injected panics.

use crate::runtime::now_at;
use anser_compactor::Compactor;
use anser_coordinator::Coordinator;
use anser_host::{Factory, HostConfig};
use anser_machine::{Event, Machine, Now, Outbox};
use anser_membership::{Membership, Probing};
use anser_model::InstanceId;
use anser_model::ring::RosterEntry;
use anser_proto::{Role, Tick, Version};
use anser_replica::{EngineLimits, Replica, ReplicaConfig, ShardLimits};
use anser_sim::{FIRST_SHARD, SimRng};
use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::sync::Arc;

/// Shards per node.
pub const SHARDS: u32 = 2;
/// Actor indices within a node. The shards lie between the coordinator and the compactor.
pub const MEMBERSHIP: usize = 0;
pub const COORDINATOR: usize = 1;
const COMPACTOR: usize = FIRST_SHARD + SHARDS as usize;
/// Actors per node.
pub const ACTORS: usize = COMPACTOR + 1;
/// The maximum number of steps before an injected panic.
const STEPS_MAX: u64 = 150;
/// A small memtable, so that SSTables are written and read.
const MEMTABLE_BYTES: usize = 4000;

/// Settings for panic injection.
#[derive(Clone, Copy, Debug)]
pub struct PanicInjection {
    /// The probability that a generation panics in a step, in parts per million.
    pub panic_ppm: u64,
    /// The probability that the factory panics when it builds the second generation, in parts per million.
    pub factory_panic_ppm: u64,
    /// No step panics after this time.
    pub until_ms: u64,
}

/// The configuration of a node for one run of its process.
#[derive(Clone)]
pub struct Boot {
    pub seed: u64,
    pub node: usize,
    pub boot: u32,
    pub entry: RosterEntry,
    pub address: SocketAddr,
    pub yield_every: u32,
    pub faults: PanicInjection,
}

/// Wraps a machine and panics at a chosen step, either before it or after it has emitted its effects.
struct PanickingMachine {
    machine: Box<dyn Machine>,
    steps_left: u64,
    before: bool,
    until: Tick,
}

impl PanickingMachine {
    fn step(&mut self, now: Now, step: impl FnOnce(&mut dyn Machine)) {
        self.steps_left = self.steps_left.saturating_sub(1);
        let doom = self.steps_left == 0 && now.tick < self.until;
        if doom && self.before {
            resume_unwind(Box::new("injected panic in a step"));
        }
        step(self.machine.as_mut());
        if doom {
            resume_unwind(Box::new("injected panic in a step"));
        }
    }
}

impl Machine for PanickingMachine {
    fn handle(&mut self, now: Now, event: Event, out: &mut Outbox) {
        self.step(now, |machine| machine.handle(now, event, out));
    }

    fn next_timeout(&self) -> Option<(Tick, &'static str)> {
        self.machine.next_timeout()
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        self.step(now, |machine| machine.handle_timeout(now, out));
    }
}

impl Boot {
    fn rng(&self, part: &str) -> SimRng {
        SimRng::new(self.seed, &format!("node {} boot {} {part}", self.node, self.boot))
    }

    /// The host configuration of an actor.
    pub fn config(&self, actor: usize) -> HostConfig {
        let (role, slot) = match actor {
            MEMBERSHIP => (Role::Membership, 0),
            COORDINATOR => (Role::Coordinator, 0),
            COMPACTOR => (Role::Compactor, 0),
            shard => (Role::Replica, shard as u32 - FIRST_SHARD as u32),
        };
        let first_generation = self.rng(&format!("actor {actor}")).u64() as u32;
        HostConfig { first_generation, yield_every: self.yield_every, ..HostConfig::new(role, slot) }
    }

    /// The factory for an actor's machines.
    pub fn factory(&self, actor: usize) -> Factory {
        let boot = self.clone();
        let first = self.config(actor).first_generation;
        Arc::new(move |generation| {
            let mut rng = boot.rng(&format!("actor {actor} life {generation}"));
            let PanicInjection { panic_ppm, factory_panic_ppm, until_ms } = boot.faults;
            if generation == first.wrapping_add(1) && rng.chance(factory_panic_ppm) {
                resume_unwind(Box::new("injected panic in the factory"));
            }
            let steps_left = if rng.chance(panic_ppm) { rng.between(1, STEPS_MAX) } else { u64::MAX };
            let before = rng.chance(500_000);
            let until = now_at(until_ms).tick;
            Box::new(PanickingMachine {
                machine: boot.machine(actor, generation, &mut rng),
                steps_left,
                before,
                until,
            })
        })
    }

    fn machine(&self, actor: usize, generation: u32, rng: &mut SimRng) -> Box<dyn Machine> {
        let member = self.entry.member;
        match actor {
            MEMBERSHIP => Box::new(Membership::new(anser_membership::MemberConfig {
                member,
                shards: SHARDS,
                name: self.entry.name.clone(),
                dc: self.entry.dc.clone(),
                zone: self.entry.zone.clone(),
                weight: self.entry.weight,
                address: self.address,
                cluster_name: "sim".to_owned(),
                probing: Probing::default(),
                generation,
                random_seed: rng.u64(),
                replace_after_ms: None,
                remove_after: anser_membership::RemoveAfter::Off,
                protocol: Version::NEWEST,
                cluster_version: Version::NEWEST,
                quarantined: Vec::new(),
            })),
            COORDINATOR => {
                let dc = self.entry.dc.clone();
                Box::new(Coordinator::new(anser_coordinator::Config::new(
                    member.node,
                    dc,
                    generation,
                    rng.u64(),
                )))
            }
            COMPACTOR => Box::new(Compactor::new(None)),
            shard => {
                let engine = EngineLimits {
                    memtable_bytes: MEMTABLE_BYTES,
                    cache_bytes: MEMTABLE_BYTES,
                    ..EngineLimits::default()
                };
                Box::new(Replica::new(ReplicaConfig {
                    member,
                    shard: shard as u32 - FIRST_SHARD as u32,
                    shards: SHARDS,
                    generation,
                    instance_id: InstanceId(rng.u64()),
                    token_key: [0; 32],
                    limits: ShardLimits { engine, ..ShardLimits::default() },
                }))
            }
        }
    }
}
