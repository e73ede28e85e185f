//! The simulated world: nodes, clients and the network, driven by one event queue.
//!
//! The seed determines everything. The world makes no decisions for the machines: it delivers their events
//! and executes their effects.

mod access;
mod acks;
mod clocks;
mod delivery;
mod losses;
mod merkle;
mod mints;
mod misrouting;
mod observe;
pub(crate) mod operators;
mod process;
mod reads;
pub(crate) mod registers;
mod requests;
pub(crate) mod route;
mod scanner;
pub(crate) mod stale_directories;
mod steps;
pub(crate) mod targeted_loss;
mod types;
pub(crate) mod unflushed;
mod upgrades;
pub(crate) mod wan;

use crate::actor::Mail;
use crate::clients::{Client, RegisterClient};
use crate::disk::{Disk, DiskTask, Health};
use crate::faults::{Faults, Kind, Undo};
use crate::invariants::Read;
use crate::kernel::Schedule;
use crate::network::Network;
use crate::node::Node;
use crate::oracle::Oracle;
use crate::profile::Profile;
use crate::recorder::checks::{Checks, Invariant};
use crate::recorder::coverage::{Coverage, Situation};
use crate::recorder::event_log::EventLog;
use crate::rng::SimRng;
use crate::scenario::TraceEvent;
use crate::{Options, setup};
use anser_machine::Outbox;
use anser_model::ring::ChangeId;
use anser_proto::Version;
use bytes::{Bytes, BytesMut};
use mints::Mints;
use registers::Consensus;
use scanner::Scanner;
use stale_directories::StaleDirectory;
use types::ReplicaRequests;
use wan::{LinkId, Wan};

/// Mean duration of a sync on a healthy disk.
pub(crate) const SYNC_US: u64 = 600;

/// A scheduled event. One with a `boot` is dropped if the node has restarted since.
#[derive(Debug)]
pub(crate) enum Job {
    /// A frame arrives at a node.
    Frame { from: usize, to: usize, boot: u32, bytes: Bytes },
    /// A link between data centres is free for its next packet.
    Link(LinkId),
    /// A replication backlog may have stopped arriving at a node.
    BacklogEnds { node: usize, boot: u32 },
    /// A frame arrives at a client.
    Reply { client: usize, from: usize, bytes: Bytes },
    /// An item leaves an actor's mailbox.
    Mail { node: usize, boot: u32, actor: usize, mail: Mail },
    /// An actor's timer fires.
    Wake { node: usize, boot: u32, actor: usize, at: u64 },
    /// A machine restarts after a panic.
    RestartActor { node: usize, boot: u32, actor: usize },
    /// A disk task completes.
    Disk { node: usize, boot: u32, task: DiskTask },
    /// A node's process starts.
    Start { node: usize, boot: u32 },
    /// A node without peers dials its seeds.
    Seeds { node: usize, boot: u32 },
    /// A node's process stops, and restarts `us` microseconds later.
    Stop { node: usize, us: u64 },
    /// Like `Stop`, but nothing restarts the node earlier. Node `lost`, if any, loses its directory.
    LongCrash { node: usize, us: u64, lost: Option<usize> },
    /// A node's disk is restored from a snapshot.
    Restore { node: usize, backup: Box<StaleDirectory>, tries: u32 },
    /// A node quarantines its stale directory.
    Quarantine { node: usize, boot: u32 },
    /// A client's think time, backoff or timeout ends.
    Client { client: usize, generation: u64 },
    /// A client learns that its request was not sent.
    ClientNotSent { client: usize, generation: u64 },
    /// An operator's request to remove a dead node times out.
    RemovalExpires(ChangeId),
    /// The next occurrence of the profile's fault with this index.
    Fault(usize),
    /// A stage of a targeted fault strikes a node, with a generator of this seed.
    Strike { kind: Kind, node: usize, seed: u64 },
    /// A fault ends.
    Undo(u64),
}

/// The entire state of one run.
pub(crate) struct World {
    pub seed: u64,
    pub profile: Profile,
    pub options: Options,
    pub schedule: Schedule<Job>,
    pub event_log: EventLog,
    pub checks: Checks,
    pub coverage: Coverage,
    pub oracle: Oracle,
    pub nodes: Vec<Node>,
    pub network: Network,
    pub wan: Wan,
    pub clients: Vec<Client>,
    scanner: Scanner,
    pub faults: Faults,
    /// Which nodes have completed cluster initialization. Spare nodes count as complete.
    pub initialized: Vec<bool>,
    /// Events for a scenario's trace; `None` outside scenarios.
    pub trace: Option<Vec<TraceEvent>>,
    mints: Mints,
    consensus: Consensus,
    replica_requests: ReplicaRequests,
    /// Whether the next `StoreState` message is a read repair.
    repairing: bool,
    /// The sizes of the largest appended state and log entry, in bytes.
    largest_state: usize,
    largest_entry: usize,
    /// The end of the fault phase.
    pub faults_until: u64,
    buffer: BytesMut,
    out: Outbox,
}

/// In profiles with spare nodes, a member is replaced after being dead this long.
const REPLACE_AFTER_MS: u64 = 3_000;
/// Probabilities, per million, that a run with upgrade faults starts mid-upgrade, and that a node then runs
/// the older version.
const UPGRADES: u64 = 600_000;
const OLD_NODES: u64 = 600_000;

/// Sometimes puts initial members on an older protocol version. Spare nodes always run the newest, since
/// older builds cannot be told to join.
fn begin_upgrade(nodes: &mut [Node], rng: &mut SimRng) {
    if rng.chance(UPGRADES) {
        for node in nodes.iter_mut().filter(|_| rng.chance(OLD_NODES)) {
            node.protocol = Version::OLDEST;
        }
    }
}

impl World {
    /// Creates a world in which no process has started yet.
    pub fn new(seed: u64, mut profile: Profile, options: Options) -> World {
        profile.dcs += SimRng::new(seed, "data centres").index(profile.extra_dcs + 1);
        let mut rng = SimRng::new(seed, "world");
        let dcs = profile.dcs;
        let per_dc =
            usize::try_from(rng.between(profile.nodes_per_dc.0, profile.nodes_per_dc.1)).unwrap_or(3);
        let mut roster = setup::roster(&mut rng, dcs, per_dc);
        let record = setup::genesis(&mut rng, &roster, profile.partitions);
        let founders = roster.len();
        let spares = SimRng::new(seed, "spares").below(profile.spares + 1);
        roster.extend(setup::spares(seed, founders, spares));
        let mut bounds = setup::bounds(&mut rng, &profile);
        bounds.replace_after_ms = (profile.spares > 0).then_some(REPLACE_AFTER_MS);
        let node = |(number, entry): (usize, &anser_model::ring::RosterEntry)| {
            let health = Health { sync_us: SYNC_US, bad_blocks: 0, fails: false };
            let disk = Disk::create(SimRng::new(seed, &format!("disk-{number}")), health);
            if options.lying_disks {
                disk.lie();
            }
            let mut node =
                Node::new(number, entry.clone(), bounds, SimRng::new(seed, &format!("node-{number}")), disk);
            node.coordinators = options.coordinators.unwrap_or(node.coordinators);
            node
        };
        let mut nodes: Vec<Node> = roster.iter().enumerate().map(node).collect();
        if profile.faults.iter().any(|(kind, _)| *kind == Kind::Upgrade) {
            begin_upgrade(&mut nodes[..founders], &mut SimRng::new(seed, "builds"));
        }
        let dc_of = |node: &Node| setup::dc_index(&node.entry.dc);
        // Half of all runs have a hot key, which gets enough writes to overflow its request ID history.
        let hot = rng.chance(500_000).then(|| rng.index(profile.keys * record.keyspaces.len()));
        let client = |number: usize| {
            Client::new(number % dcs, hot, &profile, SimRng::new(seed, &format!("client-{number}")))
        };
        let mut clients: Vec<Client> = (0..profile.clients).map(client).collect();
        for (number, client) in clients.iter_mut().enumerate().skip(1).filter(|_| profile.has_registers) {
            client.registers = Some(RegisterClient::new(number, nodes.len(), &profile));
        }
        // The last endpoint is the scanning client's.
        let ends = nodes.iter().map(dc_of).chain(clients.iter().map(|client| client.dc)).chain([0]).collect();
        World {
            network: Network::new(SimRng::new(seed, "network"), ends, profile.loss, profile.late),
            wan: if profile.has_links { Wan::limited(SimRng::new(seed, "wan"), dcs) } else { Wan::default() },
            initialized: nodes.iter().map(|node| record.entry(&node.id()).is_none()).collect(),
            oracle: Oracle::new(record, profile.keys, nodes.iter().map(Node::id).collect()),
            trace: None,
            scanner: Scanner::new(seed, &profile),
            mints: Mints::default(),
            consensus: Consensus::default(),
            replica_requests: ReplicaRequests::default(),
            repairing: false,
            largest_state: 0,
            largest_entry: 0,
            faults_until: 0,
            faults: Faults::default(),
            event_log: EventLog::new(options.log),
            schedule: Schedule::new(),
            checks: Checks::default(),
            coverage: Coverage::default(),
            buffer: BytesMut::new(),
            out: Outbox::new(),
            seed,
            profile,
            options,
            nodes,
            clients,
        }
    }

    /// The indices of the members in the newest ring record.
    pub fn members(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|n| self.oracle.is_member(*n)).collect()
    }

    /// The virtual time, in microseconds.
    pub fn now(&self) -> u64 {
        self.schedule.now()
    }

    /// Runs jobs until a given time, or until an invariant is violated.
    pub fn run_until(&mut self, until: u64) {
        while self.checks.violation().is_none() {
            let Some(job) = self.schedule.next(until) else { return };
            self.run_job(job);
        }
    }

    /// Appends a line to the event log, if its text is kept.
    pub fn log(&mut self, line: impl FnOnce() -> String) {
        self.event_log.line(self.schedule.now(), line);
    }

    /// Records the result of an invariant check.
    pub fn verify(&mut self, invariant: Invariant, result: Result<(), String>) {
        let at = self.now();
        if let Err(message) = &result {
            self.event_log.line(at, || format!("VIOLATION {}: {message}", invariant.name()));
        }
        self.checks.verify(invariant, at, result);
    }

    /// Runs one job, or defers it if its node is paused.
    pub fn run_job(&mut self, job: Job) {
        if let Job::Frame { to: node, .. }
        | Job::Mail { node, .. }
        | Job::Wake { node, .. }
        | Job::RestartActor { node, .. }
        | Job::Disk { node, .. } = &job
            && self.nodes[*node].paused
        {
            let node = *node;
            return self.nodes[node].held.push(job);
        }
        self.note(&job);
        let current = |world: &World, node: usize, boot: u32| world.nodes[node].boot == boot;
        match job {
            Job::Frame { from, to, boot, bytes } if current(self, to, boot) => self.arrive(from, to, &bytes),
            Job::Frame { .. } => self.coverage.sometimes(Situation::FormerBoot),
            Job::Mail { node, boot, actor, mail } if current(self, node, boot) => {
                self.deliver_mail(node, actor, mail)
            }
            Job::Wake { node, boot, actor, at } if current(self, node, boot) => self.wake(node, actor, at),
            Job::RestartActor { node, boot, actor } if current(self, node, boot) => self.build(node, actor),
            Job::Disk { node, boot, task } if current(self, node, boot) => {
                let outcome = self.nodes[node].disk.finish(task);
                self.follow_disk(node, outcome);
            }
            Job::Start { node, boot } if current(self, node, boot) => self.start(node),
            Job::Seeds { node, boot } if current(self, node, boot) => self.dial_seeds(node),
            Job::BacklogEnds { node, boot } if current(self, node, boot) => self.end_backlog_if_quiet(node),
            Job::Mail { .. }
            | Job::BacklogEnds { .. }
            | Job::Wake { .. }
            | Job::RestartActor { .. }
            | Job::Disk { .. }
            | Job::Start { .. }
            | Job::Seeds { .. } => {}
            Job::Link(id) => self.wake_link(id),
            Job::Reply { client, from, bytes } => self.client_receives(client, from, &bytes),
            Job::Client { client, generation } => self.client_wakes(client, generation),
            Job::ClientNotSent { client, generation } => self.client_not_sent(client, generation),
            Job::Stop { node, us } => self.stop_for(node, us),
            Job::LongCrash { node, us, lost } => self.stop_for_long(node, us, lost),
            Job::Restore { node, backup, tries } => self.restore(node, backup, tries),
            Job::Quarantine { node, boot } => self.quarantine(node, boot),
            Job::RemovalExpires(id) => self.oracle.rings.expire_removal(id),
            Job::Fault(which) => self.next_fault(which),
            Job::Strike { .. } if self.faults.over => {}
            Job::Strike { kind, node, seed } => self.inject(kind, node, &mut SimRng::new(seed, "strike")),
            Job::Undo(number) => {
                if let Some(undo) = self.faults.active.remove(&number) {
                    self.undo(undo);
                }
            }
        }
    }

    /// Adds a job to the hash of the run.
    fn note(&mut self, job: &Job) {
        let at = self.schedule.now();
        let (kind, index, content): (u64, usize, &[u8]) = match job {
            Job::Frame { to, bytes, .. } => (1, *to, bytes),
            Job::Reply { client, bytes, .. } => (2, *client, bytes),
            Job::Mail { node, actor, .. } => (3, node * 8 + actor, &[]),
            Job::Wake { node, actor, .. } => (4, node * 8 + actor, &[]),
            Job::RestartActor { node, actor, .. } => (5, node * 8 + actor, &[]),
            Job::Disk { node, .. } => (6, *node, &[]),
            Job::Start { node, .. } => (7, *node, &[]),
            Job::Client { client, .. } => (8, *client, &[]),
            Job::ClientNotSent { client, .. } => (9, *client, &[]),
            Job::Fault(which) => (10, *which, &[]),
            Job::Undo(_) => (11, 0, &[]),
            Job::Stop { node, .. } => (12, *node, &[]),
            Job::Restore { node, .. } => (13, *node, &[]),
            Job::Seeds { node, .. } => (14, *node, &[]),
            Job::LongCrash { node, .. } => (15, *node, &[]),
            Job::Quarantine { node, .. } => (16, *node, &[]),
            Job::RemovalExpires(_) => (17, 0, &[]),
            Job::Link((from, to)) => (18, from * 8 + to, &[]),
            Job::BacklogEnds { node, .. } => (19, *node, &[]),
            Job::Strike { node, .. } => (20, *node, &[]),
        };
        self.event_log.event(at, kind << 32 | index as u64, content);
    }

    /// Schedules the end of a fault.
    pub fn undo_after(&mut self, us: u64, undo: Undo) {
        let number = self.faults.activate(undo);
        self.schedule.after(us, Job::Undo(number));
    }

    /// Counts the coverage situations of a read.
    pub(crate) fn cover_read(&mut self, read: &Read<'_>) {
        if read.shown.len() > 1 {
            self.coverage.sometimes(Situation::Siblings);
        }
        let deleted = read.shown.is_empty() && !read.context.is_empty();
        if deleted {
            self.coverage.sometimes(Situation::Deleted);
        }
    }
}
