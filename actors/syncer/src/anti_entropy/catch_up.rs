//! Proves to returning clients that this node has the earlier writes of another data centre.
//!
//! A *pass* repairs each local tree of a keyspace from so many nodes of that data centre that they include a
//! holder of every acknowledged write. All clients share the passes, and the node keeps nothing per client.
//!
//! Invariant (I-238): a pass vouches only for writes from before its start, and counts only the repairs that
//! started after that. A ring change discards all passes.
//!
//! The replication lag is no such proof, since it rests on samples. Nor are equal roots, which are published
//! late. A manual repair would do, but each request restarts it.

mod relay;

use super::{AntiEntropy, Repair, wan};
use crate::context::Context;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::Peers;
use anser_model::merkle::TreeId;
use anser_model::ring::{DcName, Keyspace, Record};
use anser_model::{KeyspaceId, NodeId, PartitionId};
use anser_proto::Tick;
use anser_proto::quorum::catch_up::{CATCH_UP_REPAIRS_MAX, CatchUpRequest};
use anser_proto::quorum::gossip::PeerState;

/// The least interval between the starts of two passes with one subject (I-239).
const PASS_INTERVAL_MS: u64 = 5_000;
/// A pass is abandoned if no client has asked for it for this long.
const UNWANTED_MS: u64 = 30_000;
/// After a refused repair, the pause of all passes if the window cannot narrow, and that of the tree.
const PAUSE_MS: u64 = 100;
const TREE_PAUSE_MS: u64 = 1_000;
/// The initial and least window of a pass. It leaves some slots to anti-entropy.
const WINDOW_MIN: usize = super::WAN_REPAIRS_MAX - 2;
/// A repair that fetches no more than this widens the window by one. A larger one halves it.
const LIGHT_REPAIR_BYTES: u64 = 16 << 10;
/// A refusal narrows the window by one part in this many.
const REFUSAL_PARTS: usize = 8;
/// The spacing of the repairs beyond the least window, since a shard lists only a few trees at once.
const SPACING_US: u64 = 800;
/// A late timer is made up for by at most this time.
const BURST_US: u64 = 4 * SPACING_US;

/// The writes that a pass fetches.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PassSubject {
    keyspace: KeyspaceId,
    from: DcName,
    has_weak_writes: bool,
}

/// The passes with one subject.
#[derive(Debug, Default)]
struct Passes {
    /// The start of the last complete pass.
    proven_at: Option<Tick>,
    running: Option<Pass>,
    reports: relay::PassReports,
}

#[derive(Debug)]
struct Pass {
    started_at: Tick,
    asked_at: Tick,
    pending: Vec<PendingTree>,
    /// The pass starts no repair while this many run over the WAN.
    window: usize,
}

#[derive(Debug)]
struct PendingTree {
    tree: TreeId,
    /// The sources that have not been read, in the order of their turns.
    unread: Vec<NodeId>,
    /// The number of nodes that acknowledge a write at `local_quorum`.
    quorum: usize,
    not_before: Tick,
}

/// The passes of a node. There are at most two subjects for each keyspace and data centre.
#[derive(Debug, Default)]
pub(super) struct CatchUps {
    subjects: BTreeMap<PassSubject, Passes>,
    paused_until: Tick,
    spaced_until: Tick,
    /// Set while a repair may be waiting only for its spacing.
    pub wakes_at: Option<Tick>,
}

impl AntiEntropy {
    /// Whether this node has the writes that a client asks for. If not, a pass runs or will soon start.
    fn catch_up(&mut self, cx: &Context, request: CatchUpRequest) -> bool {
        let CatchUpRequest { keyspace, from, ring_version, age_ms, has_weak_writes, .. } = request;
        let Some(record) = &cx.local.record else { return false };
        let Some(keyspace) = record.keyspace(&keyspace) else { return false };
        let is_remote = record.entry(&cx.local.id).is_some_and(|me| me.dc != from);
        if record.ring_version != ring_version || !is_remote || !self.has_roots() {
            return false;
        }
        let Some(age_ms) = age_ms else { return true };
        // A data centre that was removed has nothing left to fetch.
        if record.roster.iter().all(|entry| entry.dc != from) {
            return true;
        }
        let subject = PassSubject { keyspace: keyspace.id, from, has_weak_writes };
        let mut passes = self.catch_ups.subjects.remove(&subject).unwrap_or_default();
        // The request's time in transit only makes the writes seem more recent.
        let is_proven = passes.proven_at.is_some_and(|at| cx.now < at.plus_us(age_ms.saturating_mul(1000)));
        let may_start = passes.proven_at.is_none_or(|at| at.plus_ms(PASS_INTERVAL_MS) <= cx.now);
        let starts = !is_proven && may_start && passes.running.is_none();
        if starts {
            let pending = pending_trees(cx, record, keyspace, &subject);
            passes.running = Some(Pass { started_at: cx.now, asked_at: cx.now, pending, window: WINDOW_MIN });
            passes.settle(has_weak_writes, &self.members);
        } else if let Some(pass) = &mut passes.running {
            pass.asked_at = cx.now;
        }
        self.catch_ups.subjects.insert(subject, passes);
        is_proven
    }

    pub(super) fn start_catch_up_repairs(&mut self, cx: &mut Context) {
        for passes in self.catch_ups.subjects.values_mut() {
            passes.running.take_if(|pass| pass.asked_at.plus_ms(UNWANTED_MS) <= cx.now);
        }
        self.catch_ups.wakes_at = None;
        while self.catch_ups.is_running() {
            let next = self.catch_ups.next_repair(cx.now, &self.members, &self.repairs);
            let Some((source, tree)) = next else { return };
            self.start_repair(cx, source, tree);
        }
    }
}

impl CatchUps {
    pub fn is_running(&self) -> bool {
        self.subjects.values().any(|passes| passes.running.is_some())
    }

    /// Counts a complete repair, whether a pass or anti-entropy has started it.
    pub fn on_repaired(&mut self, repair: &Repair, bytes: u64, members: &Peers) {
        for (subject, passes) in &mut self.subjects {
            if subject.keyspace == repair.tree.keyspace
                && repair.is_remote
                && let Some(pass) = &mut passes.running
                && pass.started_at <= repair.started_at
                && let Some(pending) = pass.pending.iter_mut().find(|pending| pending.tree == repair.tree)
            {
                pending.unread.retain(|source| *source != repair.source);
                let window = if bytes <= LIGHT_REPAIR_BYTES { pass.window + 1 } else { pass.window / 2 };
                pass.window = window.clamp(WINDOW_MIN, CATCH_UP_REPAIRS_MAX);
                passes.settle(subject.has_weak_writes, members);
            }
        }
    }

    pub fn on_refused(&mut self, now: Tick, tree: TreeId) {
        for pass in self.subjects.values_mut().filter_map(|passes| passes.running.as_mut()) {
            let Some(pending) = pass.pending.iter_mut().find(|pending| pending.tree == tree) else {
                continue;
            };
            pending.not_before = now.plus_ms(TREE_PAUSE_MS);
            if pass.window == WINDOW_MIN {
                self.paused_until = now.plus_ms(PAUSE_MS);
            }
            pass.window = WINDOW_MIN.max(pass.window - pass.window / REFUSAL_PARTS);
        }
    }

    /// Ends the passes that have read enough sources.
    pub fn settle(&mut self, members: &Peers) {
        for (subject, passes) in &mut self.subjects {
            passes.settle(subject.has_weak_writes, members);
        }
    }

    /// The source and tree of the next repair. The oldest pass goes first, so that none starves.
    fn next_repair(
        &mut self,
        now: Tick,
        members: &Peers,
        repairs: &BTreeMap<u64, Repair>,
    ) -> Option<(NodeId, TreeId)> {
        if now < self.paused_until {
            return None;
        }
        let in_flight = repairs.values().filter(|repair| repair.is_remote).count();
        if in_flight >= WINDOW_MIN && now < self.spaced_until {
            self.wakes_at = Some(self.spaced_until);
            return None;
        }
        let busy: BTreeSet<TreeId> = repairs.values().map(|repair| repair.tree).collect();
        let running = self.subjects.values_mut().filter_map(|passes| passes.running.as_mut());
        let mut passes: Vec<&mut Pass> = running.filter(|pass| in_flight < pass.window).collect();
        passes.sort_by_key(|pass| pass.started_at);
        for pending in passes.into_iter().flat_map(|pass| &mut pass.pending) {
            if now < pending.not_before || busy.contains(&pending.tree) {
                continue;
            }
            if let Some(turn) = pending.unread.iter().position(|source| is_alive(members, source)) {
                // If this source fails, the others come first.
                let source = pending.unread.remove(turn);
                pending.unread.push(source);
                let earliest = Tick(now.0.saturating_sub(BURST_US));
                self.spaced_until = self.spaced_until.clamp(earliest, now).plus_us(SPACING_US);
                return Some((source, pending.tree));
            }
        }
        None
    }
}

impl Passes {
    fn settle(&mut self, has_weak_writes: bool, members: &Peers) {
        let Some(pass) = &mut self.running else { return };
        pass.pending.retain(|pending| {
            let may_hide_quorum = pending.unread.len() >= pending.quorum;
            // A weak write may have a single holder, for example after the loss of a hint.
            may_hide_quorum || (has_weak_writes && pending.unread.iter().any(|node| is_alive(members, node)))
        });
        if pass.pending.is_empty() {
            self.proven_at = Some(pass.started_at);
            self.running = None;
        }
    }
}

/// This node's trees of a keyspace, each with its sources.
fn pending_trees(
    cx: &Context,
    record: &Record,
    keyspace: &Keyspace,
    subject: &PassSubject,
) -> Vec<PendingTree> {
    let is_source = |node: &NodeId| record.entry(node).is_some_and(|entry| entry.dc == subject.from);
    let mut trees = Vec::new();
    for partition in (0..record.partitions).map(PartitionId) {
        let tree = TreeId { partition, keyspace: keyspace.id };
        let local_replicas = wan::local_replicas(cx, tree);
        let Some(turn) = local_replicas.iter().position(|node| *node == cx.local.id) else { continue };
        let replicas = record.placement.replicas(&keyspace.replicas, partition);
        let mut unread: Vec<NodeId> = replicas.map(|member| member.node).filter(is_source).collect();
        let quorum = unread.len() / 2 + 1;
        if subject.has_weak_writes {
            // A hint is dropped only after this replica has fetched it (I-18), so none slips through.
            let fallbacks = record.placement.fallbacks(&keyspace.replicas, partition);
            unread.extend(fallbacks.map(|member| member.node).filter(is_source));
        }
        trees.push((turn, PendingTree { tree, unread, quorum, not_before: cx.now }));
    }
    // The local replicas begin with different trees and pass the keys on, so that few cross the WAN twice.
    // Anti-entropy repairs adjacent partitions. They are scattered, or they would widen the window too far.
    trees.sort_by_key(|(turn, pending)| (*turn, pending.tree.partition.0.wrapping_mul(super::GOLDEN_RATIO)));
    trees.into_iter().map(|(_, pending)| pending).collect()
}

fn is_alive(members: &Peers, node: &NodeId) -> bool {
    members.get(node).is_some_and(|view| view.state == PeerState::Alive)
}
