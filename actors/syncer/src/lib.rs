//! Makes copies equal without anybody reading them: compares the hash trees of what this node holds with those of each other member,
//! and has this node's copies read what they lack. A pure state machine; copies read and merge by themselves.
//!
//! Each node asks, and nobody is sent what he did not ask for: so two copies are equal once both have caught up with each other. What
//! differs must do so twice, a while apart: writes are under way. Keeps I-20: once faults stop, copies have equal roots in bounded time.
//! Nothing of it is stored: a syncer that is rebuilt compares anew. Deliberately absent: states, and trees below their roots.
//!
//! Source: DeCandia et al., "Dynamo" (2007), 4.7.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod collector;
mod fencing;
mod forget;
mod lag;
mod peer;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Count, Event, Fact, Machine, Now, Outbox, Peers, RoomLevel, TreeRoots};
use anser_model::merkle::TreeId;
use anser_model::ring::Record;
use anser_model::{Hlc, KeyspaceId, KeyspaceName, NodeId, RingVersion};
use anser_proto::client::{ClientReply, ClientRequest, Failure, Outcome, RepairReply};
use anser_proto::gossip::PeerState;
use anser_proto::sync::{SyncReply, SyncRequest, TreeName};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick, Version};
use collector::Collector;
pub use collector::Forgetting;
use fencing::Fencings;
use forget::Asked;
use peer::Peer;

/// How often a member's copies are compared with this node's while they are equal.
const EVERY_MS: u64 = 10_000;
/// Interval between reports of the replication lag.
const LAG_REPORT_MS: u64 = 2_000;
/// How long a copy may take to catch up with another. What it has merged by then stays.
const CATCH_UP_MS: u64 = 60_000;
/// Most copies that catch up at once: requests come first.
const ACTIVE_MAX: usize = 4;
/// After a copy that lacked nothing the next one waits for so long. Where much is written, trees differ all the time, and little of
/// it is worth a look.
const VAIN_PAUSE_MS: u64 = 50;

/// A copy that is catching up.
#[derive(Clone, Copy, Debug)]
struct CatchUp {
    tree: TreeId,
    with: NodeId,
    until: Tick,
}

/// What a [`Syncer`] is built with.
#[derive(Clone, Copy, Debug)]
pub struct SyncerConfig {
    /// The node.
    pub me: NodeId,
    /// How many shards it has.
    pub shards: u32,
    /// When deletes are forgotten; never if none.
    pub forgetting: Option<Forgetting>,
}

/// See the module.
#[derive(Debug)]
pub struct Syncer {
    me: NodeId,
    own_shards: u32,
    generation: u32,
    cluster_speaks: Version,
    record: Option<Arc<Record>>,
    /// The copies of each shard that answer.
    shards: BTreeMap<u32, Arc<TreeRoots>>,
    /// The other members.
    peers: BTreeMap<NodeId, Peer>,
    catching_up: BTreeMap<u64, CatchUp>,
    /// No copy begins to catch up before.
    not_before: Tick,
    next_lag_report: Tick,
    last: u64,
    repaired: BTreeMap<KeyspaceId, Repaired>,
    /// Whether this node's disk has too little space for writes.
    is_full: bool,
    collector: Collector,
    fencings: Fencings,
    /// What was asked for forgetting, by operation.
    asked: BTreeMap<u64, Asked>,
    /// Shards that don't know what is fenced off, and when a member is asked again.
    unfenced: BTreeSet<u32>,
    ask_anew: Tick,
    /// What members speak, as far as they have said.
    speaks: BTreeMap<NodeId, Version>,
    /// By shard, how many deleted keys it knows of.
    graves: BTreeMap<u32, u64>,
    told_waits: BTreeSet<NodeId>,
}

/// What comparing a keyspace's copies came to since the start.
#[derive(Clone, Copy, Debug, Default)]
struct Repaired {
    trees: u64,
    keys: u64,
    bytes: u64,
}

impl Syncer {
    /// One of a node, that knows nobody yet. `life` counts how often it was rebuilt.
    pub fn new(config: SyncerConfig, generation: u32) -> Syncer {
        Syncer {
            me: config.me,
            own_shards: config.shards.max(1),
            collector: Collector::new(config.me, config.forgetting),
            fencings: Fencings::default(),
            asked: BTreeMap::new(),
            unfenced: BTreeSet::new(),
            ask_anew: Tick(0),
            speaks: BTreeMap::new(),
            graves: BTreeMap::new(),
            told_waits: BTreeSet::new(),
            generation,
            cluster_speaks: Version::ONE,
            record: None,
            shards: BTreeMap::new(),
            peers: BTreeMap::new(),
            catching_up: BTreeMap::new(),
            not_before: Tick(0),
            next_lag_report: Tick(0),
            last: 0,
            repaired: BTreeMap::new(),
            is_full: false,
        }
    }

    fn step(&self) -> RingVersion {
        self.record.as_ref().map_or(RingVersion(0), |record| record.step)
    }

    /// 64 bits of a tree's root, if this node's copy answers.
    fn root(&self, tree: TreeId) -> Option<u64> {
        self.shards.values().find_map(|roots| roots.get(&tree).copied())
    }

    /// The trees that another member holds too, with their roots here.
    fn shared(&self, with: NodeId) -> Vec<(TreeName, u64)> {
        let Some(record) = &self.record else { return Vec::new() };
        let placement = &record.placement;
        let holds = |tree: &TreeId| {
            record.keyspace_by_id(tree.keyspace).is_some_and(|keyspace| {
                placement.replicas(&keyspace.replicas, tree.partition).any(|member| member.node == with)
            })
        };
        let trees = self.shards.values().flat_map(|roots| roots.iter());
        trees.filter(|(tree, _)| holds(tree)).map(|(tree, root)| (name_of(*tree), *root)).collect()
    }

    fn on_peers(&mut self, now: Now, peers: &Peers) {
        for (node, view) in peers {
            let peer = self.peers.entry(*node).or_insert_with(|| Peer::new(now.tick));
            peer.seems(now.tick, view.state == PeerState::Alive);
        }
        self.peers.retain(|node, _| peers.contains_key(node));
        // Others take the places of copies that wait for a member which is gone.
        let is_gone =
            |_: &u64, busy: &mut CatchUp| self.peers.get(&busy.with).is_none_or(|peer| !peer.is_alive());
        let gone: Vec<CatchUp> = self.catching_up.extract_if(.., is_gone).map(|(_, gone)| gone).collect();
        for CatchUp { tree, with, .. } in gone {
            if let Some(peer) = self.peers.get_mut(&with) {
                peer.failed(now.tick, tree);
            }
        }
    }

    fn on_roots(&mut self, now: Now, shard: u32, roots: Arc<TreeRoots>) {
        let before = self.shards.insert(shard, roots);
        // Copies that answer again may have missed something.
        let has_more = self.shards.get(&shard).map(|roots| roots.len()) > before.map(|roots| roots.len());
        if has_more {
            self.peers.values_mut().for_each(|peer| peer.hurry(now.tick));
        }
    }

    fn on_message(&mut self, now: Now, envelope: Envelope, out: &mut Outbox) {
        let Envelope { from, to, op, deadline, body, .. } = envelope;
        if let Some(purpose) = self.asked_for(&from.node, op, &body) {
            self.on_forgetting_answer(now, purpose, &body, out);
            return self.begin(now, out);
        }
        match body {
            Body::Sync(SyncRequest::Fence { gc_generation, floor }) => {
                self.fence_all(now, (from, op, deadline), (gc_generation, floor), out);
            }
            Body::Sync(SyncRequest::CompareRoots { roots }) => {
                let is_member = self.record.as_ref().is_some_and(|record| record.entry(&from.node).is_some());
                let body = if is_member {
                    let differs = |(tree, root): &(TreeName, u64)| {
                        self.root(id_of(*tree)).is_some_and(|own| own != *root)
                    };
                    let trees = roots.into_iter().filter(differs).map(|(tree, _)| tree).collect();
                    Body::Synced(SyncReply::Differ { trees })
                } else {
                    Body::Refused(Refusal::NotServing)
                };
                out.send(Envelope { from: to, to: from, op, step: self.step(), deadline, body });
            }
            Body::Synced(SyncReply::Differ { trees }) if op.generation == self.generation => {
                if let Some(peer) = self.peers.get_mut(&from.node).filter(|peer| peer.is_asked(op.seq)) {
                    for tree in peer.part() {
                        self.repaired.entry(tree.keyspace).or_default().trees += 1;
                    }
                    if peer.compared(now.tick, trees.into_iter().map(id_of)) {
                        out.count(Count::CopiesCompared { with: from.node });
                    }
                }
            }
            // Only this node's own copies say how they caught up.
            Body::Synced(SyncReply::CaughtUp { keys, bytes })
                if op.generation == self.generation && from.node == self.me =>
            {
                self.on_caught_up(now, op.seq, keys, bytes, out);
            }
            Body::Refused(refusal) if op.generation == self.generation => {
                if let Some(peer) = self.peers.get_mut(&from.node) {
                    peer.refused(now.tick, op.seq);
                } else if from.node == self.me
                    && let Some(CatchUp { tree, with, .. }) = self.catching_up.remove(&op.seq)
                {
                    self.put_off(now, with, tree, refusal);
                }
            }
            Body::Client(ClientRequest::Repair { begin, keyspace }) => {
                let clock = Hlc::from_ms(now.wall_ms);
                let body =
                    Body::ClientReply(ClientReply { clock, outcome: self.on_repair(now, begin, keyspace) });
                out.send(Envelope { from: to, to: from, op, step: self.step(), deadline, body });
            }
            // Late, or nothing that this actor is asked.
            Body::Sync(_) | Body::Synced(_) | Body::Refused(_) => {}
            Body::Gossip(_)
            | Body::Replicate(_)
            | Body::Replicated(_)
            | Body::ForwardPut(_)
            | Body::ForwardPutReply(_)
            | Body::Client(_)
            | Body::ClientReply(_)
            | Body::Admin(_)
            | Body::AdminReply(_) => {}
        }
        self.begin(now, out);
    }

    /// A client wants all compared, or asks how far that is.
    fn on_repair(&mut self, now: Now, begin: bool, keyspace: Option<KeyspaceName>) -> Outcome {
        let Some(record) = self.record.as_ref().filter(|_| self.cluster_speaks >= Version::TWO) else {
            return Outcome::Failed(Failure::NotReady);
        };
        let only = keyspace.map(|name| record.keyspace(&name).map(|keyspace| keyspace.id));
        let Ok(only) = only.map(|found| found.ok_or(())).transpose() else {
            return Outcome::Failed(Failure::UnknownKeyspace);
        };
        let asked = |keyspace: KeyspaceId| only.is_none_or(|only| only == keyspace);
        if begin {
            self.peers.values_mut().for_each(|peer| peer.look_anew(now.tick));
        }
        let is_busy = |node: &NodeId| {
            self.catching_up.values().any(|busy| busy.with == *node && asked(busy.tree.keyspace))
        };
        let (alive, away): (Vec<_>, Vec<_>) = self.peers.iter().partition(|(_, peer)| peer.is_alive());
        let left = alive.into_iter().filter(|(node, peer)| !peer.is_settled(asked) || is_busy(node));
        let done = self.repaired.iter().filter(|(keyspace, _)| asked(**keyspace));
        let Repaired { trees, keys, bytes } = done.fold(Repaired::default(), |sum, (_, more)| Repaired {
            trees: sum.trees + more.trees,
            keys: sum.keys + more.keys,
            bytes: sum.bytes + more.bytes,
        });
        Outcome::Repair(RepairReply {
            left: left.map(|(node, _)| *node).collect(),
            away: away.into_iter().map(|(node, _)| *node).collect(),
            compared: trees,
            keys,
            bytes,
            is_full: self.is_full,
        })
    }

    fn on_caught_up(&mut self, now: Now, seq: u64, keys: u64, bytes: u64, out: &mut Outbox) {
        let Some(CatchUp { tree, with, .. }) = self.catching_up.remove(&seq) else { return };
        if let Some(peer) = self.peers.get_mut(&with) {
            peer.caught_up(now.tick, tree, keys > 0);
        }
        let repaired = self.repaired.entry(tree.keyspace).or_default();
        repaired.keys += keys;
        repaired.bytes += bytes;
        if keys > 0 {
            out.count(Count::CopyCaughtUp { keys, bytes });
        } else {
            self.not_before = now.tick.plus_ms(VAIN_PAUSE_MS);
        }
    }

    /// A copy could not catch up: it is compared again.
    fn put_off(&mut self, now: Now, with: NodeId, tree: TreeId, refusal: Refusal) {
        if let Some(peer) = self.peers.get_mut(&with) {
            // Where a copy has much to do, it takes its turn. Else the next try is likely to be in vain too.
            if refusal != Refusal::Busy {
                peer.back_off(tree);
            }
            peer.failed(now.tick, tree);
        }
        self.not_before = now.tick.plus_ms(VAIN_PAUSE_MS);
    }

    /// Whether all speak of it, and this node's copies have told their roots.
    fn can_compare(&self) -> bool {
        self.cluster_speaks >= Version::TWO && self.record.is_some() && !self.shards.is_empty()
    }

    /// Compares with whom it is time to, and has copies catch up.
    fn begin(&mut self, now: Now, out: &mut Outbox) {
        if !self.can_compare() {
            return;
        }
        let due: Vec<NodeId> =
            self.peers.iter().filter(|(_, peer)| peer.is_due(now.tick)).map(|(node, _)| *node).collect();
        for node in due {
            self.compare(now, node, out);
        }
        self.forget(now, out);
        while let Some((at, with, tree)) = self.next_behind()
            && at <= now.tick
        {
            if let Some(peer) = self.peers.get_mut(&with) {
                peer.begins(now.tick, tree);
            }
            let until = now.tick.plus_ms(CATCH_UP_MS);
            let to = Address { node: self.me, role: Role::Replica, slot: u32::from(tree.partition.0) };
            let request = SyncRequest::CatchUp { tree: name_of(tree), with };
            let seq = self.ask(to, until, request, out);
            self.catching_up.insert(seq, CatchUp { tree, with, until });
        }
    }

    /// The copy that is to catch up next, when, and with whom, if there is a place for one.
    fn next_behind(&self) -> Option<(Tick, NodeId, TreeId)> {
        let busy: Vec<TreeId> = self.catching_up.values().map(|catch_up| catch_up.tree).collect();
        let next = |(node, peer): (&NodeId, &Peer)| {
            let (at, tree) = peer.next(&busy)?;
            Some((at, *node, tree))
        };
        if busy.len() >= ACTIVE_MAX {
            return None;
        }
        // The peer that has waited longest goes first.
        let (at, node, tree) = self.peers.iter().filter_map(next).min()?;
        Some((at.max(self.not_before), node, tree))
    }

    fn report_lag(&mut self, now: Now, out: &mut Outbox) {
        if self.can_compare() && self.next_lag_report <= now.tick {
            self.next_lag_report = now.tick.plus_ms(LAG_REPORT_MS);
            for (node, peer) in &self.peers {
                out.count(Count::ReplicationLag { peer: *node, ms: peer.lag_ms(now.tick) });
            }
        }
    }

    fn compare(&mut self, now: Now, node: NodeId, out: &mut Outbox) {
        let shared = self.shared(node);
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let roots = peer.next_part(now.tick, shared);
        if roots.is_empty() {
            return;
        }
        let until = peer.answer_deadline(now.tick);
        let to = Address { node, role: Role::Syncer, slot: 0 };
        let seq = self.ask(to, until, SyncRequest::CompareRoots { roots }, out);
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.asked(seq, until);
        }
    }

    fn ask(&mut self, to: Address, until: Tick, request: SyncRequest, out: &mut Outbox) -> u64 {
        self.last += 1;
        out.send(Envelope {
            from: Address { node: self.me, role: Role::Syncer, slot: 0 },
            to,
            op: OpId { generation: self.generation, seq: self.last },
            step: self.step(),
            deadline: until,
            body: Body::Sync(request),
        });
        self.last
    }
}

fn name_of(tree: TreeId) -> TreeName {
    TreeName { partition: tree.partition, keyspace: tree.keyspace }
}

fn id_of(tree: TreeName) -> TreeId {
    TreeId { partition: tree.partition, keyspace: tree.keyspace }
}

impl Machine for Syncer {
    fn handle(&mut self, now: Now, event: Event, out: &mut Outbox) {
        match event {
            Event::Message(envelope) => self.on_message(now, envelope, out),
            Event::Fact(Fact::RingAdopted(record)) => self.record = Some(record),
            Event::Fact(Fact::PeersChanged(peers)) => self.on_peers(now, &peers),
            Event::Fact(Fact::RootsChanged { shard, roots, graves }) => {
                self.graves.insert(shard, graves);
                self.on_roots(now, shard, roots);
            }
            Event::Fact(Fact::CopiesChanged { shard, copies }) => {
                match copies.is_unfenced {
                    true => self.unfenced.insert(shard),
                    false => self.unfenced.remove(&shard),
                };
                self.begin_anew(now, out);
            }
            Event::Fact(Fact::PeerSpeaks { node, version }) => {
                self.speaks.insert(node, version);
                self.begin_anew(now, out);
            }
            Event::Fact(Fact::ClusterSpeaks(version)) => self.cluster_speaks = version,
            Event::Fact(Fact::RoomChanged(room)) => self.is_full = room.level != RoomLevel::Enough,
            // It asks the disk for nothing, and the rest of the node is nothing to it.
            Event::Fact(_) | Event::Own(_) => {}
        }
    }

    fn next_timeout(&self) -> Option<(Tick, &'static str)> {
        let anew =
            (!self.unfenced.is_empty() && self.record.is_some()).then_some((self.ask_anew, "begin anew"));
        if !self.can_compare() {
            return anew;
        }
        let forget = self.collector.wakes_at().map(|at| (at, "forget"));
        let compare = self.peers.values().filter_map(Peer::wakes_at).map(|at| (at, "compare"));
        let late = self.catching_up.values().map(|catch_up| (catch_up.until, "late"));
        let next = self.next_behind().map(|(at, ..)| (at, "catch up"));
        compare.chain(late).chain(next).chain(forget).chain(anew).chain([(self.next_lag_report, "lag")]).min()
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        let is_late = |_: &u64, catch_up: &mut CatchUp| catch_up.until <= now.tick;
        let late: Vec<CatchUp> = self.catching_up.extract_if(.., is_late).map(|(_, late)| late).collect();
        for CatchUp { tree, with, .. } in late {
            // It has merged all that time, and goes on soon.
            if let Some(peer) = self.peers.get_mut(&with) {
                peer.failed(now.tick, tree);
            }
        }
        self.peers.values_mut().for_each(|peer| peer.give_up_if_late(now.tick));
        self.report_lag(now, out);
        self.begin_anew(now, out);
        self.begin(now, out);
    }
}
