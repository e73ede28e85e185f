//! Scripted scenarios: a small simulated cluster whose network, disks and clock are controlled by commands.
//!
//! Time advances only during commands. Most take two milliseconds of virtual time, enough to deliver and sync
//! everything that is not held. The output traces the machines' effects in order. Deliberately absent:
//! randomness (all messages have the same latency) and assertions (the script contains the expected output).

mod client;
mod commands;
mod format;
mod names;
mod network;
mod queues;
mod registers;
mod script;
mod topology;
mod types;

pub use script::{CommandRun, rewritten, run_script};

use crate::Options;
use crate::actor::replica_actor;
use crate::disk::{DiskTask, FIRST_SHARD, Health, shard_of};
use crate::job::Job;
use crate::kernel::MS;
use crate::operator::OPERATOR;
use crate::oracle::{NodeStore, TYPED_KEYSPACE};
use crate::phases::init;
use crate::profile::Profile;
use crate::recorder::TraceEvent;
use crate::world::World;
use anser_machine::{DiskRequest, Fact, Feedback, Peers};
use anser_model::ring::Properties;
use anser_model::{KeyState, RequestId};
use anser_proto::{Body, Envelope, Role};
use anser_replica::{EngineLimits, ShardLimits};
use anser_storage::record;
use bytes::Bytes;
use client::ScriptedClient;
use names::Names;
use network::{Filter, HeldMessage};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// Virtual time that a command takes.
const COMMAND_US: u64 = 2 * MS;
/// The latency of every message.
const LINK_US: u64 = 100;
/// Number of scripted clients.
const CLIENTS: usize = 4;
/// Maximum number of keys in a scenario.
const KEYS_MAX: usize = 64;
/// The seed of every scenario.
const SEED: u64 = 1;

/// A category of trace output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Category {
    /// Requests from clients, and replies to them.
    Clients,
    /// Messages between actors, within and across nodes.
    Nodes,
    /// Disk requests and completions.
    Disks,
    /// Membership changes and other facts.
    Facts,
    /// Messages between membership actors.
    Gossip,
}

/// The arguments of the `cluster` command.
#[derive(Debug, Default)]
struct ClusterOptions {
    dcs: usize,
    nodes_per_dc: usize,
    spares: usize,
    memtable_bytes: Option<usize>,
    /// The number of replicas in the linearizable keyspace, if there is one.
    linearizable: Option<usize>,
    has_gc: bool,
    /// Whether there is a keyspace for typed commands.
    has_types: bool,
    loses_indirect: bool,
}

/// A running scenario: the simulated cluster, and the state of the script that controls it.
struct Scenario {
    world: World,
    names: Names,
    clients: [ScriptedClient; CLIENTS],
    /// The index of each executed command in the oracle's history.
    events: BTreeMap<RequestId, usize>,
    /// Messages that match one of these filters are held.
    filters: Vec<Filter>,
    /// Whether the messages around a cut link are dropped.
    loses_indirect: bool,
    held: Vec<HeldMessage>,
    /// The stalled kinds of disk task, by node, and the tasks that wait.
    stalled: BTreeSet<(usize, DiskTask)>,
    tasks: Vec<(usize, u32, DiskTask)>,
    categories: BTreeSet<Category>,
    /// Message kinds that are traced regardless of their category.
    kinds: BTreeSet<String>,
    views: BTreeMap<usize, Arc<Peers>>,
    stores: Vec<NodeStore>,
    keys: Vec<Bytes>,
    /// Start time of the current `advance` command, whose lines are prefixed with the elapsed time.
    since: Option<u64>,
    lines: Vec<String>,
}

/// A profile without faults or background workloads.
fn quiet_profile(options: &ClusterOptions) -> Profile {
    let ClusterOptions { dcs, nodes_per_dc, has_gc, .. } = *options;
    let nodes = nodes_per_dc as u64;
    Profile {
        extra_dcs: 0,
        has_links: false,
        local_levels: 0,
        name: "scenario",
        dcs,
        nodes_per_dc: (nodes, nodes),
        spares: options.spares as u64,
        partitions: 8,
        clients: CLIENTS,
        keys: 1,
        think_ms: 0,
        hot_key_ms: 0,
        faults_ms: 0,
        loss: 0,
        late: 0,
        has_gc,
        has_scanner: false,
        has_channels: false,
        has_registers: false,
        has_transactions: false,
        has_types: false,
        has_lone_sets: false,
        has_sketches: false,
        has_groups: false,
        has_group_consumer: false,
        has_collections: false,
        has_streams: false,
        has_queues: false,
        has_snapshots: false,
        has_feeds: false,
        has_exact_clocks: false,
        is_unattended: false,
        slow_sync_ms: None,
        faults: &[],
        has_site_choice: false,
    }
}

impl Scenario {
    /// Creates an initialized cluster whose nodes have discovered each other.
    fn new(options: &ClusterOptions) -> Scenario {
        let ClusterOptions { memtable_bytes, linearizable, has_types, .. } = *options;
        let mut world = World::new(SEED, quiet_profile(options), Options::default());
        world.cluster.network.steady_us = Some(LINK_US);
        world.cluster.network.not_sent = 0;
        let usual = EngineLimits::default();
        let engine = EngineLimits { memtable_bytes: memtable_bytes.unwrap_or(usual.memtable_bytes), ..usual };
        for (node, seed) in world.cluster.nodes.iter_mut().zip(1..) {
            // Fixed, so that traces do not change when other code draws more or fewer random numbers.
            node.machine_seed = Some(seed);
            node.disk.health = Health { sync_us: 0, bad_blocks: 0, fails: false };
            let retry_window_ms = node.bounds.replica.retry_window_ms;
            node.bounds.replica = ShardLimits { engine, retry_window_ms, ..ShardLimits::default() };
            node.bounds.inflight = 4096;
            node.bounds.requests = 4096;
        }
        init::init_cluster(&mut world);
        if let Some(replicas) = linearizable {
            init::create_linearizable(&mut world, &[("bank", replicas as u64)]);
        }
        if has_types {
            init::create_available(&mut world, vec![(TYPED_KEYSPACE, Properties::default())]);
            world.cluster.profile.has_types = true;
        }
        let names = Names::of(&world.cluster);
        let nodes = world.cluster.nodes.iter().enumerate();
        let views = nodes.filter_map(|(n, node)| Some((n, node.view.clone()?))).collect();
        let stores = world.cluster.nodes.iter().map(|_| NodeStore::new(KEYS_MAX)).collect();
        world.cluster.recorder.traced = Some(Vec::new());
        Scenario {
            world,
            names,
            clients: Default::default(),
            events: BTreeMap::new(),
            filters: Vec::new(),
            loses_indirect: options.loses_indirect,
            held: Vec::new(),
            stalled: BTreeSet::new(),
            tasks: Vec::new(),
            categories: [Category::Clients, Category::Nodes, Category::Disks, Category::Facts].into(),
            kinds: BTreeSet::new(),
            views,
            stores,
            keys: Vec::new(),
            since: None,
            lines: Vec::new(),
        }
    }

    /// Advances virtual time, running all jobs that are not held.
    fn advance(&mut self, us: u64) {
        let until = self.world.cluster.now() + us;
        while let Some(job) = self.world.cluster.next_job(until) {
            self.run_unless_held(job);
        }
    }

    /// Runs a job, unless the script holds it.
    fn run_unless_held(&mut self, job: Job) {
        match job {
            Job::Disk { node, boot, task } if self.stalled.contains(&(node, task)) => {
                self.tasks.push((node, boot, task));
            }
            Job::Frame { .. } | Job::Reply { .. } => self.carry(job),
            _ => self.run_traced(job),
        }
    }

    fn run_traced(&mut self, job: Job) {
        self.world.run_job(job);
        self.trace_events();
    }

    /// Traces the events since the last call.
    fn trace_events(&mut self) {
        let events = self.world.cluster.recorder.traced.as_mut().map(std::mem::take).unwrap_or_default();
        for event in events {
            match event {
                TraceEvent::Sent { node, envelope } if envelope.to.slot != OPERATOR => {
                    self.trace_message(node, &envelope);
                    self.follow_reply(&envelope);
                }
                TraceEvent::Sent { .. } => {}
                TraceEvent::DiskRequested { node, actor, request } => {
                    self.trace_request(node, actor, &request)
                }
                TraceEvent::DiskCompleted { node, actor, feedback } => {
                    self.trace_feedback(node, actor, &feedback)
                }
                TraceEvent::Published { node, fact } => self.trace_fact(node, &fact),
                TraceEvent::Panicked { node, actor } => {
                    let line = format!("{}.{} panics", self.names.node(node), format::actor(actor));
                    self.line(Category::Facts, line);
                }
            }
        }
        if let Some(violation) = self.world.cluster.recorder.violation() {
            let line = format!("VIOLATION {}: {}", violation.invariant, violation.message);
            self.line(Category::Clients, line);
        }
    }

    fn trace_message(&mut self, n: usize, envelope: &Envelope) {
        let category = match (&envelope.body, envelope.to.role) {
            (Body::Gossip(_), _) => Category::Gossip,
            (_, Role::Session) => Category::Clients,
            _ => Category::Nodes,
        };
        // Formatting assigns names to the states in a message, so it must happen even if the message is not
        // traced.
        let body = self.names.body(&envelope.body);
        let mark = self.mark(n, envelope);
        let from = self.names.address(&envelope.from);
        let to = self.names.address(&envelope.to);
        if self.categories.contains(&category) || self.kinds.contains(format::kind(&envelope.body).as_str()) {
            self.add_line(&format!("{from} -> {to} {body}{mark}"));
        }
    }

    fn trace_request(&mut self, n: usize, actor: usize, request: &DiskRequest) {
        if let DiskRequest::Append(log_record) = request {
            let record = record::decode(&log_record.bytes).expect("a shard appends records");
            let state = KeyState::decode(&record.state).expect("a shard appends states");
            let slot = self.slot(record.key.as_bytes());
            let shard = shard_of(actor);
            self.stores[n].append(shard, log_record.lsn, slot, Rc::new(state));
        }
        if let Some(text) = self.names.request_to_disk(request) {
            let line = format!("{}.{} {text}", self.names.node(n), format::actor(actor));
            self.line(Category::Disks, line);
        }
    }

    fn trace_feedback(&mut self, n: usize, actor: usize, feedback: &Feedback) {
        match feedback {
            Feedback::Durable { through } | Feedback::Flushed { through, .. } => {
                self.stores[n].synced(shard_of(actor), *through);
            }
            Feedback::RecoveredLog { records, next } => {
                for log_record in records {
                    let record = record::decode(&log_record.bytes).expect("a recovered record decodes");
                    let slot = self.slot(record.key.as_bytes());
                    let state = KeyState::decode(&record.state).expect("a recovered state decodes");
                    self.stores[n].recover(log_record.lsn, slot, Rc::new(state));
                }
                for slot in 0..self.keys.len() {
                    if next.is_some() && replica_actor(partition_of(&self.keys[slot])) == actor {
                        self.stores[n].reset_memory(slot);
                    }
                }
            }
            _ => {}
        }
        if let Some(text) = format::feedback(feedback) {
            let shard = if actor < FIRST_SHARD { "" } else { ".replica" };
            let line = format!("{}.disk -> {}{shard} {text}", self.names.node(n), self.names.node(n));
            self.line(Category::Disks, line);
        }
    }

    fn trace_fact(&mut self, n: usize, fact: &Fact) {
        if let Fact::PeersChanged(peers) = fact {
            let before = self.views.insert(n, Arc::clone(peers)).unwrap_or_default();
            for (id, peer) in peers.iter() {
                let news = before
                    .get(id)
                    .is_none_or(|known| (known.state, known.incarnation) != (peer.state, peer.incarnation));
                if news {
                    let node_name = self.names.node(n);
                    let peer_name = self.names.id(id);
                    let state = peer.state.name();
                    let incarnation = peer.incarnation;
                    self.line(
                        Category::Facts,
                        format!("{node_name} marks {peer_name} {state} {incarnation}"),
                    );
                }
            }
        }
        if let Some(text) = format::fact(fact) {
            let line = format!("{} {text}", self.names.node(n));
            self.line(Category::Facts, line);
        }
    }

    fn line(&mut self, category: Category, line: String) {
        if self.categories.contains(&category) {
            self.add_line(&line);
        }
    }

    fn add_line(&mut self, line: &str) {
        let passed = self.since.map(|since| (self.world.cluster.now() - since + 50 * MS) / (100 * MS));
        let passed = passed.map(|tenths| format!("+{}.{}s ", tenths / 10, tenths % 10));
        self.lines.push(passed.unwrap_or_default() + line);
    }

    /// Returns the index of a key, assigning one on first use.
    fn slot(&mut self, store_key: &Bytes) -> usize {
        self.keys.iter().position(|known| known == store_key).unwrap_or_else(|| {
            assert!(self.keys.len() < KEYS_MAX, "a scenario has at most {KEYS_MAX} keys");
            self.keys.push(store_key.clone());
            self.keys.len() - 1
        })
    }
}

fn partition_of(store_key: &Bytes) -> u16 {
    u16::from_be_bytes([store_key[0], store_key[1]])
}

fn ms(text: &str) -> Result<u64, String> {
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let count: u64 = digits.parse().map_err(|_| format!("invalid duration {text}"))?;
    match unit {
        "ms" => Ok(count),
        "s" => Ok(count * 1000),
        _ => Err(format!("invalid duration {text}")),
    }
}
