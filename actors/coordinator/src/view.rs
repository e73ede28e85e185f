//! What the coordinator knows of the world beyond its operations: ring, peers, rounds, latencies, time.

use crate::config::{Config, MARGIN_US_MAX, OPERATION_MS_MAX};
use crate::latency::{HedgeBudget, Latency};
use crate::pace::Paces;
use crate::route::{Plan, Ring};
use crate::timers::OpNumber;
use alloc::sync::Arc;
use anser_machine::{Now, Outbox, Peers, Random};
use anser_model::{GcGeneration, Hlc, KeyspaceId, NodeId, RingVersion, Token};
use anser_proto::client::{Failure, Outcome};
use anser_proto::gossip::PeerState;
use anser_proto::replicate::{Place, ReplicaRequest};
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick, Version};

/// Bits of an operation's wire number that tell its requests' generation.
const GENERATION_BITS: u32 = 8;

/// Whether an operation goes on.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// It waits for answers or time.
    Wait,
    /// It is over.
    Done(Outcome),
}

impl Verdict {
    /// It is over, without success.
    pub fn failed(failure: Failure) -> Verdict {
        Verdict::Done(Outcome::Failed(failure))
    }
}

/// One step of the machine, as operations see it.
pub(crate) struct Turn<'a> {
    pub view: &'a mut View,
    pub now: Now,
    pub out: &'a mut Outbox,
}

/// Which requests of an operation an answer belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Generation(pub u8);

/// What the coordinator knows.
#[derive(Debug)]
pub(crate) struct View {
    pub config: Config,
    pub ring: Option<Ring>,
    pub peers: Arc<Peers>,
    pub latency: Latency,
    pub hedges: HedgeBudget,
    pub paces: Paces,
    pub random: Random,
    /// The highest that a copy told: all follow it.
    gc_generation: GcGeneration,
    clock: Hlc,
    /// The wall clock, in milliseconds since 1970, as the present step has it.
    wall_ms: u64,
    /// What all members speak.
    version: Version,
}

impl View {
    /// Before anything is known.
    pub fn new(config: Config) -> View {
        View {
            ring: None,
            peers: Arc::new(Peers::new()),
            latency: Latency::default(),
            hedges: HedgeBudget::new(config.hedge_per_mille),
            paces: Paces::default(),
            random: Random::new(config.seed),
            gc_generation: GcGeneration(0),
            clock: Hlc::default(),
            wall_ms: 0,
            version: Version::ONE,
            config,
        }
    }

    /// This coordinator's address.
    pub fn address(&self) -> Address {
        Address { node: self.config.me, role: Role::Coordinator, slot: 0 }
    }

    /// The adopted step; 0 before the first.
    pub fn step(&self) -> RingVersion {
        self.ring.as_ref().map_or(RingVersion(0), |ring| ring.record().step)
    }

    /// How a node seems. One that membership has not told of may yet be there.
    pub fn standing(&self, node: &NodeId) -> PeerState {
        if *node == self.config.me {
            return PeerState::Alive;
        }
        if let Some(peer) = self.peers.get(node) {
            return peer.state;
        }
        // One that was removed may hold copies by the ring until others have them.
        let is_member = |ring: &Ring| ring.record().entry(node).is_some();
        if self.ring.as_ref().is_none_or(is_member) { PeerState::Suspect } else { PeerState::Dead }
    }

    /// Whether a node seems dead.
    pub fn is_dead(&self, node: &NodeId) -> bool {
        match self.standing(node) {
            PeerState::Alive | PeerState::Suspect => false,
            PeerState::Dead => true,
        }
    }

    /// Where a key is, in the round that copies are known to be in.
    pub fn place(&self, keyspace: KeyspaceId, plan: &Plan) -> Place {
        Place { keyspace, partition: plan.partition, gc_generation: self.gc_generation }
    }

    /// A copy told its round.
    pub fn learn_round(&mut self, gc_generation: GcGeneration) {
        self.gc_generation = self.gc_generation.max(gc_generation);
    }

    /// The clock's answer for replies.
    pub fn clock(&self) -> Hlc {
        self.clock
    }

    /// Follows the wall clock.
    pub fn follow(&mut self, wall_ms: u64) {
        self.wall_ms = wall_ms;
        if self.clock.ms() > self.latest_ms() {
            // No stamp that was followed took it there: the wall clock was wrong, and is right now.
            self.clock = Hlc::default();
        }
        self.clock = self.clock.max(Hlc::from_ms(wall_ms));
    }

    /// Follows a stamp that is not too far ahead of the wall clock: a client that is answered issues its next write after it.
    pub fn learn_stamp(&mut self, stamp: Hlc) {
        if stamp.ms() <= self.latest_ms() {
            self.clock = self.clock.max(stamp);
        }
    }

    /// How far stamps may be ahead.
    fn latest_ms(&self) -> u64 {
        self.wall_ms.saturating_add(self.config.max_drift_ms)
    }

    /// All members speak this version.
    pub fn learn_version(&mut self, version: Version) {
        self.version = self.version.max(version);
    }

    /// Whether a blind write supersedes what is older, and not what is present: every member knows that rule.
    pub fn supersedes_by_age(&self) -> bool {
        self.version >= Version::TWO
    }

    /// Whether members take copies for replicas that are away: every one knows how to hand them over.
    pub fn knows_fallbacks(&self) -> bool {
        self.version >= Version::TWO
    }

    /// A token, in the form that all members read.
    pub fn token(&self, token: Token) -> Token {
        if self.version >= Version::TWO { token } else { token.of_version_1() }
    }

    /// Asks a node's copy of a partition.
    pub fn ask(&self, node: NodeId, asking: Asking, request: ReplicaRequest, out: &mut Outbox) {
        let slot = u32::from(request.partition().0);
        let to = Address { node, role: Role::Replica, slot };
        out.send(self.envelope(to, asking, Body::Replicate(request)));
    }

    /// An envelope to another actor for one of its operations.
    pub fn envelope(&self, to: Address, asking: Asking, body: Body) -> Envelope {
        Envelope {
            from: self.address(),
            to,
            op: OpId { generation: self.config.generation, seq: asking.seq() },
            step: asking.epoch,
            deadline: asking.deadline,
            body,
        }
    }
}

/// As what an operation asks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asking {
    pub op: OpNumber,
    pub generation: Generation,
    /// That of the key: copies refuse any other.
    pub epoch: RingVersion,
    pub deadline: Tick,
}

impl Generation {
    /// That of questions beside a get, whose answers it does not wait for. No operation gets so far.
    pub const BESIDE: Generation = Generation(u8::MAX);

    /// The one after it. The bounds on attempts, tries and restarts keep it far from the end.
    pub fn next(self) -> Generation {
        Generation(self.0.saturating_add(1))
    }
}

impl Asking {
    fn seq(self) -> u64 {
        self.op << GENERATION_BITS | u64::from(self.generation.0)
    }
}

/// The operation and generation of an answer.
pub(crate) fn addressed(seq: u64) -> (OpNumber, Generation) {
    let [low, ..] = seq.to_le_bytes();
    (seq >> GENERATION_BITS, Generation(low))
}

/// When an operation ends, and when its asker is answered: a little before the asker stops waiting.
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
    fn the_clock_follows_near_stamps_and_a_wall_clock_that_is_set_right() {
        let mut view = View::new(Config::new(NodeId([1; 16]), DcName::new("dc1").unwrap(), 0, 0));
        let hour_ms = 3_600_000;
        view.follow(2 * hour_ms - 10);
        view.learn_stamp(Hlc::from_ms(2 * hour_ms + 500));
        assert_eq!(view.clock().ms(), 2 * hour_ms + 500);
        view.learn_stamp(Hlc::from_ms(3 * hour_ms));
        assert_eq!(
            view.clock().ms(),
            2 * hour_ms + 500,
            "a stamp that is far ahead is somebody's wrong clock"
        );
        view.follow(hour_ms);
        assert_eq!(view.clock().ms(), hour_ms);
    }

    #[test]
    fn a_wire_number_holds_operation_and_generation() {
        let asking = Asking { op: 7, generation: Generation(9), epoch: RingVersion(1), deadline: Tick(0) };
        assert_eq!(addressed(asking.seq()), (7, Generation(9)));
    }
}
