//! The simulated cluster: the state on which the host, the transport, faults and workloads act.
//!
//! It is passive: it calls none of them, and steps no machine.

mod directories;
mod gaps;
mod processes;

use crate::actor::Mail;
use crate::callers::Callers;
use crate::clients::{Client, Consumer, RegisterClient, SharedClient, SnapshotClient};
use crate::disk::{Disk, Health};
use crate::job::{Job, Undo};
use crate::kernel::Schedule;
use crate::network::Network;
use crate::network::batches::Batches;
use crate::network::wan::Wan;
use crate::node::{Node, Presence};
use crate::observers::View;
use crate::oracle::Oracle;
use crate::oracle::keys::GROUPS_HASH_SEED;
use crate::profile::{Kind, Profile};
use crate::recorder::{Recorder, TraceEvent};
use crate::rng::SimRng;
use crate::subscribers::Gateways;
use crate::{Options, setup};
use anser_machine::Fact;
use anser_proto::Version;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Mean duration of a sync on a healthy disk.
pub(crate) const SYNC_US: u64 = 600;
/// In profiles with spare nodes, a member is replaced after being dead this long.
const REPLACE_AFTER_MS: u64 = 3_000;
/// Probabilities, per million, that a run with upgrade faults starts mid-upgrade, and that a node then runs
/// the older version.
const UPGRADES: u64 = 600_000;
const OLD_NODES: u64 = 600_000;
/// The number of clients that only read, in a profile with groups.
pub(crate) const GROUP_READERS: usize = 6;
/// The number of clients that take snapshots, in a profile that has them. Their holds sometimes overlap.
const SNAPSHOT_READERS: usize = 2;
/// The number of consumers, in a profile with change feeds.
pub(crate) const CONSUMERS: usize = 3;
/// The virtual time at the start of a run. Time 0 precedes every event.
const START_US: u64 = 1;

/// The nodes, clients and network of one run, with its event queue and its record.
pub(crate) struct Cluster {
    pub seed: u64,
    pub profile: Profile,
    pub options: Options,
    pub schedule: Schedule<Job>,
    pub recorder: Recorder,
    pub oracle: Oracle,
    pub nodes: Vec<Node>,
    pub network: Network,
    pub batches: Batches,
    pub wan: Wan,
    pub gateways: Gateways,
    pub callers: Callers,
    pub clients: Vec<Client>,
    /// By data centre. Empty unless the clients choose their site.
    pub sites: Vec<SharedClient>,
    /// The clients that only read, whose numbers follow those of the others. The first scans. In a profile
    /// with groups, the second queries ranges, and the next ones watch. The last ones take snapshots, or
    /// read change feeds.
    pub readers: Vec<Client>,
    /// Which nodes have completed cluster initialization. Spare nodes count as complete.
    pub initialized: Vec<bool>,
    /// The actions that end the lasting faults, by activation number.
    pub impairments: BTreeMap<u64, Undo>,
    activated: u64,
    /// Whether the fault phase has ended.
    pub is_healed: bool,
    /// Whether no notice reaches a watch, although the cluster has healed.
    pub loses_all_notices: bool,
}

/// Sometimes puts initial members on one of the older protocol versions that a node accepts. Spare nodes
/// always run the newest, since they may join after the upgrade.
fn begin_upgrade(nodes: &mut [Node], rng: &mut SimRng) {
    if rng.chance(UPGRADES) {
        let mut older = Version::ALL.to_vec();
        older.retain(|version| (Version::OLDEST..Version::NEWEST).contains(version));
        let version = older[rng.index(older.len())];
        for node in nodes {
            if rng.chance(OLD_NODES) {
                node.protocol = version;
            }
        }
    }
}

fn readers(seed: u64, profile: &Profile) -> Vec<Client> {
    let reader = |name: &str| Client::new(0, None, profile, SimRng::new(seed, name));
    let mut readers = vec![reader("scanner")];
    if profile.has_groups {
        readers.extend((1..GROUP_READERS).map(|number| reader(&format!("reader-{number}"))));
    }
    if profile.has_snapshots {
        readers.extend((0..SNAPSHOT_READERS).map(|number| Client {
            snapshots: Some(SnapshotClient::default()),
            ..reader(&format!("snapshots-{number}"))
        }));
    }
    if profile.has_feeds {
        readers.extend((0..CONSUMERS).map(|number| reader(&format!("consumer-{number}"))));
    }
    readers
}

impl Cluster {
    /// Creates a cluster in which no process has started yet.
    pub fn new(seed: u64, mut profile: Profile, options: Options) -> Cluster {
        profile.dcs += SimRng::new(seed, "data centres").index(profile.extra_dcs + 1);
        let mut rng = SimRng::new(seed, "world");
        let dcs = profile.dcs;
        let per_dc =
            usize::try_from(rng.between(profile.nodes_per_dc.0, profile.nodes_per_dc.1)).unwrap_or(3);
        let mut roster = setup::roster(&mut rng, dcs, per_dc);
        let mut record = setup::genesis(&mut rng, &roster, profile.partitions);
        if profile.has_groups {
            Arc::make_mut(&mut record).seed = GROUPS_HASH_SEED;
        }
        let founders = roster.len();
        roster.extend(setup::spares(seed, founders, &profile));
        let mut bounds = setup::bounds(&mut rng, &profile);
        if profile.has_collections || profile.has_snapshots {
            setup::shrink_pages(&mut bounds, &profile, &mut SimRng::new(seed, "pages"));
        }
        bounds.replace_after_ms = (profile.spares > 0).then_some(REPLACE_AFTER_MS);
        if profile.is_unattended {
            setup::prepare_attrition(&mut bounds, &mut record, &mut SimRng::new(seed, "attrition"));
        }
        let node = |(number, entry): (usize, &anser_model::ring::RosterEntry)| {
            let health = Health { sync_us: SYNC_US, bad_blocks: 0, fails: false };
            let disk = Disk::create(SimRng::new(seed, &format!("disk-{number}")), health);
            if options.lying_disks {
                disk.lie();
            }
            let mut node =
                Node::new(number, entry.clone(), bounds, SimRng::new(seed, &format!("node-{number}")), disk);
            let coordinators = options.coordinators.unwrap_or(node.coordinators);
            node.coordinators = coordinators.with_shard_affinity(number.is_multiple_of(2));
            if profile.has_exact_clocks {
                node.repair_clock();
            }
            if profile.is_unattended && number >= founders {
                node.presence = Presence::Unused;
            }
            node
        };
        let mut nodes: Vec<Node> = roster.iter().enumerate().map(node).collect();
        if profile.faults.iter().any(|(kind, _)| *kind == Kind::Upgrade) {
            begin_upgrade(&mut nodes[..founders], &mut SimRng::new(seed, "builds"));
        }
        // Half of all runs have a hot key, which gets enough writes to overflow its request ID history.
        let hot = rng.chance(500_000).then(|| rng.index(profile.keys * record.keyspaces.len()));
        let client = |number: usize| {
            Client::new(number % dcs, hot, &profile, SimRng::new(seed, &format!("client-{number}")))
        };
        let mut clients: Vec<Client> = (0..profile.clients).map(client).collect();
        if profile.has_registers {
            for (number, client) in clients.iter_mut().enumerate().skip(1) {
                client.registers = Some(RegisterClient::new(number, nodes.len(), &profile));
            }
        }
        let readers = readers(seed, &profile);
        let node_dcs = nodes.iter().map(|node| setup::dc_index(&node.entry.dc));
        let ends = node_dcs.chain(clients.iter().chain(&readers).map(|client| client.dc)).collect();
        Cluster {
            network: Network::new(SimRng::new(seed, "network"), ends, profile.loss, profile.late),
            batches: Batches::new(SimRng::new(seed, "batches")),
            wan: if profile.has_links { Wan::limited(SimRng::new(seed, "wan"), dcs) } else { Wan::default() },
            initialized: nodes.iter().map(|node| record.entry(&node.id()).is_none()).collect(),
            oracle: Oracle::new(record, profile.keys, nodes.iter().map(Node::id).collect()),
            readers,
            impairments: BTreeMap::new(),
            activated: 0,
            sites: Vec::new(),
            is_healed: false,
            loses_all_notices: false,
            gateways: Gateways::new(seed),
            callers: Callers::new(seed),
            recorder: Recorder::new(START_US, options.log),
            schedule: Schedule::starting_at(START_US),
            seed,
            profile,
            options,
            nodes,
            clients,
        }
    }

    /// The virtual time, in microseconds.
    pub fn now(&self) -> u64 {
        self.schedule.now()
    }

    /// Removes the next job due by `until`, and advances the clock.
    pub fn next_job(&mut self, until: u64) -> Option<Job> {
        let job = self.schedule.next(until);
        self.recorder.advance_to(self.now());
        job
    }

    /// Lends the parts that observers need.
    pub fn view(&mut self) -> View<'_> {
        View {
            oracle: &mut self.oracle,
            recorder: &mut self.recorder,
            nodes: &self.nodes,
            clients: &self.clients,
            callers: &self.callers,
            profile: &self.profile,
        }
    }

    /// The members in the newest ring record, except those that are dead for good.
    pub fn member_nodes(&self) -> impl Iterator<Item = &Node> {
        self.in_service().filter(|n| self.oracle.is_member(*n)).map(|n| &self.nodes[n])
    }

    /// The indices of the machines that exist, whether or not their processes run.
    pub fn in_service(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.nodes.len()).filter(|n| self.nodes[*n].presence == Presence::InService)
    }

    /// The client with this number. The readers follow the others.
    pub fn client(&mut self, c: usize) -> &mut Client {
        self.clients.iter_mut().chain(&mut self.readers).nth(c).expect("a client")
    }

    /// The consumers of change feeds.
    pub fn consumers(&self) -> impl Iterator<Item = &Consumer> {
        self.readers.iter().filter_map(|reader| reader.consumer.as_ref())
    }

    /// Replaces a client's timer.
    pub fn wake_client_after(&mut self, c: usize, us: u64) {
        self.client(c).generation += 1;
        let generation = self.client(c).generation;
        self.schedule.after(us, Job::Client { client: c, generation });
    }

    /// Appends an item to an actor's mailbox, preserving order.
    pub fn post(&mut self, n: usize, actor: usize, mail: Mail) {
        let now = self.now();
        let node = &mut self.nodes[n];
        let at = (now + 1 + node.grey_us).max(node.last_local);
        node.last_local = at;
        self.post_at(n, actor, at, mail);
    }

    /// Schedules the delivery of an item to an actor at a given time.
    pub fn post_at(&mut self, n: usize, actor: usize, at: u64, mail: Mail) {
        let node = &mut self.nodes[n];
        let boot = node.boot;
        node.hosts[actor].queued += 1;
        self.schedule.at(at, Job::Mail { node: n, boot, actor, mail });
    }

    /// Publishes a fact to all actors of a node.
    pub fn publish(&mut self, n: usize, fact: &Fact) {
        self.recorder.trace(|| TraceEvent::Published { node: n, fact: fact.clone() });
        for to in 0..self.nodes[n].hosts.len() {
            self.post(n, to, Mail::Fact(fact.clone()));
        }
    }

    /// Schedules the end of a lasting fault.
    pub fn undo_after(&mut self, us: u64, undo: Undo) {
        self.activated += 1;
        self.impairments.insert(self.activated, undo);
        self.schedule.after(us, Job::Undo(self.activated));
    }

    /// Cuts directed links for `us` microseconds.
    pub fn cut_for(&mut self, us: u64, cuts: Vec<(usize, usize)>) {
        cuts.iter().for_each(|(from, to)| self.network.cut(*from, *to, true));
        self.undo_after(us, Undo::Cuts(cuts));
    }
}
