//! State shared by all operations of a coordinator: ring, peers, GC generation, latencies and clock.

use crate::config::{Config, MARGIN_US_MAX, OPERATION_MS_MAX};
use crate::page_cache::PageCache;
use crate::quorum::failure::count_u32;
use crate::quorum::latency::{HedgeBudget, Latency};
use crate::quorum::node_map::NodeMap;
use crate::quorum::probes::PeerProbes;
use crate::quorum::read_budget::ReadBudget;
use crate::quorum::route::{KeyspaceInfo, Plan, Ring, RoutedReplica};
use crate::quorum::shedding::Shedder;
use crate::quorum::timers::OpNumber;
use crate::space::SpaceReports;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use anser_machine::{Count, Outbox, Random};
use anser_model::{GcGeneration, Hlc, Key, KeyspaceId, KeyspaceName, Level, NodeId, RingVersion};
use anser_proto::client::Failure;
use anser_proto::keyspace_limit::KeyspaceLimit;
use anser_proto::objection::Objection;
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{KeyLocation, ReadMode, ReplicaRequest};
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick, Version};

/// The low bits of a request's sequence number, which hold its attempt.
const ATTEMPT_BITS: u32 = 8;

/// Numbers the attempts of an operation, so that replies to earlier ones can be recognized.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Attempt(pub u8);

/// The coordinator's view of the cluster.
#[derive(Debug)]
pub(crate) struct View {
    pub config: Config,
    pub ring: Option<Ring>,
    /// The protocol version that every member supports.
    pub protocol: Version,
    /// The state of each peer that gossip has reported.
    pub peers: NodeMap<PeerState>,
    /// The members that are paused most of the time, which may include this node.
    pub stuttering: Arc<BTreeSet<NodeId>>,
    pub space: SpaceReports,
    pub latency: Latency,
    pub hedges: HedgeBudget,
    pub probes: PeerProbes,
    pub shedder: Shedder,
    pub random: Random,
    pub page_cache: PageCache,
    pub read_budget: ReadBudget,
    /// How long the current message has waited in the mailbox, in microseconds.
    pub mailbox_us: u32,
    /// The number of answered puts that had reached the local replica.
    pub local_writes: u64,
    /// The highest GC generation that a replica has reported.
    gc_generation: GcGeneration,
    clock: Hlc,
    /// The wall clock at the current step, in milliseconds since 1970.
    wall_ms: u64,
    /// The latest time for which a proposer has asked a client, because a key's horizon was that far ahead.
    requested_ms: u64,
    last_op: OpNumber,
}

impl View {
    pub fn new(config: Config) -> View {
        View {
            ring: None,
            protocol: Version::OLDEST,
            peers: NodeMap::default(),
            stuttering: Arc::default(),
            space: SpaceReports::default(),
            latency: Latency::default(),
            hedges: HedgeBudget::new(config.hedge_per_mille),
            probes: PeerProbes::default(),
            shedder: Shedder::new(config.shedding_limit_min),
            random: Random::new(config.seed),
            page_cache: PageCache::new(config.pool.share(config.page_cache_bytes)),
            read_budget: ReadBudget::new(config.read_bytes_max),
            mailbox_us: 0,
            local_writes: 0,
            gc_generation: GcGeneration(0),
            clock: Hlc::default(),
            wall_ms: 0,
            requested_ms: 0,
            last_op: 0,
            config,
        }
    }

    pub fn address(&self) -> Address {
        Address { node: self.config.me, role: Role::Coordinator, slot: 0 }
    }

    /// Whether a request's key belongs to another coordinator of this node.
    pub fn is_misrouted(&self, body: &Body) -> bool {
        self.config.pool.is_misrouted(body, self.config.generation, self.ring.as_ref().map(Ring::record))
    }

    /// A number that no operation has had.
    pub fn next_number(&mut self) -> OpNumber {
        self.last_op += 1;
        self.last_op
    }

    pub fn keyspace(&self, name: &KeyspaceName) -> Result<KeyspaceInfo, Failure> {
        self.ring.as_ref().ok_or(Failure::NotReady)?.keyspace(name).ok_or(Failure::UnknownKeyspace)
    }

    /// A key's current route, or `None` if its keyspace was dropped.
    pub fn route(&mut self, keyspace: KeyspaceId, key: &Key, level: Level) -> Option<(KeyspaceInfo, Plan)> {
        let ring = self.ring.as_mut()?;
        let keyspace_info = ring.keyspace(&ring.record().keyspace_by_id(keyspace)?.name)?;
        Some((keyspace_info, ring.plan(&keyspace_info, key, level)))
    }

    /// The refusal of a write that adds data, if its keyspace is full on the replicas of the plan (I-630).
    ///
    /// One replica at its quota suffices, since it would get the write from the others, and never refuses
    /// that. The margin needs most of the nearest replicas, since one nearly full disk must stop no writes.
    pub fn full_keyspace(&self, keyspace: KeyspaceId, plan: &Plan) -> Option<Failure> {
        let reports = &self.space.full_keyspaces;
        if reports.is_empty() {
            return None;
        }
        let limit_at = |replica: &RoutedReplica| reports.get(&replica.node)?.get(&keyspace).copied();
        let has_local = plan.replicas.iter().any(|replica| replica.local);
        let nearest = || plan.replicas.iter().filter(|replica| replica.local || !has_local);
        let limit = if plan.replicas.iter().any(|replica| limit_at(replica) == Some(KeyspaceLimit::Quota)) {
            KeyspaceLimit::Quota
        } else if 2 * nearest().filter_map(limit_at).count() > nearest().count() {
            KeyspaceLimit::Margin
        } else {
            return None;
        };
        let keyspace = self.ring.as_ref()?.record().keyspace_by_id(keyspace)?.name.clone();
        Some(Objection::KeyspaceFull { keyspace, limit }.into())
    }

    /// The adopted ring version, or 0 without a record.
    pub fn ring_version(&self) -> RingVersion {
        self.ring.as_ref().map_or(RingVersion(0), |ring| ring.record().ring_version)
    }

    /// The state by which a node is ranked. A node that stutters counts as suspect, even for itself, so that
    /// all coordinators choose the same executors and proposers.
    pub fn peer_state(&self, node: &NodeId) -> PeerState {
        match self.gossip_state(node) {
            PeerState::Alive if self.stuttering.contains(node) => PeerState::Suspect,
            state => state,
        }
    }

    /// A node's gossip state. A member that gossip has not reported yet counts as suspect.
    #[inline]
    fn gossip_state(&self, node: &NodeId) -> PeerState {
        if *node == self.config.me {
            return PeerState::Alive;
        }
        if let Some(state) = self.peers.get(node) {
            return *state;
        }
        // A removed node stays in replica sets until its replicas have been moved.
        if self.ring.is_none() || self.is_member(node) { PeerState::Suspect } else { PeerState::Dead }
    }

    /// Whether the adopted ring record lists the node.
    pub fn is_member(&self, node: &NodeId) -> bool {
        self.ring.as_ref().is_some_and(|ring| ring.record().entry(node).is_some())
    }

    /// Whether the node has left the cluster for good.
    pub fn is_removed(&self, node: &NodeId) -> bool {
        self.ring.as_ref().is_some_and(|ring| ring.record().has_removed(node))
    }

    pub fn is_dead(&self, node: &NodeId) -> bool {
        self.gossip_state(node) == PeerState::Dead
    }

    /// The failure for a request whose level the live replicas cannot meet.
    pub fn unavailable(&self, plan: &Plan) -> Failure {
        let alive = plan.current_replicas().filter(|node| !self.is_dead(node)).count();
        Failure::Unavailable { needed: plan.needed(), alive: count_u32(alive) }
    }

    /// Addresses a partition in the highest known GC generation.
    pub fn place(&self, keyspace: KeyspaceId, plan: &Plan) -> KeyLocation {
        KeyLocation { keyspace, partition: plan.partition, gc_generation: self.gc_generation }
    }

    /// The highest known GC generation.
    pub fn gc_generation(&self) -> GcGeneration {
        self.gc_generation
    }

    pub fn learn_gc_generation(&mut self, gc_generation: GcGeneration) {
        self.gc_generation = self.gc_generation.max(gc_generation);
    }

    /// The hybrid logical clock, which replies carry.
    pub fn clock(&self) -> Hlc {
        self.clock
    }

    /// Advances the hybrid logical clock to the wall clock.
    pub fn advance_clock(&mut self, wall_ms: u64) {
        self.wall_ms = wall_ms;
        if self.clock.ms() > self.latest_ms() {
            // No accepted timestamp is that far ahead, so the wall clock was wrong and has been corrected.
            self.clock = Hlc::default();
        }
        self.clock = self.clock.max(Hlc::from_ms(wall_ms));
    }

    /// Advances the clock to `stamp`, unless that is too far ahead. The client's next write is then issued
    /// after it.
    pub fn learn_stamp(&mut self, stamp: Hlc) {
        if stamp.ms() <= self.latest_ms() {
            self.clock = self.clock.max(stamp);
        }
    }

    /// Issues a timestamp after `stamp` and after all earlier ones. `None` if `stamp` is too far ahead.
    pub fn stamp_after(&mut self, stamp: Hlc) -> Option<Hlc> {
        self.learn_stamp(stamp);
        self.clock = self.clock.tick(self.wall_ms);
        (self.clock > stamp).then_some(self.clock)
    }

    /// Records that a client was asked to reissue a write at this time.
    pub fn note_requested(&mut self, ms: u64) {
        self.requested_ms = self.requested_ms.max(ms);
    }

    /// Refuses a timestamp that is too far ahead of the wall clock, unless it may have been requested.
    pub fn check_not_ahead(&self, stamp: Hlc) -> Result<(), Failure> {
        let latest_ms = self.latest_ms().max(self.requested_ms.saturating_add(self.config.max_drift_ms));
        if stamp.ms() <= latest_ms { Ok(()) } else { Err(Failure::BadClock { node_ms: self.wall_ms }) }
    }

    /// The latest acceptable timestamp.
    fn latest_ms(&self) -> u64 {
        self.wall_ms.saturating_add(self.config.max_drift_ms)
    }

    /// Sends a request to a node's replica actor.
    #[inline]
    pub fn ask(&self, node: NodeId, header: RequestHeader, request: ReplicaRequest, out: &mut Outbox) {
        let slot = u32::from(request.partition().0);
        let to = Address { node, role: Role::Replica, slot };
        out.send(self.envelope(to, header, Body::Replicate(request)));
    }

    /// Sends a request to a node's coordinator.
    pub fn forward(&self, node: NodeId, header: RequestHeader, body: Body, out: &mut Outbox) {
        let to = Address { node, role: Role::Coordinator, slot: 0 };
        out.send(self.envelope(to, header, body));
    }

    /// Sends a latency probe on behalf of a read, which does not use or await the reply.
    pub fn probe(
        &mut self,
        node: NodeId,
        header: RequestHeader,
        place: KeyLocation,
        key: &Key,
        now: Tick,
        out: &mut Outbox,
    ) {
        if let Some(us) = self.probes.ask(node, header.op, now) {
            self.latency.sample(node, us);
        }
        let request = ReplicaRequest::ReadState { place, key: key.clone(), want: ReadMode::Digest };
        self.ask(node, RequestHeader { attempt: Attempt::PROBE, ..header }, request, out);
        out.count(Count::ExtraRequest { hedge: false });
    }

    /// The ID that replies to a request with this header carry.
    pub fn op_id(&self, header: RequestHeader) -> OpId {
        OpId { generation: self.config.generation, seq: header.seq() }
    }

    pub fn envelope(&self, to: Address, header: RequestHeader, body: Body) -> Envelope {
        Envelope {
            from: self.address(),
            to,
            op: self.op_id(header),
            ring_version: header.epoch,
            deadline: header.deadline,
            body,
        }
    }
}

/// The header of an operation's requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestHeader {
    pub op: OpNumber,
    pub attempt: Attempt,
    /// The key's epoch. Replicas refuse any other.
    pub epoch: RingVersion,
    pub deadline: Tick,
}

impl Attempt {
    /// Marks latency probes. No operation makes this many attempts.
    pub const PROBE: Attempt = Attempt(u8::MAX);
    /// Marks the asynchronous writes that this node relays.
    pub const RELAYED: Attempt = Attempt(u8::MAX - 1);
    /// Marks the probes that precede updates.
    pub const PRESENCE: Attempt = Attempt(u8::MAX - 2);
    /// Marks the requests that arm a ticket.
    pub const ARMING: Attempt = Attempt(u8::MAX - 3);
    /// The first attempt of the read that confirms an unread put. The put's own attempts stay below it.
    pub const CONFIRMING: Attempt = Attempt(224);

    /// Never saturates in practice, since mint attempts, retries and restarts are bounded.
    pub fn next(self) -> Attempt {
        Attempt(self.0.saturating_add(1))
    }
}

impl RequestHeader {
    fn seq(self) -> u64 {
        self.op << ATTEMPT_BITS | u64::from(self.attempt.0)
    }
}

/// Splits a reply's sequence number into operation and attempt.
pub(crate) fn split_seq(seq: u64) -> (OpNumber, Attempt) {
    let [low, ..] = seq.to_le_bytes();
    (seq >> ATTEMPT_BITS, Attempt(low))
}

/// The time by which to reply: shortly before the requester's deadline.
pub(crate) fn answer_by(now: Tick, deadline: Tick) -> Tick {
    let deadline = deadline.min(now.plus_ms(OPERATION_MS_MAX));
    let left_us = deadline.since_us(now);
    now.plus_us(left_us - (left_us / 8).min(MARGIN_US_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::ring::DcName;

    #[test]
    fn answers_leave_a_little_before_the_deadline() {
        let table = [(0, 1_000_000, 995_000), (0, 8_000, 7_000), (500, 500, 500), (900, 500, 900)];
        for (now, deadline, expected) in table {
            assert_eq!(answer_by(Tick(now), Tick(deadline)), Tick(expected), "{now} {deadline}");
        }
        assert_eq!(answer_by(Tick(0), Tick(u64::MAX)), Tick(60_000_000 - 5_000));
    }

    #[test]
    fn clock_follows_near_timestamps_and_a_corrected_wall_clock() {
        let mut view = View::new(Config::new(NodeId([1; 16]), DcName::new("dc1").unwrap(), 0, 0));
        let hour_ms = 3_600_000;
        view.advance_clock(2 * hour_ms - 10);
        view.learn_stamp(Hlc::from_ms(2 * hour_ms + 500));
        assert_eq!(view.clock().ms(), 2 * hour_ms + 500);
        view.learn_stamp(Hlc::from_ms(3 * hour_ms));
        assert_eq!(view.clock().ms(), 2 * hour_ms + 500, "a timestamp far ahead comes from a wrong clock");
        view.advance_clock(hour_ms);
        assert_eq!(view.clock().ms(), hour_ms);
    }

    #[test]
    fn sequence_number_encodes_operation_and_attempt() {
        let header = RequestHeader { op: 7, attempt: Attempt(9), epoch: RingVersion(1), deadline: Tick(0) };
        assert_eq!(split_seq(header.seq()), (7, Attempt(9)));
    }
}
