//! One attempt at a cut: it counts the shards, has them hold, resumes them, and collects their confirmations.
//!
//! Invariant (I-160): a pin counts only if its shard answered before the first `Resume` was sent, and then
//! confirmed that it had held ever since. All counted holds therefore include that instant, the cut. No clock
//! is involved: the timers only bound how long writes wait.
//!
//! Deliberately absent: retries. A request that is refused or lost leaves one shard out, and the client
//! repeats an attempt that fails.

use super::shards::{PinnedShard, Shards};
use super::tally::PinTally;
use super::{Request, notify, outcome, release_uncounted};
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, View};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec;
use alloc::vec::Vec;
use anser_model::{KeyspaceId, NodeId, PartitionId, RingVersion};
use anser_proto::client::Failure;
use anser_proto::queries::pin::{HOLD_US_MAX, PinAction, PinContents, PinObstacle, PinReply};
use anser_proto::queries::snapshot::{NoCut, SnapshotReply};
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Address, Body, Tick};

/// Longest wait for the nodes' numbers of shards. No write waits meanwhile.
const COUNT_WAIT_US_MAX: u64 = 1_000_000;
/// Longest wait for a quorum of holds. The rest of a hold's time is for `Resume` to arrive.
const HOLD_WAIT_US_MAX: u64 = HOLD_US_MAX / 4 * 3;
/// How long the cut waits for further shards. Their pins let the snapshot survive the loss of a node.
const SURPLUS_WAIT_US: u64 = 25_000;
/// The cut waits for the round trip to another data centre that it does not need only up to this time.
const REMOTE_WAIT_US_MAX: u64 = 200_000;
/// How long the reply waits for further confirmations. No write waits meanwhile.
const CONFIRMATION_WAIT_US: u64 = 500_000;
/// Most ring records by which one attempt counts.
const TALLIES_MAX: usize = 4;

/// The attempt numbers that tell the replies of the three phases apart.
const COUNT: Attempt = Attempt(0);
const HOLD: Attempt = Attempt(1);
const RESUME: Attempt = Attempt(2);

#[derive(Debug)]
enum Phase {
    /// These nodes have yet to report their numbers of shards.
    Counting {
        awaited: BTreeSet<NodeId>,
    },
    Holding,
    /// The cut was at this Unix time.
    Confirming {
        time_ms: u64,
    },
}

#[derive(Debug)]
pub(crate) struct Take {
    op: OpNumber,
    answer_by: Tick,
    keyspaces: Vec<KeyspaceId>,
    phase: Phase,
    phase_began: Tick,
    /// The phase ends at this time, unless all its answers arrive earlier.
    phase_ends: Tick,
    shards: Shards,
    /// The first is by the ring record at the start. Another is added when a shard has a later record.
    tallies: Vec<PinTally>,
    /// The latest ring version of any pin.
    pinned_version: RingVersion,
    /// The longest round trip to a node in another data centre.
    remote_us: u64,
    declined: Option<(NodeId, PinObstacle)>,
}

impl Take {
    /// Asks the live replicas of the keyspaces for their numbers of shards.
    pub fn start(
        op: OpNumber,
        answer_by: Tick,
        keyspaces: Vec<KeyspaceId>,
        cx: &mut Cx<'_>,
    ) -> Result<(Take, Progress), Failure> {
        let record = cx.view.ring.as_ref().ok_or(Failure::NotReady)?.record();
        let tally = PinTally::new(record, &keyspaces).ok_or(Failure::UnknownKeyspace)?;
        let mut awaited = tally.nodes();
        awaited.retain(|node| !cx.view.is_dead(node));
        let now = cx.now.tick;
        let phase_ends = now.plus_us(COUNT_WAIT_US_MAX.min(answer_by.since_us(now) / 3));
        let request = Request { op, attempt: COUNT, deadline: phase_ends };
        for node in &awaited {
            request.send(*node, PartitionId(0), PinAction::CountShards, cx);
        }
        let mut take = Take {
            op,
            answer_by,
            keyspaces,
            phase: Phase::Counting { awaited },
            phase_began: now,
            phase_ends,
            shards: Shards::default(),
            tallies: vec![tally],
            pinned_version: RingVersion::default(),
            remote_us: 0,
            declined: None,
        };
        let progress = take.advance(cx);
        Ok((take, progress))
    }
}

impl OpMachine for Take {
    fn wakes_at(&self) -> Tick {
        self.phase_ends
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        match input {
            Input::Answer(from, attempt, body) => self.on_answer(from, attempt, body, cx),
            Input::Deaths => self.on_deaths(cx.view),
            Input::Timeout if cx.now.tick < self.phase_ends => return Progress::Wait,
            // A shard that loses data ends its pins itself.
            Input::Timeout | Input::Ring | Input::Loss(_) => {}
        }
        self.advance(cx)
    }
}

impl Take {
    fn on_answer(&mut self, from: Address, attempt: Attempt, body: Body, cx: &mut Cx<'_>) {
        let reply = match body {
            Body::Replicated(ReplicaReply::Pin(reply)) => Some(reply),
            _ => None,
        };
        match (&mut self.phase, attempt, reply) {
            (_, HOLD, Some(PinReply::Held(held))) => self.on_held(from, held, cx),
            (Phase::Counting { awaited }, COUNT, reply) => {
                if awaited.remove(&from.node)
                    && let Some(PinReply::Shards(count)) = reply
                {
                    self.on_count(from.node, count, cx);
                }
            }
            (Phase::Holding, HOLD, reply) => {
                if self.shards.take_awaited(from).is_some()
                    && let Some(PinReply::Declined(obstacle)) = reply
                    // An obstacle that lasts tells the operator more.
                    && self.declined.is_none_or(|(_, known)| known == PinObstacle::Busy)
                {
                    self.declined = Some((from.node, obstacle));
                }
            }
            (Phase::Confirming { .. }, RESUME, reply) => {
                if let Some(shard) = self.shards.take_awaited(from) {
                    shard.is_confirmed = reply == Some(PinReply::Kept);
                }
            }
            _ => {}
        }
    }

    fn on_count(&mut self, node: NodeId, count: u16, cx: &Cx<'_>) {
        let Some(ring) = &cx.view.ring else { return };
        // Further shards have no partition.
        self.shards.add(node, count.min(ring.record().partitions));
        if !ring.is_local(&node) {
            self.remote_us = cx.now.tick.since_us(self.phase_began);
        }
    }

    fn on_held(&mut self, from: Address, held: Box<PinContents>, cx: &mut Cx<'_>) {
        let known = self.shards.sender(from).and_then(|(_, shard)| shard.pin());
        if known.is_some_and(|pin| pin.token == held.token) {
            return;
        }
        let is_before_cut = matches!(self.phase, Phase::Holding);
        let shard = if is_before_cut { self.shards.take_awaited(from) } else { None };
        // A hold that is reported after the cut may have begun after it.
        let Some(shard) = shard else { return release_uncounted(from, held.token, cx) };
        self.pinned_version = self.pinned_version.max(held.ring_version);
        self.tallies.iter_mut().for_each(|tally| tally.distinguish(&held));
        shard.held = Some(held);
    }

    fn on_deaths(&mut self, view: &View) {
        match &mut self.phase {
            Phase::Counting { awaited } => awaited.retain(|node| !view.is_dead(node)),
            Phase::Holding | Phase::Confirming { .. } => self.shards.give_up_on(|node| view.is_dead(node)),
        }
    }

    /// Ends the current phase if it has its answers or its time is over.
    fn advance(&mut self, cx: &mut Cx<'_>) -> Progress {
        match self.phase {
            Phase::Counting { ref awaited } if awaited.is_empty() || cx.now.tick >= self.phase_ends => {
                self.hold(cx)
            }
            Phase::Counting { .. } => Progress::Wait,
            Phase::Holding => self.advance_holding(cx),
            Phase::Confirming { time_ms } => self.advance_confirming(time_ms, cx),
        }
    }

    /// Has the shards hold, unless that would stop writes for a cut that cannot succeed.
    fn hold(&mut self, cx: &mut Cx<'_>) -> Progress {
        if !self.tallies.iter().any(|tally| tally.is_possible_with(|node| self.shards.has_node(node))) {
            return self.fail(cx);
        }
        let now = cx.now.tick;
        self.phase = Phase::Holding;
        self.phase_began = now;
        self.phase_ends = now.plus_us(HOLD_WAIT_US_MAX.min(self.answer_by.since_us(now) / 2));
        let request = Request { op: self.op, attempt: HOLD, deadline: self.phase_ends };
        for shard in self.shards.iter() {
            request.send(shard.node, shard.partition, PinAction::Hold(self.keyspaces.clone()), cx);
        }
        Progress::Wait
    }

    fn advance_holding(&mut self, cx: &mut Cx<'_>) -> Progress {
        let now = cx.now.tick;
        self.follow_ring(cx.view);
        let has_quorums = self.complete_tally(|shard| shard.held.is_some()).is_some();
        let awaits_ring = !has_quorums && self.is_behind_a_pin();
        if has_quorums || !self.shards.awaits_any() {
            let remote_answers_at = self.phase_began.plus_us(self.remote_us.min(REMOTE_WAIT_US_MAX));
            self.phase_ends = self.phase_ends.min(now.max(remote_answers_at).plus_us(SURPLUS_WAIT_US));
        }
        if now < self.phase_ends && (self.shards.awaits_any() || awaits_ring) {
            return Progress::Wait;
        }
        if has_quorums { self.resume(cx) } else { self.fail(cx) }
    }

    /// Whether some pin has a later ring record than every tally.
    fn is_behind_a_pin(&self) -> bool {
        self.tallies.iter().all(|tally| tally.ring_version() < self.pinned_version)
    }

    /// Also counts by the coordinator's current ring record, if some pin needs that.
    fn follow_ring(&mut self, view: &View) {
        let Some(record) = view.ring.as_ref().map(|ring| ring.record()) else { return };
        let is_new = self.tallies.iter().all(|tally| tally.ring_version() < record.ring_version);
        if !is_new || !self.is_behind_a_pin() || self.tallies.len() >= TALLIES_MAX {
            return;
        }
        let Some(mut tally) = PinTally::new(record, &self.keyspaces) else { return };
        self.shards.iter().filter_map(|shard| shard.held.as_ref()).for_each(|held| tally.distinguish(held));
        self.tallies.push(tally);
    }

    /// The index of the latest tally in which every partition has a quorum.
    fn complete_tally(&mut self, is_eligible: fn(&PinnedShard) -> bool) -> Option<usize> {
        self.tallies.iter_mut().rposition(|tally| tally.is_complete(&self.shards, is_eligible))
    }

    /// Makes the cut.
    fn resume(&mut self, cx: &mut Cx<'_>) -> Progress {
        self.phase = Phase::Confirming { time_ms: cx.now.wall_ms };
        self.phase_began = cx.now.tick;
        self.phase_ends = self.answer_by;
        self.tallies.iter_mut().for_each(PinTally::recount);
        self.shards.await_holders();
        let request = Request { op: self.op, attempt: RESUME, deadline: self.answer_by };
        for pin in self.shards.iter().filter_map(PinnedShard::pin) {
            request.send(pin.node, pin.partition, PinAction::Resume(pin.token), cx);
        }
        Progress::Wait
    }

    fn advance_confirming(&mut self, time_ms: u64, cx: &mut Cx<'_>) -> Progress {
        let now = cx.now.tick;
        self.follow_ring(cx.view);
        let complete = self.complete_tally(|shard| shard.is_confirmed);
        if complete.is_some() {
            self.phase_ends = self.phase_ends.min(now.plus_us(CONFIRMATION_WAIT_US));
        }
        if now < self.phase_ends && self.shards.awaits_any() {
            return Progress::Wait;
        }
        let Some(tally) = complete.and_then(|index| self.tallies.get(index)) else { return self.fail(cx) };
        let cut = tally.cut(&self.shards, time_ms);
        self.release(|shard| !shard.is_confirmed, cx);
        Progress::Done(outcome(SnapshotReply::Taken(cut)))
    }

    fn fail(&self, cx: &mut Cx<'_>) -> Progress {
        self.release(|_| true, cx);
        let why = self.declined.map_or(NoCut::NoQuorum, |(node, obstacle)| NoCut::Declined(node, obstacle));
        Progress::Done(outcome(SnapshotReply::NotTaken(why)))
    }

    fn release(&self, is_released: fn(&PinnedShard) -> bool, cx: &mut Cx<'_>) {
        for pin in self.shards.iter().filter(|shard| is_released(shard)).filter_map(PinnedShard::pin) {
            notify(pin, PinAction::Release, cx);
        }
    }
}
