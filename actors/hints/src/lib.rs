//! Hinted handoff: delivers the writes that this node accepted as a fallback node.
//!
//! A hint is an ordinary keyspace partition, or *tree*, in the store of a node that is not one of its
//! replicas. This state machine therefore moves no data:
//!
//! 1. The local shards report their hints, each with its *mark*: the log position of its last write.
//! 2. A regular *pass* asks each live replica that has not fetched that mark to repair itself from this node
//!    (`RepairTree`). The replica compares Merkle trees and pulls the differences, as in anti-entropy.
//! 3. The replica replies once the keys are durable (`TreeRepaired`). It has then fetched the request's mark.
//! 4. When all replicas have fetched the current mark, a pass has the shard drop the hint (`DropHints`).
//!
//! Progress is not stored: after a restart, the replicas compare again.
//!
//! Invariant (I-18): a hint is dropped only if every replica fetched it after its last write. The shard
//! rechecks the log position. A leaving node does not wait for a data centre that is down (`departure.rs`).
//!
//! The same requests serve the full handoff (`full_handoff.rs`), which also covers the node's own replicas.
//!
//! Source: DeCandia et al., "Dynamo" (2007), 4.6.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod departure;
mod full_handoff;
mod handoff;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Count, Event, Fact, HintedTrees, Machine, Now, Outbox, Peers};
use anser_model::merkle::TreeId;
use anser_model::ring::{DcName, Record};
use anser_model::{Hlc, NodeId, RingVersion, backoff};
use anser_proto::client::{ClientReply, ClientRequest, Failure, Outcome};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::sync::{DROPS_MAX, MerkleTreeName, SyncReply, SyncRequest};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick};
use departure::LeavingNode;
use full_handoff::FullHandoff;
use handoff::Handoff;

/// Most concurrent handoffs, so that they do not crowd out client requests.
const ACTIVE_MAX: usize = 16;
/// Most concurrent requests of a full handoff. It has many, and a replica refuses those beyond its budget.
const FULL_ACTIVE_MAX: usize = 4;
/// First and longest timeout of a handoff. It starts short because the reply may be lost, and doubles after
/// each timeout. Data merged before a timeout is kept.
const HANDOFF_MS: u64 = 4_000;
const HANDOFF_MS_MAX: u64 = 64_000;
/// Timeout for a shard to drop hints.
const DROP_MS: u64 = 10_000;
/// Interval between passes over all hints.
const PASS_INTERVAL_MS: u64 = 500;

/// A request that awaits its reply.
#[derive(Clone, Copy, Debug)]
enum Pending {
    /// A replica fetches a hint whose latest change was at log position `mark`.
    CatchUp { tree: TreeId, replica: NodeId, mark: u64 },
    /// A replica fetches a tree for the full handoff that the ring version `asked_at` asked for.
    Fetch { tree: TreeId, replica: NodeId, asked_at: RingVersion },
    /// A local shard drops delivered hints.
    Drop,
}

/// The state machine that schedules hinted handoff.
#[derive(Debug)]
pub struct HintStore {
    me: NodeId,
    generation: u32,
    record: Option<Arc<Record>>,
    alive: BTreeSet<NodeId>,
    shards: BTreeMap<u32, Arc<HintedTrees>>,
    /// For each shard, the ring version of its last report of hints.
    reported_at: Vec<RingVersion>,
    handoffs: BTreeMap<TreeId, Handoff>,
    full_handoff: Option<FullHandoff>,
    /// The handoffs that remain in the current pass.
    queue: Vec<(TreeId, NodeId)>,
    next_pass: Tick,
    pending: BTreeMap<u64, (Pending, Tick)>,
    last: u64,
    /// The pending hints per replica, as last reported to the metrics.
    reported: BTreeMap<NodeId, u64>,
}

impl HintStore {
    /// Creates the hint store of node `me` with this number of shards, for the given actor generation.
    pub fn new(me: NodeId, shards: u32, generation: u32) -> HintStore {
        HintStore {
            me,
            generation,
            record: None,
            alive: BTreeSet::new(),
            shards: BTreeMap::new(),
            reported_at: alloc::vec![RingVersion(0); shards as usize],
            handoffs: BTreeMap::new(),
            full_handoff: None,
            queue: Vec::new(),
            next_pass: Tick(0),
            pending: BTreeMap::new(),
            last: 0,
            reported: BTreeMap::new(),
        }
    }

    /// The replicas that a hint is for, including an incoming one during a move.
    fn replicas(&self, tree: TreeId) -> BTreeSet<NodeId> {
        let Some(record) = &self.record else { return BTreeSet::new() };
        let keyspace = record.keyspace_by_id(tree.keyspace);
        let sets =
            keyspace.into_iter().flat_map(|known| record.replica_sets(&known.replicas, tree.partition));
        sets.flatten().map(|site| site.node).collect()
    }

    /// Updates the handoffs to match the hints that the shards hold.
    fn sync_handoffs(&mut self) {
        let held: BTreeMap<TreeId, u64> =
            self.shards.values().flat_map(|trees| trees.iter()).map(|(tree, lsn)| (*tree, lsn.0)).collect();
        self.handoffs.retain(|tree, _| held.contains_key(tree));
        for (tree, mark) in held {
            self.handoffs.entry(tree).or_default().changed(mark);
        }
    }

    /// A node that leaves a replica set gives up what it has fetched, so it must fetch again if it returns.
    fn on_ring(&mut self, record: Arc<Record>) {
        self.full_handoff = FullHandoff::follow(self.full_handoff.take(), &record, self.me);
        self.record = Some(record);
        let mut handoffs = core::mem::take(&mut self.handoffs);
        for (tree, handoff) in &mut handoffs {
            handoff.retain_readers(&self.replicas(*tree));
        }
        self.handoffs = handoffs;
    }

    fn on_peers(&mut self, now: Now, peers: &Peers) {
        let alive = peers.iter().filter(|(_, peer)| peer.state == PeerState::Alive).map(|(node, _)| *node);
        let before = core::mem::replace(&mut self.alive, alive.collect());
        if self.alive.iter().any(|node| !before.contains(node)) {
            // Serve a returning node immediately.
            self.next_pass = self.next_pass.min(now.tick);
        }
        // Free the slots of replicas that went down.
        let alive = &self.alive;
        self.pending.retain(|_, (pending, _)| match pending {
            Pending::CatchUp { replica, .. } | Pending::Fetch { replica, .. } => alive.contains(replica),
            Pending::Drop => true,
        });
    }

    fn on_message(&mut self, now: Now, envelope: Envelope, out: &mut Outbox) {
        let Envelope { from, to, op, deadline, body, .. } = envelope;
        if body.is_request() {
            let body = match body {
                Body::Client(ClientRequest::DescribeHints) => Body::ClientReply(ClientReply {
                    clock: Hlc::from_ms(now.wall_ms),
                    outcome: self.describe(),
                }),
                _ => Body::Refused(Refusal::NotAllowed),
            };
            out.send(Envelope { from: to, to: from, op, ring_version: self.ring_version(), deadline, body });
            return;
        }
        // Sequence numbers start again after a restart, so an earlier generation's reply could match one.
        let is_answer =
            matches!(body, Body::Synced(_) | Body::Refused(_)) && op.generation == self.generation;
        if !is_answer {
            return;
        }
        let awaited = self.pending.get(&op.seq).map(|(pending, _)| *pending);
        let is_success = matches!(body, Body::Synced(SyncReply::TreeRepaired { .. }));
        // A success counts even after its timeout, or a slow replica would fetch the same keys again.
        let overdue = || if is_success { self.overdue(from.node, op.seq) } else { None };
        let Some(pending) = awaited.or_else(overdue) else { return };
        match pending {
            Pending::CatchUp { tree, replica, mark } if replica == from.node => {
                self.pending.remove(&op.seq);
                if let Body::Synced(SyncReply::TreeRepaired { keys, bytes }) = body {
                    if let Some(handoff) = self.handoffs.get_mut(&tree) {
                        // The mark is that of the request. The replica may have missed any write since then,
                        // and must fetch again before the hint is dropped (I-18).
                        handoff.read_by(replica, mark);
                        if handoff.end_turn(now.tick, replica, keys, bytes) {
                            self.announce_fetch(now, tree, replica, out);
                        }
                    }
                    out.count(Count::HintsDelivered { keys });
                } else if body != Body::Refused(Refusal::Busy)
                    && let Some(handoff) = self.handoffs.get_mut(&tree)
                {
                    // The next replica of a remote data centre takes over. A busy one keeps its turn, since
                    // it may still be fetching.
                    handoff.end_turn(now.tick, replica, 0, 0);
                }
            }
            Pending::Fetch { tree, replica, asked_at } if replica == from.node => {
                self.pending.remove(&op.seq);
                // A fetch for an earlier full handoff may lack writes that the current one must cover.
                if let (Some(record), Some(full)) = (&self.record, &mut self.full_handoff)
                    && is_success
                    && full.asked_at == asked_at
                {
                    full.on_fetched(record, tree, replica);
                }
            }
            // The handoffs end only when the shard reports its hints, since it keeps any that have changed.
            Pending::Drop if from.node == self.me => {
                self.pending.remove(&op.seq);
            }
            Pending::CatchUp { .. } | Pending::Fetch { .. } | Pending::Drop => {}
        }
        self.advance(now, out);
    }

    /// The handoff that a replica's reply belongs to, if its request has timed out but is still current.
    fn overdue(&self, replica: NodeId, seq: u64) -> Option<Pending> {
        if let Some(full) = &self.full_handoff
            && let Some(tree) = full.overdue_tree(replica, seq)
        {
            return Some(Pending::Fetch { tree, replica, asked_at: full.asked_at });
        }
        let mut handoffs = self.handoffs.iter();
        let (tree, handoff) = handoffs
            .find(|(_, handoff)| handoff.is_overdue(&replica, seq) && !handoff.is_read_by(&replica))?;
        Some(Pending::CatchUp { tree: *tree, replica, mark: handoff.mark() })
    }

    /// Has the other replicas in the data centre of `by` repair a tree from it.
    fn announce_fetch(&self, now: Now, tree: TreeId, by: NodeId, out: &mut Outbox) {
        let is_in_same_dc = |node: &NodeId| *node != by && self.remote_dc(node) == self.remote_dc(&by);
        for node in self.replicas(tree).into_iter().filter(is_in_same_dc) {
            out.send(Envelope {
                from: Address { node: self.me, role: Role::Hints, slot: 0 },
                to: Address { node, role: Role::Syncer, slot: 0 },
                op: OpId { generation: self.generation, seq: 0 },
                ring_version: self.ring_version(),
                deadline: now.tick.plus_ms(HANDOFF_MS),
                body: Body::Synced(SyncReply::TreeFetched { tree: name_of(tree), by }),
            });
        }
    }

    /// The data centre of a member, unless it is this node's.
    fn remote_dc(&self, node: &NodeId) -> Option<&DcName> {
        let record = self.record.as_ref()?;
        let dc = &record.entry(node)?.dc;
        (*dc != record.entry(&self.me)?.dc).then_some(dc)
    }

    /// Counts, per keyspace, the hints that no live replica has fetched. A scan would miss their writes.
    fn describe(&self) -> Outcome {
        let Some(record) = &self.record else { return Outcome::Failed(Failure::NotReady) };
        let mut counts = BTreeMap::new();
        for (tree, handoff) in &self.handoffs {
            let has_fetched = |node: &NodeId| self.alive.contains(node) && handoff.is_read_by(node);
            if let Some(keyspace) = record.keyspace_by_id(tree.keyspace)
                && !self.replicas(*tree).iter().any(has_fetched)
            {
                *counts.entry(keyspace.name.clone()).or_default() += 1;
            }
        }
        Outcome::Hints(counts.into_iter().collect())
    }

    fn ring_version(&self) -> RingVersion {
        self.record.as_ref().map_or(RingVersion(0), |record| record.ring_version)
    }

    fn is_idle(&self) -> bool {
        let has_full_handoff = self.full_handoff.as_ref().is_some_and(|full| !full.is_reported());
        self.record.is_none() || (self.handoffs.is_empty() && !has_full_handoff)
    }

    /// Starts a pass if one is due, and as many of its handoffs as there are free slots.
    fn advance(&mut self, now: Now, out: &mut Outbox) {
        if self.is_idle() {
            return;
        }
        // A new pass waits for the queue to drain, so that failing handoffs cannot starve those behind them.
        if self.queue.is_empty() && self.next_pass <= now.tick {
            self.next_pass = now.tick.plus_ms(PASS_INTERVAL_MS);
            self.drop_delivered(now, out);
            self.queue = self.undelivered(now);
            self.report_pending(out);
            self.start_full_pass();
        }
        while self.pending.len() < ACTIVE_MAX
            && let Some((tree, replica)) = self.queue.pop()
        {
            self.hand_off(now, tree, replica, out);
        }
        self.advance_full_handoff(now, out);
    }

    fn start_full_pass(&mut self) {
        if let (Some(record), Some(full)) = (&self.record, &mut self.full_handoff) {
            full.list_hints(record, self.reported_at.iter().copied(), self.handoffs.keys().copied());
            full.start_pass(record, &self.alive);
        }
    }

    /// Sends the queued requests of the full handoff in the slots that hints leave free, and reports its end.
    fn advance_full_handoff(&mut self, now: Now, out: &mut Outbox) {
        let Some(mut full) = self.full_handoff.take() else { return };
        let fetches = self.pending.values().filter_map(|(pending, _)| match pending {
            Pending::Fetch { tree, replica, .. } => Some((*tree, *replica)),
            Pending::CatchUp { .. } | Pending::Drop => None,
        });
        let mut fetching: BTreeSet<(TreeId, NodeId)> = fetches.collect();
        while fetching.len() < FULL_ACTIVE_MAX
            && self.pending.len() < ACTIVE_MAX
            && let Some((tree, replica, ms)) = full.next_request()
        {
            // A new pass may list a request that is still in flight.
            if fetching.insert((tree, replica)) {
                let pending = Pending::Fetch { tree, replica, asked_at: full.asked_at };
                self.ask(now, replica_of(replica, tree), ms, self.fetch_request(tree), pending, out);
            }
        }
        if full.take_completion() {
            out.publish(Fact::HandedOff(full.asked_at));
        }
        self.full_handoff = Some(full);
    }

    fn fetch_request(&self, tree: TreeId) -> SyncRequest {
        SyncRequest::RepairTree { tree: name_of(tree), with: self.me }
    }

    /// The handoffs to live replicas that are needed and not in flight; at most one per hint and remote
    /// data centre.
    fn undelivered(&mut self, now: Now) -> Vec<(TreeId, NodeId)> {
        let reads = |(pending, _): &(Pending, Tick)| match pending {
            Pending::CatchUp { tree, replica, .. } => Some((*tree, *replica)),
            Pending::Fetch { .. } | Pending::Drop => None,
        };
        let reading: BTreeSet<(TreeId, NodeId)> = self.pending.values().filter_map(reads).collect();
        let mut needed = Vec::new();
        let mut remote: BTreeMap<(TreeId, DcName), Vec<NodeId>> = BTreeMap::new();
        for (tree, handoff) in &self.handoffs {
            let replicas = self.replicas(*tree).into_iter();
            for node in replicas.filter(|node| self.alive.contains(node) && !handoff.is_read_by(node)) {
                match self.remote_dc(&node) {
                    Some(dc) => remote.entry((*tree, dc.clone())).or_default().push(node),
                    None => needed.push((*tree, node)),
                }
            }
        }
        // The replicas of a remote data centre take turns, so that the keys cross the WAN only once.
        for ((tree, dc), lacking) in remote {
            let handoff = self.handoffs.get_mut(&tree);
            let turn = handoff.and_then(|handoff| handoff.take_turn(now.tick, tree.partition, &dc, &lacking));
            needed.extend(turn.map(|node| (tree, node)));
        }
        // This comes last: a replica that is fetching must still count as lacking, or it would lose its turn.
        needed.retain(|pair| !reading.contains(pair));
        needed
    }

    fn hand_off(&mut self, now: Now, tree: TreeId, replica: NodeId, out: &mut Outbox) {
        // The hint may have been dropped since the pass began.
        let Some(handoff) = self.handoffs.get(&tree) else { return };
        let mark = handoff.mark();
        let times = handoff.timeouts(&replica);
        let ms = backoff(HANDOFF_MS, HANDOFF_MS_MAX, times);
        let pending = Pending::CatchUp { tree, replica, mark };
        self.ask(now, replica_of(replica, tree), ms, self.fetch_request(tree), pending, out);
    }

    /// Asks the shards to drop the hints that all replicas have fetched.
    fn drop_delivered(&mut self, now: Now, out: &mut Outbox) {
        let record = self.record.clone();
        let leaving = record.as_deref().and_then(|record| LeavingNode::new(record, self.me, &self.alive));
        for (shard, trees) in self.shards.clone() {
            let is_read = |tree: &TreeId| {
                let handoff = self.handoffs.get(tree)?;
                let is_read = self.replicas(*tree).iter().all(|node| handoff.is_read_by(node));
                let may_drop = is_read || leaving.as_ref().is_some_and(|node| node.may_drop(*tree, handoff));
                // A write may reach the shard before this request does. The mark lets the shard notice that.
                may_drop.then(|| (name_of(*tree), handoff.mark()))
            };
            let trees: Vec<(MerkleTreeName, u64)> =
                trees.keys().filter_map(is_read).take(DROPS_MAX).collect();
            if !trees.is_empty() {
                // Slots are partition numbers, and partition `n` belongs to shard `n`.
                let to = Address { node: self.me, role: Role::Replica, slot: shard };
                self.ask(now, to, DROP_MS, SyncRequest::DropHints { trees }, Pending::Drop, out);
            }
        }
    }

    fn ask(
        &mut self,
        now: Now,
        to: Address,
        ms: u64,
        request: SyncRequest,
        pending: Pending,
        out: &mut Outbox,
    ) {
        self.last += 1;
        let until = now.tick.plus_ms(ms);
        out.send(Envelope {
            from: Address { node: self.me, role: Role::Hints, slot: 0 },
            to,
            op: OpId { generation: self.generation, seq: self.last },
            ring_version: self.ring_version(),
            deadline: until,
            body: Body::Sync(request),
        });
        self.pending.insert(self.last, (pending, until));
    }

    /// Reports the pending hints of each replica whose count has changed.
    fn report_pending(&mut self, out: &mut Outbox) {
        // A replica whose last hint is gone must be reported as 0, or its gauge would keep the old count.
        let mut counts: BTreeMap<NodeId, u64> = self.reported.keys().map(|node| (*node, 0)).collect();
        for (tree, handoff) in &self.handoffs {
            for node in self.replicas(*tree).into_iter().filter(|node| !handoff.is_read_by(node)) {
                *counts.entry(node).or_default() += 1;
            }
        }
        for (target, copies) in &counts {
            if self.reported.get(target) != Some(copies) {
                out.count(Count::HintsPending { target: *target, copies: *copies });
            }
        }
        self.reported = counts;
    }
}

fn replica_of(node: NodeId, tree: TreeId) -> Address {
    Address { node, role: Role::Replica, slot: u32::from(tree.partition.0) }
}

fn name_of(tree: TreeId) -> MerkleTreeName {
    MerkleTreeName { partition: tree.partition, keyspace: tree.keyspace }
}

impl Machine for HintStore {
    fn handle(&mut self, now: Now, event: Event, out: &mut Outbox) {
        match event {
            Event::Message(envelope) => return self.on_message(now, envelope, out),
            Event::Fact(Fact::RingAdopted(record)) => self.on_ring(record),
            Event::Fact(Fact::PeersChanged(peers)) => self.on_peers(now, &peers),
            Event::Fact(Fact::HintsChanged { shard, trees, ring_version }) => {
                if let Some(reported_at) = self.reported_at.get_mut(shard as usize) {
                    *reported_at = ring_version;
                }
                self.shards.insert(shard, trees);
                self.sync_handoffs();
                self.report_pending(out);
            }
            Event::Fact(_) | Event::Own(_) => return,
        }
        self.advance(now, out);
    }

    fn next_timeout(&self) -> Option<(Tick, &'static str)> {
        let late = self.pending.values().map(|(_, until)| (*until, "late"));
        // While handoffs are queued, all slots are taken, and a reply or a timeout continues the pass.
        let pass = (!self.is_idle() && self.queue.is_empty()).then_some((self.next_pass, "round"));
        late.chain(pass).min()
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        // A timeout frees the slot. The request is remembered for its late reply, and a later pass repeats
        // it.
        let late = self.pending.extract_if(.., |_, (_, until)| *until <= now.tick);
        for (seq, (pending, _)) in late.collect::<Vec<_>>() {
            if let Pending::CatchUp { tree, replica, mark } = pending
                && let Some(handoff) = self.handoffs.get_mut(&tree)
            {
                handoff.timed_out(replica, seq, mark);
            } else if let Pending::Fetch { tree, replica, asked_at } = pending
                && let Some(full) = &mut self.full_handoff
                && asked_at == full.asked_at
            {
                full.on_timeout(tree, replica, seq);
            }
        }
        self.advance(now, out);
    }
}
