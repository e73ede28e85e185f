//! A simulated node: its identity, clocks, actors and disk.

use crate::actor::{
    Actor, COMPACTOR, COORDINATOR, HINTS, MEMBERSHIP, SECOND_COORDINATOR, SHARDS, SYNCER, SimActor,
    coordinator_actor,
};
use crate::disk::{Disk, FIRST_SHARD};
use crate::job::Job;
use crate::kernel::true_wall_ms;
use crate::rng::SimRng;
use anser_compactor::Compactor;
use anser_coordinator::{ChannelLimits, Coordinator, CoordinatorPool};
use anser_hints::HintStore;
use anser_machine::{ClockOffsets, Now, Peers, ReplicaSummary};
use anser_membership::{Membership, Probing, RemoveAfter};
use anser_model::ring::{Record, RosterEntry};
use anser_model::{Dot, DotAuthor, InstanceId, NodeId, RingVersion};
use anser_proto::{Envelope, Tick, Version};
use anser_replica::{Replica, ReplicaConfig, ShardLimits};
use anser_storage::LOG_PER_MEMTABLE;
use anser_syncer::{GcSchedule, Syncer, SyncerConfig};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// Bound on a mailbox: there are few clients and peers, and each waits for its replies.
pub(crate) const MAILBOX_MAX: usize = 1024;
/// Bound on a shard's disk requests for its rebuild state.
const REBUILD_REQUESTS: usize = 8;
/// Bound on the disk requests of two generations of the membership actor.
const SLOT_REQUESTS: usize = 12;

/// The limits of a node's actors.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ActorLimits {
    pub replica: ShardLimits,
    pub inflight: usize,
    /// The size of each node's cache of pages, and how long replaced pages remain.
    pub page_cache_bytes: usize,
    pub sweep_delay_ms: u64,
    /// Maximum number of unanswered requests per actor.
    pub requests: usize,
    /// The period within which a node scrubs all its tables.
    pub scrub_within_ms: u64,
    /// The tombstone GC settings, if it is enabled.
    pub gc_schedule: Option<GcSchedule>,
    /// How long a member is dead before it is replaced.
    pub replace_after_ms: Option<u64>,
    /// How long a member stays replaced and dead before it is removed.
    pub remove_after_ms: Option<u64>,
    pub probing: Probing,
}

impl ActorLimits {
    /// Bound on the bytes in a shard's memtables, if no state exceeds `largest` bytes. Recovery replays their
    /// entire log at once.
    pub fn memtables(&self, largest: usize) -> usize {
        let one = self.replica.engine.memtable_bytes + largest;
        one * LOG_PER_MEMTABLE * (self.replica.engine.frozen_max + 1)
    }

    /// Bound on the unflushed bytes that a shard has appended since recovery: per memtable, the log size that
    /// freezes it, plus one entry of at most `largest` bytes.
    pub fn unflushed(&self, largest: usize) -> usize {
        let of_memtable = LOG_PER_MEMTABLE * self.replica.engine.memtable_bytes + largest;
        of_memtable * (self.replica.engine.frozen_max + 1)
    }

    /// Bound on a disk's queue: the requests of each shard's current and previous generation.
    pub fn disk(&self) -> usize {
        let of_shard = self.replica.pending_max + self.replica.engine.frozen_max;
        SHARDS as usize * 2 * (of_shard + REBUILD_REQUESTS) + SLOT_REQUESTS
    }
}

/// Whether a machine exists. Only one in service can run a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// It may be started later, to replace another.
    Unused,
    InService,
    /// It is dead for good.
    Gone,
}

/// One simulated node, running or not.
pub(crate) struct Node {
    pub entry: RosterEntry,
    pub address: SocketAddr,
    pub bounds: ActorLimits,
    pub coordinators: CoordinatorPool,
    pub rng: SimRng,
    /// A fixed seed for the machines, instead of one drawn from `rng`.
    pub machine_seed: Option<u64>,
    /// Incremented by each start and crash, which invalidates the jobs of earlier boots.
    pub boot: u32,
    pub presence: Presence,
    pub up: bool,
    pub paused: bool,
    /// The ring record by which this process authorizes messages.
    pub enforced: Option<Arc<Record>>,
    /// The process does not start before this time.
    pub down_until: u64,
    /// Jobs deferred while the process is paused.
    pub held: Vec<Job>,
    pub hosts: Vec<SimActor>,
    pub instances: Vec<InstanceId>,
    pub disk: Disk,
    /// Extra latency of every event, during a grey failure.
    pub grey_us: u64,
    /// The delivery time of the last local event, which keeps mailboxes in order.
    pub last_local: u64,
    /// The error of the system clock.
    pub wall_offset_ms: i64,
    /// An error of the wall clock that membership cannot see. It stands for any time that is not corrected
    /// yet, such as that of a node which has just started.
    pub undetected_offset_ms: i64,
    /// The last comparison of clocks, whose correction applies to the wall clock.
    pub clocks: ClockOffsets,
    /// The node's view of its peers.
    pub view: Option<Arc<Peers>>,
    /// Whether each shard reports that it is serving.
    pub serving: BTreeMap<u32, bool>,
    /// Each shard's last summary of its lost and rebuilding partitions.
    pub summaries: BTreeMap<u32, Arc<ReplicaSummary>>,
    /// Until this time, a read fault that has ended may still cause data loss.
    pub unsound_until: u64,
    /// Whether its directory was restored from a stale snapshot.
    pub is_stale: bool,
    /// The ring version that it adopted last.
    pub ring_version: RingVersion,
    /// The newest protocol version that its build supports.
    pub protocol: Version,
    /// For each peer, the boot whose handshake this node has received.
    pub handshakes: BTreeMap<usize, u32>,
    born: u64,
    drift_ppm: i64,
}

impl Node {
    /// Creates a node that has never run.
    pub fn new(number: usize, entry: RosterEntry, bounds: ActorLimits, mut rng: SimRng, disk: Disk) -> Node {
        let port = 7400 + u16::try_from(number).expect("few nodes");
        let drift_ppm = i64::try_from(rng.below(401)).unwrap_or(0) - 200;
        Node {
            entry,
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
            bounds,
            coordinators: CoordinatorPool::ONE,
            machine_seed: None,
            boot: 0,
            presence: Presence::InService,
            up: false,
            paused: false,
            enforced: None,
            down_until: 0,
            held: Vec::new(),
            hosts: Vec::new(),
            instances: Vec::new(),
            disk,
            grey_us: 0,
            last_local: 0,
            wall_offset_ms: i64::try_from(rng.below(201)).unwrap_or(0) - 100,
            undetected_offset_ms: 0,
            clocks: ClockOffsets::default(),
            view: None,
            serving: BTreeMap::new(),
            summaries: BTreeMap::new(),
            unsound_until: 0,
            is_stale: false,
            ring_version: RingVersion(0),
            protocol: Version::NEWEST,
            handshakes: BTreeMap::new(),
            born: 0,
            drift_ppm,
            rng,
        }
    }

    pub fn id(&self) -> NodeId {
        self.entry.member.node
    }

    /// Whether it runs an older protocol version.
    pub fn is_old(&self) -> bool {
        self.protocol < Version::NEWEST
    }

    /// Starts a process at virtual time `at`, which resets its monotonic clock.
    pub fn begin(&mut self, at: u64) {
        self.boot += 1;
        self.up = true;
        self.born = at;
        self.view = None;
        self.enforced = None;
        self.serving.clear();
        self.summaries.clear();
        self.handshakes.clear();
        self.clocks = ClockOffsets::default();
        self.last_local = at;
        self.instances = vec![InstanceId(0); SHARDS as usize];
        let actors = SECOND_COORDINATOR + self.coordinators.size() as usize - 1;
        self.hosts = (0..actors).map(|_| SimActor::default()).collect();
        for host in &mut self.hosts {
            host.generation = self.rng.u64() as u32;
        }
    }

    /// The node's monotonic clock at virtual time `at`, including drift.
    pub fn tick(&self, at: u64) -> Tick {
        let since = at.saturating_sub(self.born);
        let drift = scaled(since, self.drift_ppm.unsigned_abs(), 1_000_000);
        Tick(1 + if self.drift_ppm < 0 { since - drift } else { since + drift })
    }

    /// The virtual time at which the monotonic clock reaches `tick`, rounded up.
    pub fn when(&self, tick: Tick) -> u64 {
        let us =
            scaled(tick.0.saturating_sub(1), 1_000_000, 1_000_000_u64.saturating_add_signed(self.drift_ppm));
        self.born.saturating_add(us).saturating_add(1)
    }

    /// The monotonic and wall clocks at virtual time `at`.
    pub fn now(&self, at: u64) -> Now {
        let now = self.clocks.correction.apply(self.system_now(at));
        Now { wall_ms: now.wall_ms.saturating_add_signed(self.undetected_offset_ms), ..now }
    }

    /// The monotonic and system clocks at virtual time `at`.
    pub fn system_now(&self, at: u64) -> Now {
        Now { tick: self.tick(at), wall_ms: true_wall_ms(at).saturating_add_signed(self.wall_offset_ms) }
    }

    /// The machine of an actor, if that is a running replica.
    pub fn replica(&self, actor: usize) -> Option<&Replica> {
        match &self.hosts.get(actor)?.actor {
            Some(Actor::Replica(machine)) => Some(machine),
            _ => None,
        }
    }

    /// Limits of pub/sub that a short fault exceeds, by size at some nodes and by age at others.
    pub fn channel_limits(&self) -> ChannelLimits {
        let mut limits = ChannelLimits::default();
        limits.batch_bytes = 2 << 10;
        limits.queue_bytes = if self.address.port().is_multiple_of(2) { 12 << 10 } else { 64 << 10 };
        limits.backlog_ms = 3000;
        limits
    }

    /// The index of the coordinator that receives a message.
    pub fn coordinator_of(&self, envelope: &Envelope) -> usize {
        coordinator_actor(self.coordinators.receiver(envelope, self.enforced.as_deref()))
    }

    /// The index of the actor that runs pub/sub.
    pub fn channel_actor(&self) -> usize {
        coordinator_actor(self.coordinators.size() - 1)
    }

    /// The coordinator that runs pub/sub, unless it is down.
    pub fn channel_coordinator(&self) -> Option<&Coordinator> {
        match &self.hosts.get(self.channel_actor())?.actor {
            Some(Actor::Coordinator(machine)) => Some(machine),
            _ => None,
        }
    }

    /// Whether any shard reports that it is not serving.
    pub fn has_stopped_shard(&self) -> bool {
        self.serving.values().any(|serving| !serving)
    }

    /// Whether it runs, and none of its shards has stopped.
    pub fn serves(&self) -> bool {
        self.up && !self.has_stopped_shard()
    }

    /// Whether it handles events late. It might then lose data only after another replica has lost the same.
    pub fn is_delayed(&self) -> bool {
        self.paused || self.grey_us > 0
    }

    /// Ends all clock faults.
    pub fn repair_clock(&mut self) {
        self.wall_offset_ms = 0;
        self.undetected_offset_ms = 0;
    }

    fn draw_seed(&mut self) -> u64 {
        self.machine_seed.unwrap_or_else(|| self.rng.u64())
    }

    /// Builds the machine of an actor.
    pub fn build(&mut self, actor: usize) -> Actor {
        let member = self.entry.member;
        let generation = self.hosts[actor].generation;
        match actor {
            MEMBERSHIP => Actor::Membership(Box::new(Membership::new(anser_membership::MemberConfig {
                member,
                shards: SHARDS,
                name: self.entry.name.clone(),
                dc: self.entry.dc.clone(),
                zone: self.entry.zone.clone(),
                weight: self.entry.weight,
                address: self.address,
                cluster_name: "sim".to_owned(),
                probing: self.bounds.probing,
                replace_after_ms: self.bounds.replace_after_ms,
                remove_after: self.bounds.remove_after_ms.map_or(RemoveAfter::Off, RemoveAfter::Ms),
                generation,
                random_seed: self.draw_seed(),
                protocol: self.protocol,
                cluster_version: self.disk.min_version(),
                quarantined: Vec::new(),
            }))),
            COORDINATOR | SECOND_COORDINATOR.. => {
                let number = actor.checked_sub(HINTS).map_or(0, |number| number as u32);
                let usual = anser_coordinator::Config::new(
                    member.node,
                    self.entry.dc.clone(),
                    self.coordinators.generation(number, generation),
                    self.draw_seed(),
                );
                // The few simulated clients would never reach the default limit of load shedding.
                let config = anser_coordinator::Config {
                    inflight_max: self.bounds.inflight,
                    shedding_limit_min: 1,
                    page_cache_bytes: self.bounds.page_cache_bytes,
                    sweep_delay_ms: self.bounds.sweep_delay_ms,
                    channels: self.channel_limits(),
                    pool: self.coordinators,
                    ..usual
                };
                Actor::Coordinator(Box::new(Coordinator::new(config)))
            }
            COMPACTOR => {
                let compactor = Compactor::new(Some(self.bounds.scrub_within_ms));
                // Merges of more than one memtable proceed by partition, so that both kinds occur.
                let merge_bytes_max = self.bounds.replica.engine.memtable_bytes as u64;
                Actor::Compactor(Box::new(compactor.with_merge_bytes_max(merge_bytes_max)))
            }
            SYNCER => {
                let config =
                    SyncerConfig { me: member.node, shards: SHARDS, gc_schedule: self.bounds.gc_schedule };
                Actor::Syncer(Box::new(Syncer::new(config, generation)))
            }
            HINTS => Actor::Hints(Box::new(HintStore::new(member.node, SHARDS, generation))),
            shard => {
                let shard = shard - FIRST_SHARD;
                self.instances[shard] = InstanceId(self.rng.u64());
                Actor::Replica(Box::new(Replica::new(ReplicaConfig {
                    member,
                    shard: u32::try_from(shard).expect("few shards"),
                    shards: SHARDS,
                    generation,
                    instance_id: self.instances[shard],
                    token_key: [0; 32],
                    limits: ShardLimits { forgets_authors: !self.is_old(), ..self.bounds.replica },
                })))
            }
        }
    }

    /// Whether a shard's current replica instance minted a dot.
    pub fn minted(&self, shard: usize, dot: &Dot) -> bool {
        dot.actor == DotAuthor { node: self.id(), life: self.instances[shard] }
    }
}

/// Computes `value * by / of`, saturating on overflow.
fn scaled(value: u64, by: u64, of: u64) -> u64 {
    match value.checked_mul(by) {
        Some(product) => product / of,
        // A 128-bit division takes ten times as long.
        None => u64::try_from(u128::from(value) * u128::from(by) / u128::from(of)).unwrap_or(u64::MAX),
    }
}
