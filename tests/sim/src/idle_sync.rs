//! Measures the traffic of idle syncers: one real machine per member, on a lossless network.
//!
//! All replicas are equal, so no repair starts. Deliberately absent: the replica actors. Their roots are
//! constants, and their replies to tombstone GC never leave the node.

use anser_machine::{Count, Effect, Event, Fact, Machine, Now, Outbox, PeerView, TreeRoots};
use anser_model::merkle::TreeId;
use anser_model::ring::Record;
use anser_model::{GcGeneration, NodeId, PartitionId};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::sync::{SyncReply, SyncRequest};
use anser_proto::{Body, Envelope, Role, Tick, Version, frame};
use anser_syncer::{GcSchedule, Syncer, SyncerConfig};
use bytes::BytesMut;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The one-way delay of every message.
const DELAY_US: u64 = 500;
/// The wall clock at tick 0.
const START_MS: u64 = 1_800_000_000_000;
/// Two cycles of anti-entropy.
const MEASURED_MS: u64 = 20_000;

/// The traffic of one node, as a mean over all members.
#[derive(Clone, Copy, Debug)]
pub struct IdleSync {
    /// The members with which it compares Merkle roots.
    pub partners: f64,
    /// The longest time between two comparisons with the same partner.
    pub cycle_ms: u64,
    /// All that it sends while it holds values that have yet to expire.
    pub anti_entropy: Rate,
    /// The additional requests and replies of GC fences, while keys are deleted or expire on every member.
    pub gc: Rate,
}

/// Traffic per second.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rate {
    /// Messages sent.
    pub messages: f64,
    /// Bytes sent.
    pub bytes: f64,
}

/// Simulates the syncers of all members. `wire_bytes` gives the cost of a frame with the given length.
pub fn measure(record: &Arc<Record>, wire_bytes: fn(usize) -> u64) -> IdleSync {
    let members = record.roster.len();
    let mut idle = Syncers::new(record, wire_bytes, roots(record), |_| Some(u64::MAX));
    while idle.now < Tick(0).plus_ms(MEASURED_MS) {
        idle.advance(members, Tick(0).plus_ms(MEASURED_MS));
    }

    // Every member's runs cost the same, so the mean per node equals the cluster's total for one collector.
    let mut gc = Syncers::new(record, wire_bytes, BTreeMap::new(), |member| (member == 0).then_some(0));
    let mut first_series = Rate::default();
    while gc.floors.len() < 2 {
        first_series = gc.sent;
        gc.advance(1, Tick(u64::MAX));
    }
    let interval_s = (gc.floors[1] - gc.floors[0]) as f64 / 1e3;
    IdleSync {
        partners: idle.compared_at.len() as f64 / members as f64,
        cycle_ms: idle.cycle_us / 1000,
        anti_entropy: idle.sent.per(members as f64 * MEASURED_MS as f64 / 1e3),
        gc: first_series.per(interval_s),
    }
}

impl Rate {
    fn per(self, seconds: f64) -> Rate {
        Rate { messages: self.messages / seconds, bytes: self.bytes / seconds }
    }
}

/// The roots of each member. They are as long when encoded as those of trees with keys.
fn roots(record: &Record) -> BTreeMap<NodeId, TreeRoots> {
    let mut roots: BTreeMap<NodeId, TreeRoots> = BTreeMap::new();
    for keyspace in &record.keyspaces {
        for partition in (0..record.partitions).map(PartitionId) {
            let root = xxhash_rust::xxh3::xxh3_64(&partition.0.to_le_bytes());
            for member in record.placement.replicas(&keyspace.replicas, partition) {
                roots
                    .entry(member.node)
                    .or_default()
                    .insert(TreeId { partition, keyspace: keyspace.id }, root);
            }
        }
    }
    roots
}

struct Syncers {
    record: Arc<Record>,
    wire_bytes: fn(usize) -> u64,
    /// In the order of the roster.
    machines: Vec<Syncer>,
    now: Tick,
    in_flight: VecDeque<(Tick, Envelope)>,
    /// The total traffic between nodes.
    sent: Rate,
    compared_at: BTreeMap<(usize, NodeId), Tick>,
    cycle_us: u64,
    /// The distinct floors of the GC runs, in milliseconds.
    floors: Vec<u64>,
}

impl Syncers {
    fn new(
        record: &Arc<Record>,
        wire_bytes: fn(usize) -> u64,
        mut roots: BTreeMap<NodeId, TreeRoots>,
        dead_from_ms: fn(usize) -> Option<u64>,
    ) -> Syncers {
        let nodes = || record.roster.iter().map(|entry| entry.member.node);
        let gc_schedule = Some(GcSchedule::default());
        let mut syncers = Syncers {
            record: Arc::clone(record),
            wire_bytes,
            machines: nodes().map(|me| Syncer::new(SyncerConfig { me, shards: 1, gc_schedule }, 1)).collect(),
            now: Tick(0),
            in_flight: VecDeque::new(),
            sent: Rate::default(),
            compared_at: BTreeMap::new(),
            cycle_us: 0,
            floors: Vec::new(),
        };
        let view = PeerView { address: ([127, 0, 0, 1], 1).into(), state: PeerState::Alive, incarnation: 1 };
        for (member, me) in nodes().enumerate() {
            let roots = Arc::new(roots.remove(&me).unwrap_or_default());
            let peers = nodes().filter(|node| *node != me).map(|node| (node, view));
            for fact in [
                Fact::ClusterProtocol(Version::NEWEST),
                Fact::RingAdopted(Arc::clone(record)),
                Fact::PeersChanged(Arc::new(peers.collect())),
                Fact::RootsChanged { shard: 0, roots, dead_from_ms: dead_from_ms(member) },
            ] {
                syncers.step(member, Some(Event::Fact(fact)));
            }
        }
        syncers
    }

    /// Fires the earliest timer among the first `timed` members, unless it is due at or after `end`, and
    /// delivers the resulting messages. An exchange is far shorter than any timer.
    fn advance(&mut self, timed: usize, end: Tick) {
        let timers = self.machines[..timed].iter().filter_map(Syncer::next_timeout);
        self.now = timers.map(|(at, _)| at).fold(end, Tick::min).max(self.now);
        if self.now < end {
            (0..timed).for_each(|member| self.step(member, None));
        }
        while let Some((at, envelope)) = self.in_flight.pop_front() {
            self.now = at;
            let roster = &self.record.roster;
            let member = roster.binary_search_by_key(&envelope.to.node, |entry| entry.member.node).unwrap();
            self.step(member, Some(Event::Message(envelope)));
        }
    }

    fn step(&mut self, member: usize, event: Option<Event>) {
        let now = Now { tick: self.now, wall_ms: START_MS + self.now.0 / 1000 };
        let mut out = Outbox::new();
        match event {
            Some(event) => self.machines[member].handle(now, event, &mut out),
            None => self.machines[member].handle_timeout(now, &mut out),
        }
        for effect in out.drain() {
            match effect {
                Effect::Send(envelope) => self.send(envelope),
                Effect::Count(Count::ReplicasCompared { with }) => {
                    let before = self.compared_at.insert((member, with), self.now).unwrap_or(self.now);
                    self.cycle_us = self.cycle_us.max(self.now.since_us(before));
                }
                Effect::Count(_) | Effect::Publish(_) | Effect::Disk(_) => {}
            }
        }
    }

    fn send(&mut self, mut envelope: Envelope) {
        if envelope.to.role == Role::Replica {
            let body = Body::Synced(self.reply_of_shard(&envelope.body));
            envelope = Envelope { from: envelope.to, to: envelope.from, body, ..envelope };
        } else if envelope.to.node != envelope.from.node {
            let mut frame = BytesMut::new();
            frame::encode(&envelope, self.now, &mut frame).unwrap();
            self.sent.messages += 1.0;
            self.sent.bytes += (self.wire_bytes)(frame.len()) as f64;
        }
        self.in_flight.push_back((self.now.plus_us(DELAY_US), envelope));
    }

    /// A shard finds tombstones whenever the floor has advanced.
    fn reply_of_shard(&mut self, request: &Body) -> SyncReply {
        match *request {
            Body::Sync(SyncRequest::Fence { gc_generation, floor }) => SyncReply::Fenced {
                gc_generation,
                floor,
                instance: u64::MAX,
                since: self.record.ring_version,
            },
            Body::Sync(SyncRequest::ReplicateTombstones { floor }) => {
                let is_new = self.floors.last() != Some(&floor.ms());
                self.floors.extend(is_new.then_some(floor.ms()));
                SyncReply::TombstonesReplicated { keys: is_new.into(), gc_generation: GcGeneration(0) }
            }
            Body::Sync(SyncRequest::PurgeTombstones { .. }) => SyncReply::TombstonesPurged { keys: 1 },
            _ => panic!("an idle syncer sent {request:?} to a shard"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SimRng, genesis, roster};

    fn idle(members: usize) -> IdleSync {
        let rng = &mut SimRng::new(1, "idle syncers");
        let roster = roster(rng, 1, members);
        measure(&genesis(rng, &roster, 256), |length| length as u64)
    }

    #[test]
    fn traffic_per_node_does_not_grow_with_the_cluster() {
        let small = idle(60);
        let large = idle(240);
        for one in [small, large] {
            assert!((10_000..10_100).contains(&one.cycle_ms), "{one:?}");
            assert!((one.anti_entropy.messages * 10.0 - 2.0 * one.partners).abs() < 0.01, "{one:?}");
        }
        assert!(large.anti_entropy.bytes < small.anti_entropy.bytes, "{small:?} {large:?}");
        assert!(
            small.gc.messages > 0.0 && large.gc.messages < 1.05 * small.gc.messages,
            "{small:?} {large:?}"
        );
    }
}
