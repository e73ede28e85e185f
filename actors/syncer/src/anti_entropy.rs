//! Anti-entropy: compares Merkle roots with each [partner](sharing), and has the local replicas repair the
//! trees that differ.
//!
//! A *tree* covers one keyspace in one partition. One exchange has these steps:
//!
//! 1. The local shards publish the roots of their trees.
//! 2. This node sends a partner the roots of the trees that both hold (`CompareRoots`), and the partner names
//!    those that differ from its own (`DifferingTrees`).
//! 3. A tree is queued once it has differed twice, because writes in flight cause transient differences.
//! 4. The local replica is asked to repair the tree from that partner (`RepairTree`). It descends the tree,
//!    fetches the differing keys, and replies (`TreeRepaired`).
//!
//! Repair is pull-based, so two replicas converge once each has repaired from the other. A *fruitless* repair
//! changes no key, as when the partner is the side that is behind.
//!
//! Repairs from another data centre come second to local ones, are throttled by a [`window`], and are shared
//! among the local replicas by [`wan`].
//!
//! Invariant (I-20): once faults stop, the roots of all replicas become equal in bounded time.
//! Deliberately absent: key states, and the levels of a tree below its root. The replica actors handle both.
//!
//! Source: DeCandia et al., "Dynamo" (2007), section 4.7.

mod catch_up;
mod lag;
mod peer;
mod sharing;
mod wan;
mod window;

pub use sharing::partners;

use crate::context::{Context, SyncRequester, syncer_of};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Count, Outbox, Peers, TreeRoots};
use anser_model::merkle::TreeId;
use anser_model::{KeyspaceId, KeyspaceName, NodeId, PartitionId};
use anser_proto::client::{Failure, Outcome, RepairReply};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::sync::{MerkleTreeName, SyncReply, SyncRequest};
use anser_proto::{Body, Refusal, Tick};
use catch_up::CatchUps;
use peer::Peer;
use wan::Wan;

/// Interval between reports of the replication lag.
const LAG_REPORT_MS: u64 = 2_000;
/// The timeout of one repair. The keys that it has merged by then are kept.
const REPAIR_TIMEOUT_MS: u64 = 60_000;
/// The same across data centres. One page may take minutes, and is claimed only while its repair runs.
const WAN_REPAIR_TIMEOUT_MS: u64 = 600_000;
/// The most concurrent repairs within the data centre. The limit leaves capacity for client requests.
const REPAIRS_MAX: usize = 4;
/// The most concurrent repairs from other data centres. They mostly wait for the link.
const WAN_REPAIRS_MAX: usize = 16;
/// The pause after a local repair that fetched nothing. Under heavy writes, trees differ constantly, and few
/// of the differences need repair.
const FRUITLESS_PAUSE_MS: u64 = 50;
/// After a repair, a tree of a grouped keyspace rests this long for each listed key. A group lies in one
/// leaf, so a single differing key costs a listing of the whole group.
const REST_MS_PER_KEY: u64 = 1;
/// The multiplier of Fibonacci hashing for 16 bits.
const GOLDEN_RATIO: u16 = 40_503;

/// A repair in progress.
#[derive(Clone, Copy, Debug)]
struct Repair {
    tree: TreeId,
    source: NodeId,
    is_remote: bool,
    started_at: Tick,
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
    /// The liveness of all other members.
    members: Arc<Peers>,
    /// The trees that this node shares with each partner, sorted.
    shared: BTreeMap<NodeId, Vec<TreeId>>,
    /// The partners whose liveness is known.
    peers: BTreeMap<NodeId, Peer>,
    /// Keyed by the sequence number of the request.
    repairs: BTreeMap<u64, Repair>,
    repair_not_before: Tick,
    wan: Wan,
    catch_ups: CatchUps,
    next_lag_report: Tick,
    totals: BTreeMap<KeyspaceId, Totals>,
}

impl AntiEntropy {
    /// Whether any shard has reported its roots.
    pub fn has_roots(&self) -> bool {
        !self.roots.is_empty()
    }

    pub fn on_ring(&mut self, cx: &Context) {
        let Some(record) = &cx.local.record else { return };
        self.shared = sharing::shared_trees(record, cx.local.id);
        self.catch_ups = CatchUps::default();
        self.on_peers(cx, Arc::clone(&self.members));
    }

    pub fn on_peers(&mut self, cx: &Context, members: Arc<Peers>) {
        let now = cx.now;
        for (node, view) in self.shared.keys().filter_map(|node| members.get_key_value(node)) {
            let peer = self.peers.entry(*node).or_insert_with(|| Peer::new(now));
            peer.set_alive(now, view.state == PeerState::Alive);
        }
        self.peers.retain(|node, _| members.contains_key(node) && self.shared.contains_key(node));
        // Frees the slots of repairs whose source is down. A saturated link can make a remote source suspect
        // while its page is still in transit.
        let is_down = |repair: &Repair| match members.get(&repair.source).map(|view| view.state) {
            Some(PeerState::Alive) => false,
            Some(PeerState::Suspect) => !repair.is_remote,
            Some(PeerState::Dead) | None => true,
        };
        self.abort_repairs(now, is_down);
        self.members = members;
        self.catch_ups.settle(&self.members);
        self.locate_peers(cx);
    }

    /// Determines which peers are in other data centres.
    fn locate_peers(&mut self, cx: &Context) {
        let Some(record) = &cx.local.record else { return };
        let Some(me) = record.entry(&cx.local.id) else { return };
        for (node, peer) in &mut self.peers {
            if record.entry(node).is_some_and(|entry| entry.dc != me.dc) {
                // Each pair of nodes samples the trees from another start, so that together they cover all
                // of them sooner.
                let [own, ..] = cx.local.id.0;
                let [_, other, ..] = node.0;
                let mixed = u32::from(u16::from_be_bytes([own, other]).wrapping_mul(GOLDEN_RATIO));
                let start = u16::try_from((mixed * u32::from(record.partitions)) >> u16::BITS).unwrap_or(0);
                peer.set_remote(TreeId { partition: PartitionId(start), keyspace: KeyspaceId(0) });
            }
        }
    }

    /// Replicated writes from another data centre started or stopped to arrive late at this node.
    pub fn on_backlog_arriving(&mut self, now: Tick, is_arriving: bool) {
        self.wan.set_receiving_backlog(now, is_arriving);
    }

    /// Handles a notice from another node. Ignores those about trees that this node does not serve.
    pub fn on_notice(&mut self, cx: &Context, from: NodeId, notice: &SyncReply) {
        let is_shared = |tree: TreeId, local_peer: &NodeId| {
            self.roots.values().any(|roots| roots.contains_key(&tree))
                && wan::local_replicas(cx, tree).contains(local_peer)
        };
        if let SyncReply::FetchingTree { tree } = notice
            && is_shared(id_of(*tree), &from)
        {
            self.wan.on_claim(cx, id_of(*tree), is_alive(&self.peers));
        } else if let SyncReply::TreeFetched { tree, by } = notice
            && is_shared(id_of(*tree), by)
            && let Some(peer) = self.peers.get_mut(by)
        {
            peer.queue_fetched(cx.now, id_of(*tree));
            self.dismiss_remote_differences(id_of(*tree));
        } else if *notice == SyncReply::BacklogArriving
            && self.peers.get(&from).is_some_and(|peer| !peer.is_remote())
        {
            self.wan.on_backlog(cx.now);
        } else if let SyncReply::GroupsListed { tree, source, keys } = notice
            && from == cx.local.id
        {
            self.rest(cx.now, id_of(*tree), *source, keys.saturating_mul(REST_MS_PER_KEY));
        }
    }

    /// Suspends the repairs of a tree. Its last `source` waits until the other differing peers have had a
    /// turn.
    fn rest(&mut self, now: Tick, tree: TreeId, source: NodeId, rest_ms: u64) {
        let others = self.peers.iter().filter(|(node, peer)| **node != source && peer.differs(&tree)).count();
        for (node, peer) in &mut self.peers {
            let turns = if *node == source { 1 + others as u64 } else { 1 };
            peer.rest(tree, now.plus_ms(rest_ms.saturating_mul(turns)));
        }
    }

    fn dismiss_remote_differences(&mut self, tree: TreeId) {
        self.peers.values_mut().filter(|peer| peer.is_remote()).for_each(|peer| peer.dismiss(tree));
    }

    pub fn on_roots(&mut self, now: Tick, shard: u32, roots: Arc<TreeRoots>) {
        // A replica that has started serving again may have missed writes.
        if Some(roots.len()) > self.roots.insert(shard, roots).map(|old| old.len()) {
            self.peers.values_mut().for_each(|peer| peer.compare_now(now));
        }
    }

    /// Answers a peer's comparison with the trees whose roots differ here.
    pub fn on_compare(&self, cx: &mut Context, from: SyncRequester, roots: Vec<(MerkleTreeName, u64)>) {
        if !cx.is_member(&from.address.node) {
            return cx.respond(from, Body::Refused(Refusal::NotServing));
        }
        let own_root = |tree| root_of(&self.roots, &id_of(tree));
        let differs = |(tree, root): &(MerkleTreeName, u64)| own_root(*tree).is_some_and(|own| own != *root);
        let trees = roots.into_iter().filter(differs).map(|(tree, _)| tree).collect();
        cx.respond(from, Body::Synced(SyncReply::DifferingTrees { trees }));
    }

    pub fn on_reply(&mut self, cx: &mut Context, from: SyncRequester, reply: SyncReply) {
        let node = from.address.node;
        let seq = from.op.seq;
        if let SyncReply::DifferingTrees { trees } = reply {
            let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.awaits(seq)) else { return };
            for tree in peer.batch() {
                self.totals.entry(tree.keyspace).or_default().trees_compared += 1;
            }
            let is_remote = peer.is_remote();
            let has_differences = !trees.is_empty();
            let compared = peer.on_compared(cx.now, trees.into_iter().map(id_of).collect());
            if compared.is_round_complete {
                cx.out.count(Count::ReplicasCompared { with: node });
            }
            if is_remote && has_differences {
                self.prefer_local_sources(cx, &compared.queued);
            }
        } else if let SyncReply::TreeRepaired { keys, bytes } = reply
            && node == cx.local.id
            && let Some(repair) = self.repairs.remove(&seq)
        {
            self.on_repaired(cx, repair, keys, bytes);
        }
    }

    /// Trees differ from a remote peer's, and those `queued` have done so twice. A local peer may have the
    /// missing keys, or be about to fetch them.
    fn prefer_local_sources(&mut self, cx: &Context, queued: &[TreeId]) {
        for peer in self.peers.values_mut().filter(|peer| !peer.is_remote()) {
            peer.compare_if_idle(cx.now);
            queued.iter().for_each(|tree| peer.queue_if_differing(cx.now, *tree));
        }
        for tree in queued {
            self.wan.await_turn(cx, *tree, is_alive(&self.peers));
        }
    }

    fn on_repaired(&mut self, cx: &mut Context, repair: Repair, keys: u64, bytes: u64) {
        let Repair { tree, source, is_remote, started_at, .. } = repair;
        self.catch_ups.on_repaired(&repair, bytes, &self.members);
        if let Some(peer) = self.peers.get_mut(&source) {
            peer.on_repaired(cx.now, tree, keys, bytes);
            peer.count_towards_manual_repair(tree, started_at);
        }
        let totals = self.totals.entry(tree.keyspace).or_default();
        totals.keys += keys;
        totals.bytes += bytes;
        if keys > 0 {
            cx.out.count(Count::ReplicaRepaired { keys, bytes });
            // The same keys probably caused the differences from remote peers, and need not cross the WAN.
            self.dismiss_remote_differences(tree);
            if is_remote {
                self.wan.announce(cx, tree, &SyncReply::TreeFetched { tree: name_of(tree), by: cx.local.id });
            }
        } else if !is_remote {
            self.repair_not_before = cx.now.plus_ms(FRUITLESS_PAUSE_MS);
        }
    }

    /// Handles a peer's refusal of a comparison, or a local replica's refusal of a repair.
    pub fn on_refusal(&mut self, cx: &Context, from: SyncRequester, refusal: Refusal) {
        if let Some(peer) = self.peers.get_mut(&from.address.node) {
            peer.on_refused(cx.now, from.op.seq);
        } else if from.address.node == cx.local.id
            && let Some(Repair { tree, source, is_remote, started_at, .. }) =
                self.repairs.remove(&from.op.seq)
        {
            if is_remote {
                self.catch_ups.on_refused(cx.now, tree);
                self.wan.on_failure(cx, tree, started_at, is_alive(&self.peers));
            }
            if let Some(peer) = self.peers.get_mut(&source) {
                // A busy replica will soon have capacity. Any other refusal is likely to recur.
                if refusal != Refusal::Busy {
                    peer.on_repair_refused(cx.now, tree);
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
        let down = self.members.iter().filter(|(_, view)| view.state != PeerState::Alive);
        let away = down.map(|(node, _)| *node).collect();
        let mut reply = RepairReply { left: Vec::new(), away, compared: 0, keys: 0, bytes: 0, is_full };
        for (node, peer) in &mut self.peers {
            if begin {
                peer.start_manual_repair(cx.now);
            }
            if peer.is_alive() && !peer.is_repaired(is_selected) {
                reply.left.push(*node);
            }
        }
        for (_, totals) in self.totals.iter().filter(|(keyspace, _)| is_selected(**keyspace)) {
            reply.compared += totals.trees_compared;
            reply.keys += totals.keys;
            reply.bytes += totals.bytes;
        }
        Outcome::Repair(Box::new(reply))
    }

    /// Sends the next batch of roots to each peer whose comparison is due.
    pub fn start_comparisons(&mut self, cx: &mut Context) {
        let now = cx.now;
        for (node, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.is_due(now)) {
            let shared = self.shared.get(node).map(Vec::as_slice).unwrap_or_default();
            let roots = peer.next_batch(now, shared, |tree| root_of(&self.roots, tree));
            if !roots.is_empty() {
                let deadline = peer.reply_deadline(now);
                let seq = cx.request(syncer_of(*node), deadline, SyncRequest::CompareRoots { roots });
                peer.on_sent(seq, deadline);
            }
        }
    }

    pub fn start_repairs(&mut self, cx: &mut Context) {
        while let Some((_, source, tree)) = self.next_local_repair().filter(|(at, ..)| *at <= cx.now) {
            self.start_repair(cx, source, tree);
        }
        let in_flight = self.repairs.values().filter(|repair| repair.is_remote).map(|repair| repair.tree);
        let local_peers = self.peers.iter().filter(|(_, peer)| peer.is_alive() && !peer.is_remote());
        self.wan.poll(cx, in_flight, local_peers.map(|(node, _)| *node));
        self.start_catch_up_repairs(cx);
        while let Some((source, tree)) = self.next_wan_repair(cx.now) {
            self.wan.claim(cx, tree);
            self.start_repair(cx, source, tree);
        }
    }

    fn start_repair(&mut self, cx: &mut Context, source: NodeId, tree: TreeId) {
        if let Some(peer) = self.peers.get_mut(&source) {
            peer.on_repair_started(cx.now, tree);
        }
        // Only a catch-up reads from a node that is no partner, and its sources are remote.
        let is_remote = self.peers.get(&source).is_none_or(Peer::is_remote);
        let to = cx.local_replica(tree.partition.0.into());
        let deadline = cx.now.plus_ms(if is_remote { WAN_REPAIR_TIMEOUT_MS } else { REPAIR_TIMEOUT_MS });
        let seq = cx.request(to, deadline, SyncRequest::RepairTree { tree: name_of(tree), with: source });
        self.repairs.insert(seq, Repair { tree, source, is_remote, started_at: cx.now, deadline });
    }

    pub fn next_deadline(&self) -> Tick {
        let comparisons = self.peers.values().filter_map(Peer::next_deadline);
        let repairs = self.repairs.values().map(|repair| repair.deadline);
        let next_start = self.next_local_repair().map(|(at, ..)| at);
        let has_wan_repairs = self.repairs.values().any(|repair| repair.is_remote)
            || self.catch_ups.is_running()
            || self.peers.values().any(|peer| peer.is_remote() && peer.has_any_queued());
        let timers = comparisons.chain(repairs).chain(next_start).chain(self.wan.next_poll(has_wan_repairs));
        timers.chain(self.catch_ups.wakes_at).fold(self.next_lag_report, Tick::min)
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

    fn count_repairs(&self, select: impl Fn(&Repair) -> bool) -> usize {
        self.repairs.values().filter(|repair| select(repair)).count()
    }

    fn is_being_repaired(&self, tree: &TreeId) -> bool {
        self.repairs.values().any(|repair| repair.tree == *tree)
    }

    /// The start time, source and tree of the next repair within the data centre, if a slot is free.
    fn next_local_repair(&self) -> Option<(Tick, NodeId, TreeId)> {
        if self.count_repairs(|repair| !repair.is_remote) >= REPAIRS_MAX {
            return None;
        }
        let next = |(node, peer): (&NodeId, &Peer)| {
            peer.next_repair(|tree| !self.is_being_repaired(tree)).map(|(at, tree)| (at, *node, tree))
        };
        // The peer that has waited longest goes first.
        let (at, node, tree) =
            self.peers.iter().filter(|(_, peer)| !peer.is_remote()).filter_map(next).min()?;
        Some((at.max(self.repair_not_before), node, tree))
    }

    /// The source and tree of a repair from another data centre that may start now.
    fn next_wan_repair(&self, now: Tick) -> Option<(NodeId, TreeId)> {
        if self.count_repairs(|repair| repair.is_remote) >= WAN_REPAIRS_MAX {
            return None;
        }
        let is_free = |tree: &TreeId| {
            !self.wan.is_held(now, tree)
                && !self.is_being_repaired(tree)
                && !self.peers.values().any(|peer| !peer.is_remote() && peer.may_supply(now, tree))
        };
        let next = |(node, peer): (&NodeId, &Peer)| {
            let may_start = peer.has_open_window(now, self.count_repairs(|repair| repair.source == *node))
                && (peer.is_urgent() || !self.wan.awaits_backlog(now));
            if may_start { peer.next_repair(is_free).map(|(at, tree)| (at, *node, tree)) } else { None }
        };
        self.peers.iter().filter_map(next).min().map(|(_, node, tree)| (node, tree))
    }

    fn abort_repairs(&mut self, now: Tick, select: impl Fn(&Repair) -> bool) {
        for (_, repair) in self.repairs.extract_if(.., |_, repair| select(repair)) {
            if let Some(peer) = self.peers.get_mut(&repair.source) {
                peer.on_repair_failed(now, repair.tree);
            }
        }
    }
}

fn is_alive(peers: &BTreeMap<NodeId, Peer>) -> impl Fn(&NodeId) -> bool {
    |node| peers.get(node).is_some_and(Peer::is_alive)
}

/// `None` unless a local replica serves the tree.
fn root_of(shards: &BTreeMap<u32, Arc<TreeRoots>>, tree: &TreeId) -> Option<u64> {
    shards.values().find_map(|roots| roots.get(tree)).copied()
}

pub(crate) fn name_of(tree: TreeId) -> MerkleTreeName {
    MerkleTreeName { partition: tree.partition, keyspace: tree.keyspace }
}

fn id_of(tree: MerkleTreeName) -> TreeId {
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
