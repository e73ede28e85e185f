//! Hinted handoff: delivers the writes that this node accepted as a fallback node.
//!
//! A hint is an ordinary keyspace partition in the store of a node that is not one of its replicas. This
//! state machine therefore moves no data. It asks each replica to repair itself from the hint, as in
//! anti-entropy, and has the hint dropped once all have done so. Its progress is not stored: after a restart,
//! the replicas compare again.
//!
//! Invariant (I-18): a hint is dropped only if every replica fetched it after its last write. The shard
//! rechecks the log position.
//!
//! Source: DeCandia et al., "Dynamo" (2007), 4.6.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod handoff;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Count, Event, Fact, HintedTrees, Machine, Now, Outbox, Peers};
use anser_model::merkle::TreeId;
use anser_model::ring::Record;
use anser_model::{NodeId, RingVersion};
use anser_proto::gossip::PeerState;
use anser_proto::sync::{DROPS_MAX, SyncReply, SyncRequest, TreeName};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick, Version};
use handoff::Handover;

/// Most concurrent handoffs, so that they do not crowd out client requests.
const ACTIVE_MAX: usize = 16;
/// First and longest timeout of a handoff. It starts short because the reply may be lost, and doubles after
/// each timeout. Data merged before a timeout is kept.
const CATCH_UP_MS: u64 = 4_000;
const CATCH_UP_MS_MAX: u64 = 64_000;
/// Timeout for a shard to drop hints.
const DROP_MS: u64 = 10_000;
/// Interval between passes over all hints.
const PAUSE_MS: u64 = 500;

/// A request that awaits its reply.
#[derive(Clone, Copy, Debug)]
enum Asked {
    /// A replica fetches a hint whose latest change was at log position `mark`.
    CatchUp { tree: TreeId, replica: NodeId, mark: u64 },
    /// A local shard drops delivered hints.
    Drop,
}

/// The state machine that schedules hinted handoff.
#[derive(Debug)]
pub struct HintStore {
    me: NodeId,
    generation: u32,
    cluster_speaks: Version,
    record: Option<Arc<Record>>,
    alive: BTreeSet<NodeId>,
    shards: BTreeMap<u32, Arc<HintedTrees>>,
    handovers: BTreeMap<TreeId, Handover>,
    /// The handoffs that remain in the current pass.
    gc_generation: Vec<(TreeId, NodeId)>,
    next_round: Tick,
    asked: BTreeMap<u64, (Asked, Tick)>,
    last: u64,
    /// The pending hints per replica, as last reported to the metrics.
    told: BTreeMap<NodeId, u64>,
}

impl HintStore {
    /// Creates the hint store of node `me`, for the given actor generation.
    pub fn new(me: NodeId, generation: u32) -> HintStore {
        HintStore {
            me,
            generation,
            cluster_speaks: Version::ONE,
            record: None,
            alive: BTreeSet::new(),
            shards: BTreeMap::new(),
            handovers: BTreeMap::new(),
            gc_generation: Vec::new(),
            next_round: Tick(0),
            asked: BTreeMap::new(),
            last: 0,
            told: BTreeMap::new(),
        }
    }

    /// The replicas that a hint is for, including an incoming one during a move.
    fn replicas(&self, tree: TreeId) -> BTreeSet<NodeId> {
        let Some(record) = &self.record else { return BTreeSet::new() };
        let keyspace = record.keyspace_by_id(tree.keyspace);
        let rows = keyspace.into_iter().flat_map(|known| record.rows(&known.replicas, tree.partition));
        rows.flatten().map(|site| site.node).collect()
    }

    /// Updates the handoffs to match the hints that the shards hold.
    fn follow(&mut self) {
        let held: BTreeMap<TreeId, u64> =
            self.shards.values().flat_map(|trees| trees.iter()).map(|(tree, lsn)| (*tree, lsn.0)).collect();
        self.handovers.retain(|tree, _| held.contains_key(tree));
        for (tree, mark) in held {
            self.handovers.entry(tree).or_default().changed(mark);
        }
    }

    fn on_peers(&mut self, now: Now, peers: &Peers) {
        let alive = peers.iter().filter(|(_, peer)| peer.state == PeerState::Alive).map(|(node, _)| *node);
        let before = core::mem::replace(&mut self.alive, alive.collect());
        if self.alive.iter().any(|node| !before.contains(node)) {
            // Serve a returning node immediately.
            self.next_round = self.next_round.min(now.tick);
        }
        // Free the slots of replicas that went down.
        let alive = &self.alive;
        self.asked.retain(|_, (asked, _)| match asked {
            Asked::CatchUp { replica, .. } => alive.contains(replica),
            Asked::Drop => true,
        });
    }

    fn on_message(&mut self, now: Now, envelope: Envelope, out: &mut Outbox) {
        let Envelope { from, to, op, deadline, body, .. } = envelope;
        if body.is_request() {
            // The hint store serves no requests.
            let body = Body::Refused(Refusal::NotAllowed);
            out.send(Envelope { from: to, to: from, op, step: self.step(), deadline, body });
            return;
        }
        let is_answer =
            matches!(body, Body::Synced(_) | Body::Refused(_)) && op.generation == self.generation;
        let Some((asked, _)) = self.asked.get(&op.seq).copied().filter(|_| is_answer) else { return };
        match asked {
            Asked::CatchUp { tree, replica, mark } if replica == from.node => {
                self.asked.remove(&op.seq);
                if let Body::Synced(SyncReply::CaughtUp { keys, .. }) = body {
                    if let Some(handover) = self.handovers.get_mut(&tree) {
                        handover.read_by(replica, mark);
                    }
                    out.count(Count::HintsDelivered { keys });
                }
            }
            Asked::Drop if from.node == self.me => {
                self.asked.remove(&op.seq);
            }
            Asked::CatchUp { .. } | Asked::Drop => {}
        }
        self.go_on(now, out);
    }

    fn step(&self) -> RingVersion {
        self.record.as_ref().map_or(RingVersion(0), |record| record.step)
    }

    fn is_idle(&self) -> bool {
        self.cluster_speaks < Version::TWO || self.record.is_none() || self.handovers.is_empty()
    }

    /// Starts a pass if one is due, and as many of its handoffs as there are free slots.
    fn go_on(&mut self, now: Now, out: &mut Outbox) {
        if self.is_idle() {
            return;
        }
        if self.gc_generation.is_empty() && self.next_round <= now.tick {
            self.next_round = now.tick.plus_ms(PAUSE_MS);
            self.drop_read(now, out);
            self.gc_generation = self.unread();
            self.tell_pending(out);
        }
        while self.asked.len() < ACTIVE_MAX
            && let Some((tree, replica)) = self.gc_generation.pop()
        {
            self.catch_up(now, tree, replica, out);
        }
    }

    /// The handoffs to live replicas that are needed and not in flight.
    fn unread(&self) -> Vec<(TreeId, NodeId)> {
        let reads = |(asked, _): &(Asked, Tick)| match asked {
            Asked::CatchUp { tree, replica, .. } => Some((*tree, *replica)),
            Asked::Drop => None,
        };
        let reading: BTreeSet<(TreeId, NodeId)> = self.asked.values().filter_map(reads).collect();
        let lacks = |(tree, handover): (&TreeId, &Handover)| {
            let replicas = self.replicas(*tree).into_iter();
            let lacking = replicas.filter(|node| self.alive.contains(node) && !handover.is_read_by(node));
            let lacking = lacking.map(|node| (*tree, node)).filter(|pair| !reading.contains(pair));
            lacking.collect::<Vec<_>>()
        };
        self.handovers.iter().flat_map(lacks).collect()
    }

    fn catch_up(&mut self, now: Now, tree: TreeId, replica: NodeId, out: &mut Outbox) {
        let Some(handover) = self.handovers.get(&tree) else { return };
        let (mark, times) = (handover.mark(), handover.times_late(&replica));
        let ms = CATCH_UP_MS.saturating_mul(1 << times.min(16)).min(CATCH_UP_MS_MAX);
        let to = Address { node: replica, role: Role::Replica, slot: u32::from(tree.partition.0) };
        let request = SyncRequest::CatchUp { tree: name_of(tree), with: self.me };
        self.ask(now, to, ms, (request, Asked::CatchUp { tree, replica, mark }), out);
    }

    /// Asks the shards to drop the hints that all replicas have fetched.
    fn drop_read(&mut self, now: Now, out: &mut Outbox) {
        for (shard, trees) in self.shards.clone() {
            let is_read = |tree: &TreeId| {
                let handover = self.handovers.get(tree)?;
                let is_read = self.replicas(*tree).iter().all(|node| handover.is_read_by(node));
                is_read.then(|| (name_of(*tree), handover.mark()))
            };
            let trees: Vec<(TreeName, u64)> = trees.keys().filter_map(is_read).take(DROPS_MAX).collect();
            if !trees.is_empty() {
                // Slots are partition numbers, and partition `n` belongs to shard `n`.
                let to = Address { node: self.me, role: Role::Replica, slot: shard };
                self.ask(now, to, DROP_MS, (SyncRequest::DropHinted { trees }, Asked::Drop), out);
            }
        }
    }

    fn ask(
        &mut self,
        now: Now,
        to: Address,
        ms: u64,
        (request, asked): (SyncRequest, Asked),
        out: &mut Outbox,
    ) {
        self.last += 1;
        let until = now.tick.plus_ms(ms);
        out.send(Envelope {
            from: Address { node: self.me, role: Role::Hints, slot: 0 },
            to,
            op: OpId { generation: self.generation, seq: self.last },
            step: self.step(),
            deadline: until,
            body: Body::Sync(request),
        });
        self.asked.insert(self.last, (asked, until));
    }

    /// Reports the pending hints of each replica whose count has changed.
    fn tell_pending(&mut self, out: &mut Outbox) {
        let mut pending: BTreeMap<NodeId, u64> = self.told.keys().map(|node| (*node, 0)).collect();
        for (tree, handover) in &self.handovers {
            for node in self.replicas(*tree).into_iter().filter(|node| !handover.is_read_by(node)) {
                *pending.entry(node).or_default() += 1;
            }
        }
        for (target, copies) in &pending {
            if self.told.get(target) != Some(copies) {
                out.count(Count::HintsPending { target: *target, copies: *copies });
            }
        }
        self.told = pending;
    }
}

fn name_of(tree: TreeId) -> TreeName {
    TreeName { partition: tree.partition, keyspace: tree.keyspace }
}

impl Machine for HintStore {
    fn handle(&mut self, now: Now, event: Event, out: &mut Outbox) {
        match event {
            Event::Message(envelope) => return self.on_message(now, envelope, out),
            Event::Fact(Fact::RingAdopted(record)) => self.record = Some(record),
            Event::Fact(Fact::PeersChanged(peers)) => self.on_peers(now, &peers),
            Event::Fact(Fact::ClusterSpeaks(version)) => self.cluster_speaks = version,
            Event::Fact(Fact::HintsChanged { shard, trees, .. }) => {
                self.shards.insert(shard, trees);
                self.follow();
                self.tell_pending(out);
            }
            Event::Fact(_) | Event::Own(_) => return,
        }
        self.go_on(now, out);
    }

    fn next_timeout(&self) -> Option<(Tick, &'static str)> {
        let late = self.asked.values().map(|(_, until)| (*until, "late"));
        let gc_generation =
            (!self.is_idle() && self.gc_generation.is_empty()).then_some((self.next_round, "round"));
        late.chain(gc_generation).min()
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        let late = self.asked.extract_if(.., |_, (_, until)| *until <= now.tick);
        for (_, (asked, _)) in late.collect::<Vec<_>>() {
            if let Asked::CatchUp { tree, replica, .. } = asked
                && let Some(handover) = self.handovers.get_mut(&tree)
            {
                handover.was_late(replica);
            }
        }
        self.go_on(now, out);
    }
}
