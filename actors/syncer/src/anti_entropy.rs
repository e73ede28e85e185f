//! Anti-entropy: compares Merkle roots with each peer, and has the local replicas repair the trees that
//! differ.
//!
//! Repair is pull-based, so two replicas converge once each has repaired from the other. A tree is repaired
//! only after it has differed in two comparisons, because writes in flight cause transient differences.
//!
//! Invariant (I-20): once faults stop, the roots of all replicas become equal in bounded time.
//! Deliberately absent: key states, and the levels of a tree below its root. The replica actors handle both.
//!
//! Source: DeCandia et al., "Dynamo" (2007), section 4.7.

mod lag;
mod peer;

use crate::context::{Context, Sender, syncer_of};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Count, Outbox, Peers, TreeRoots};
use anser_model::merkle::TreeId;
use anser_model::ring::Record;
use anser_model::{KeyspaceId, KeyspaceName, NodeId};
use anser_proto::client::{Failure, Outcome, RepairReply};
use anser_proto::gossip::PeerState;
use anser_proto::sync::{SyncReply, SyncRequest, TreeName};
use anser_proto::{Body, Refusal, Tick};
use peer::Peer;

/// Interval between reports of the replication lag.
const LAG_REPORT_MS: u64 = 2_000;
/// The timeout of one repair. The keys that it has merged by then are kept.
const REPAIR_TIMEOUT_MS: u64 = 60_000;
/// The most concurrent repairs. The limit leaves capacity for client requests.
const REPAIRS_MAX: usize = 4;
/// The pause after a repair that fetched nothing. Under heavy writes, trees differ constantly, and few of the
/// differences need repair.
const FRUITLESS_PAUSE_MS: u64 = 50;

/// A repair in progress.
#[derive(Clone, Copy, Debug)]
struct Repair {
    tree: TreeId,
    source: NodeId,
    deadline: Tick,
}

/// The totals of one keyspace since the actor started.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    trees_compared: u64,
    keys: u64,
    bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct AntiEntropy {
    /// The Merkle roots of each shard's serving replicas, truncated to 64 bits.
    roots: BTreeMap<u32, Arc<TreeRoots>>,
    peers: BTreeMap<NodeId, Peer>,
    /// Keyed by the sequence number of the request.
    repairs: BTreeMap<u64, Repair>,
    repair_not_before: Tick,
    next_lag_report: Tick,
    totals: BTreeMap<KeyspaceId, Totals>,
}

impl AntiEntropy {
    /// Whether any shard has reported its roots.
    pub fn has_roots(&self) -> bool {
        !self.roots.is_empty()
    }

    pub fn on_peers(&mut self, now: Tick, peers: &Peers) {
        for (node, view) in peers {
            let peer = self.peers.entry(*node).or_insert_with(|| Peer::new(now));
            peer.set_alive(now, view.state == PeerState::Alive);
        }
        self.peers.retain(|node, _| peers.contains_key(node));
        // Frees the slots of repairs whose source is down.
        let is_down = |node| peers.get(&node).is_none_or(|view| view.state != PeerState::Alive);
        self.abort_repairs(now, |repair| is_down(repair.source));
    }

    pub fn on_roots(&mut self, now: Tick, shard: u32, roots: Arc<TreeRoots>) {
        // A replica that has started serving again may have missed writes.
        if Some(roots.len()) > self.roots.insert(shard, roots).map(|old| old.len()) {
            self.peers.values_mut().for_each(|peer| peer.compare_now(now));
        }
    }

    /// Answers a peer's comparison with the trees whose roots differ here.
    pub fn on_compare(&self, cx: &mut Context, from: Sender, roots: Vec<(TreeName, u64)>) {
        if !cx.is_member(&from.address.node) {
            return cx.respond(from, Body::Refused(Refusal::NotServing));
        }
        let own_root = |tree| self.roots.values().find_map(|roots| roots.get(&id_of(tree)));
        let differs = |(tree, root): &(TreeName, u64)| own_root(*tree).is_some_and(|own| own != root);
        let trees = roots.into_iter().filter(differs).map(|(tree, _)| tree).collect();
        cx.respond(from, Body::Synced(SyncReply::DifferingTrees { trees }));
    }

    pub fn on_reply(&mut self, cx: &mut Context, from: Sender, reply: SyncReply) {
        let (node, seq) = (from.address.node, from.op.seq);
        if let SyncReply::DifferingTrees { trees } = reply {
            let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.awaits(seq)) else { return };
            for tree in peer.batch() {
                self.totals.entry(tree.keyspace).or_default().trees_compared += 1;
            }
            if peer.on_compared(cx.now, trees.into_iter().map(id_of).collect()) {
                cx.out.count(Count::ReplicasCompared { with: node });
            }
        } else if let SyncReply::TreeRepaired { keys, bytes } = reply
            && node == cx.local.id
            && let Some(Repair { tree, source, .. }) = self.repairs.remove(&seq)
        {
            if let Some(peer) = self.peers.get_mut(&source) {
                peer.on_repaired(cx.now, tree, keys > 0);
            }
            let totals = self.totals.entry(tree.keyspace).or_default();
            totals.keys += keys;
            totals.bytes += bytes;
            match keys {
                0 => self.repair_not_before = cx.now.plus_ms(FRUITLESS_PAUSE_MS),
                _ => cx.out.count(Count::ReplicaRepaired { keys, bytes }),
            }
        }
    }

    /// Handles a peer's refusal of a comparison, or a local replica's refusal of a repair.
    pub fn on_refusal(&mut self, cx: &Context, from: Sender, refusal: Refusal) {
        if let Some(peer) = self.peers.get_mut(&from.address.node) {
            peer.on_refused(cx.now, from.op.seq);
        } else if from.address.node == cx.local.id
            && let Some(Repair { tree, source, .. }) = self.repairs.remove(&from.op.seq)
        {
            if let Some(peer) = self.peers.get_mut(&source) {
                // A busy replica will soon have capacity. Any other refusal is likely to recur.
                if refusal != Refusal::Busy {
                    peer.back_off(tree);
                }
                peer.on_repair_failed(cx.now, tree);
            }
            self.repair_not_before = cx.now.plus_ms(FRUITLESS_PAUSE_MS);
        }
    }

    /// Reports the progress of a client's repair, of one keyspace or of all. Starts the repair if `begin` is
    /// set.
    pub fn on_repair_request(
        &mut self,
        cx: &Context,
        begin: bool,
        keyspace: Option<KeyspaceName>,
        is_full: bool,
    ) -> Outcome {
        let Some(record) = &cx.local.record else { return Outcome::Failed(Failure::NotReady) };
        let only = match keyspace.map(|name| record.keyspace(&name)) {
            Some(None) => return Outcome::Failed(Failure::UnknownKeyspace),
            found => found.flatten().map(|keyspace| keyspace.id),
        };
        let is_selected = |keyspace: KeyspaceId| only.is_none_or(|only| only == keyspace);
        let mut reply =
            RepairReply { left: Vec::new(), away: Vec::new(), compared: 0, keys: 0, bytes: 0, is_full };
        for (node, peer) in &mut self.peers {
            if begin {
                peer.start_manual_repair(cx.now);
            }
            let is_running = |repair: &Repair| repair.source == *node && is_selected(repair.tree.keyspace);
            if !peer.is_alive() {
                reply.away.push(*node);
            } else if !peer.is_repaired(is_selected) || self.repairs.values().any(is_running) {
                reply.left.push(*node);
            }
        }
        for (_, totals) in self.totals.iter().filter(|(keyspace, _)| is_selected(**keyspace)) {
            reply.compared += totals.trees_compared;
            reply.keys += totals.keys;
            reply.bytes += totals.bytes;
        }
        Outcome::Repair(reply)
    }

    /// Sends the next batch of roots to each peer whose comparison is due.
    pub fn start_comparisons(&mut self, cx: &mut Context) {
        let now = cx.now;
        for (node, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.is_due(now)) {
            let Some(record) = &cx.local.record else { return };
            let trees = self.roots.values().flat_map(|roots| roots.iter());
            let shared = trees.filter(|(tree, _)| is_replica(record, node, tree));
            let roots = peer.next_batch(now, shared.map(|(tree, root)| (*tree, *root)).collect());
            if !roots.is_empty() {
                let deadline = peer.reply_deadline(now);
                let seq = cx.request(syncer_of(*node), deadline, SyncRequest::CompareRoots { roots });
                peer.on_sent(seq, deadline);
            }
        }
    }

    pub fn start_repairs(&mut self, cx: &mut Context) {
        while let Some((_, source, tree)) = self.next_repair().filter(|(at, ..)| *at <= cx.now) {
            if let Some(peer) = self.peers.get_mut(&source) {
                peer.on_repair_started(cx.now, tree);
            }
            let to = cx.local_replica(tree.partition.0.into());
            let deadline = cx.now.plus_ms(REPAIR_TIMEOUT_MS);
            let seq = cx.request(to, deadline, SyncRequest::RepairTree { tree: name_of(tree), with: source });
            self.repairs.insert(seq, Repair { tree, source, deadline });
        }
    }

    pub fn next_deadline(&self) -> Tick {
        let comparisons = self.peers.values().filter_map(Peer::next_deadline);
        let repairs = self.repairs.values().map(|repair| repair.deadline);
        let next_start = self.next_repair().map(|(at, ..)| at);
        comparisons.chain(repairs).chain(next_start).fold(self.next_lag_report, Tick::min)
    }

    pub fn expire_requests(&mut self, now: Tick) {
        // A repair that times out has been merging all that time, so it is retried without a backoff.
        self.abort_repairs(now, |repair| repair.deadline <= now);
        self.peers.values_mut().for_each(|peer| peer.expire_comparison(now));
    }

    pub fn report_lag(&mut self, now: Tick, out: &mut Outbox) {
        if self.next_lag_report <= now {
            self.next_lag_report = now.plus_ms(LAG_REPORT_MS);
            for (node, peer) in &self.peers {
                out.count(Count::ReplicationLag { peer: *node, ms: peer.lag_ms(now) });
            }
        }
    }

    /// The start time, source and tree of the next repair, if a slot is free.
    fn next_repair(&self) -> Option<(Tick, NodeId, TreeId)> {
        if self.repairs.len() >= REPAIRS_MAX {
            return None;
        }
        let busy: Vec<TreeId> = self.repairs.values().map(|repair| repair.tree).collect();
        let next =
            |(node, peer): (&NodeId, &Peer)| peer.next_repair(&busy).map(|(at, tree)| (at, *node, tree));
        // The peer that has waited longest goes first.
        let (at, node, tree) = self.peers.iter().filter_map(next).min()?;
        Some((at.max(self.repair_not_before), node, tree))
    }

    fn abort_repairs(&mut self, now: Tick, select: impl Fn(&Repair) -> bool) {
        for (_, repair) in self.repairs.extract_if(.., |_, repair| select(repair)) {
            if let Some(peer) = self.peers.get_mut(&repair.source) {
                peer.on_repair_failed(now, repair.tree);
            }
        }
    }
}

/// Whether `node` is in the replica set of `tree`.
fn is_replica(record: &Record, node: &NodeId, tree: &TreeId) -> bool {
    record.keyspace_by_id(tree.keyspace).is_some_and(|keyspace| {
        record.placement.replicas(&keyspace.replicas, tree.partition).any(|member| member.node == *node)
    })
}

pub(crate) fn name_of(tree: TreeId) -> TreeName {
    TreeName { partition: tree.partition, keyspace: tree.keyspace }
}

fn id_of(tree: TreeName) -> TreeId {
    TreeId { partition: tree.partition, keyspace: tree.keyspace }
}

/// Access to internals for the crate's tests.
#[cfg(test)]
pub(crate) mod inspect {
    pub const COMPARE_INTERVAL_MS: u64 = super::peer::COMPARE_INTERVAL_MS;

    impl super::AntiEntropy {
        pub fn make_lag_report_due(&mut self) {
            self.next_lag_report = anser_proto::Tick(0);
        }

        pub fn repairs_in_flight(&self) -> usize {
            self.repairs.len()
        }

        pub fn has_repaired_keys(&self) -> bool {
            self.totals.values().any(|totals| totals.keys > 0)
        }
    }
}
