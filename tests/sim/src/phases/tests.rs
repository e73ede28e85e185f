//! Single updates on three nodes with a fixed link delay: their round trips, and a crash of their executor.

use super::{conditions, init};
use crate::clients::{TypedClient, TypedIntent};
use crate::kernel::{MS, SECOND};
use crate::oracle::TYPED_KEYSPACE;
use crate::profile::DEFAULT_TIMEOUT_US;
use crate::world::World;
use crate::{Options, Profile, profile};
use anser_model::ring::{Properties, QuorumKind};
use anser_model::types::operation::{
    Command, Expiry, KeyCommand, MapCommand, Presence, Reply, StringCommand,
};
use anser_proto::types::update::executor_rank;
use std::collections::BTreeMap;

/// The delay of every message, also between a client and a node.
const LINK_US: u64 = 4 * MS;
const GET: Command = Command::String(StringCommand::Get);

/// A cluster without faults, and the client and key of its next request.
struct ThreeNodes {
    world: World,
    client: usize,
    slot: usize,
}

impl ThreeNodes {
    fn new(quorum: QuorumKind, keys: usize, sync_us: u64) -> ThreeNodes {
        let calm = profile("calm").expect("a known profile");
        let profile =
            Profile { nodes_per_dc: (3, 3), partitions: 8, keys, late: 0, has_exact_clocks: true, ..calm };
        let mut world = World::new(1, profile, Options::default());
        world.cluster.network.steady_us = Some(LINK_US);
        world.cluster.network.not_sent = 0;
        for node in &mut world.cluster.nodes {
            node.disk.health.sync_us = sync_us;
            node.bounds.replica = anser_replica::ShardLimits::default();
            node.bounds.inflight = 4096;
            node.bounds.requests = 4096;
        }
        init::init_cluster(&mut world);
        assert_eq!(world.wait_for(10 * SECOND, conditions::all_are_upgraded), Ok(()));
        let properties = Properties { quorum: Some(quorum), ..Properties::default() };
        init::create_available(&mut world, vec![(TYPED_KEYSPACE, properties)]);
        world.run_for(100 * MS);
        world.cluster.profile.has_types = true;
        let slots = world.cluster.oracle.typed_slots();
        for client in &mut world.cluster.clients {
            client.typed = Some(TypedClient::concurrent(slots.clone().collect()));
            // It sends only scripted requests.
            client.stopping = true;
        }
        ThreeNodes { world, client: 0, slot: slots.start }
    }

    /// The nodes in their order as executors of the key.
    fn executors(&self) -> [usize; 3] {
        let oracle = &self.world.cluster.oracle;
        let rank = executor_rank(&oracle.slots[self.slot].key);
        let mut nodes = [0, 1, 2];
        nodes.sort_by_key(|n| rank(&oracle.ids[*n]));
        nodes
    }

    fn send(&mut self, coordinator: usize, command: Command) {
        let usual = TypedIntent::new(self.slot, vec![command], DEFAULT_TIMEOUT_US);
        let client = self.world.cluster.clients[self.client].typed.as_mut().expect("a client of typed keys");
        client.script.push_back(TypedIntent { coordinator: Some(coordinator), ..usual });
        self.world.begin(self.client);
    }

    fn is_answered(&self) -> bool {
        self.world.cluster.clients[self.client].is_idle()
    }

    /// Runs until the moment at which the request ends. Returns its reply, if it has succeeded.
    fn await_reply(&mut self) -> Option<Reply> {
        let until = self.world.cluster.now() + 2 * DEFAULT_TIMEOUT_US;
        while !self.is_answered() {
            let job = self.world.cluster.next_job(until).expect("a request ends by its timeout");
            self.world.run_job(job);
        }
        assert_eq!(self.world.cluster.recorder.violation(), None);
        self.world.cluster.oracle.types.requests.last()?.replies.first().cloned()
    }

    fn execute(&mut self, coordinator: usize, command: Command) -> Option<Reply> {
        self.send(coordinator, command);
        self.await_reply()
    }

    /// Executes a command, and lets it reach all replicas. Returns its sequential round trips between nodes.
    fn measure(&mut self, coordinator: usize, command: Command) -> f64 {
        let began = self.world.cluster.now();
        let reply = self.execute(coordinator, command);
        assert!(matches!(reply, Some(Reply::Done | Reply::Integer(1))), "{reply:?}");
        // The steps within the nodes take microseconds. Two of the links are the client's.
        let links = (self.world.cluster.now() - began) / LINK_US - 2;
        self.world.run_for(2 * LINK_US);
        links as f64 / 2.0
    }
}

fn set(value: &str) -> Command {
    Command::String(StringCommand::Set {
        value: value.to_owned().into(),
        expiry: Some(Expiry::Never),
        presence: Presence::Any,
        returns_old: false,
    })
}

/// The round trips of each command, for many keys and through every coordinator.
fn round_trips(quorum: QuorumKind) -> BTreeMap<&'static str, Vec<f64>> {
    let mut cluster = ThreeNodes::new(quorum, 24, 0);
    let mut samples: BTreeMap<&'static str, Vec<f64>> = BTreeMap::new();
    let updates = [
        ("DEL", Command::Key(KeyCommand::Delete)),
        ("INCR", Command::String(StringCommand::Increment(1))),
        ("DEL", Command::Key(KeyCommand::Delete)),
        ("HSET", Command::Map(MapCommand::Set(vec![("field".into(), "value".into())]))),
    ];
    for slot in cluster.world.cluster.oracle.typed_slots() {
        cluster.slot = slot;
        // These come first, since a `Set` of a key with cells runs like any other update.
        for coordinator in 0..3 {
            let command = set(&format!("{slot} through {coordinator}"));
            samples.entry("SET").or_default().push(cluster.measure(coordinator, command));
        }
        for coordinator in 0..3 {
            for (name, command) in updates.clone() {
                samples.entry(name).or_default().push(cluster.measure(coordinator, command));
            }
        }
    }
    samples
}

#[test]
fn updates_take_few_sequential_round_trips() {
    for quorum in [QuorumKind::Sloppy, QuorumKind::Strict] {
        for (name, samples) in round_trips(quorum) {
            let mean = samples.iter().sum::<f64>() / samples.len() as f64;
            let most = samples.iter().copied().fold(0.0, f64::max);
            println!("{quorum:?} {name}: {mean:.2} round trips on average, and at most {most}");
            assert!(most <= 3.0, "{quorum:?} {name}: {samples:?}");
            assert!(name != "SET" || mean <= 1.5, "{quorum:?} {name}: {samples:?}");
        }
    }
}

/// Crashes the executor `after_us` into a `Set`, whose coordinator has this rank among the executors.
/// Returns whether the client had its reply by then.
fn crash_during_set(rank: usize, restarts: bool, after_us: u64) -> bool {
    let case = format!("coordinator of rank {rank}, crash after {after_us} us, restart: {restarts}");
    let mut cluster = ThreeNodes::new(QuorumKind::Sloppy, 1, LINK_US / 2);
    let nodes = cluster.executors();
    cluster.measure(nodes[0], set("old"));
    cluster.send(nodes[rank], set("new"));
    cluster.world.run_for(after_us);
    let was_answered = cluster.is_answered();
    cluster.world.cluster.kill(nodes[0], true);
    if restarts {
        cluster.world.cluster.start_after(nodes[0], LINK_US);
    }
    assert_eq!(cluster.await_reply(), Some(Reply::Done), "{case}");
    assert_eq!(cluster.execute(nodes[3 - rank], GET), Some(Reply::Bytes("new".into())), "{case}");
    was_answered
}

#[test]
fn uncontended_set_succeeds_whenever_its_executor_crashes() {
    for (rank, restarts) in [(1, false), (1, true), (2, false), (2, true)] {
        // Each time is just after a message may have arrived, or halfway to the next.
        let mut times = (0..40).map(|step| step * LINK_US / 2 + 50);
        let is_complete = times.any(|after_us| crash_during_set(rank, restarts, after_us));
        assert!(is_complete, "the sweep has not reached the reply");
    }
}

#[test]
fn set_through_a_stale_replica_follows_a_write_with_a_future_timestamp() {
    for (rank, crashes) in [(1, false), (1, true), (2, false), (2, true)] {
        let mut cluster = ThreeNodes::new(QuorumKind::Strict, 1, 0);
        let nodes = cluster.executors();
        cluster.world.cluster.nodes[nodes[0]].undetected_offset_ms = 800;
        cluster.world.cluster.oracle.clocks_agree = false;
        cluster.world.cluster.network.cut(nodes[0], nodes[rank], true);
        assert_eq!(cluster.execute(nodes[0], set("old")), Some(Reply::Done));
        cluster.world.cluster.network.cut(nodes[0], nodes[rank], false);
        if crashes {
            cluster.world.cluster.kill(nodes[0], true);
        }
        // The first client would pass the timestamp on to the coordinator.
        cluster.client = 1;
        if cluster.execute(nodes[rank], set("new")).is_some() {
            assert_eq!(cluster.execute(nodes[3 - rank], GET), Some(Reply::Bytes("new".into())));
        } else {
            assert!(crashes, "only a silent executor leaves the outcome unknown");
        }
    }
}
