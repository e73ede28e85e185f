//! The nodes that answer probes but let requests time out, as a node with a slow disk does.
//!
//! Such a node is still sent the writes of its keys, so its recovery is measured without risking an update.
//! After an update has succeeded elsewhere, the node is asked for the key's stamp, which shows that the write
//! has arrived, and for its digest, which waits until that write is synced.
//!
//! A node also counts as slow if its own executor has lagged, since a queue of such batches would time out.
//! A node that has found its own executor slow says so in its answers to probes, so that the other
//! coordinators need not lose an update each. A node whose proposer has lagged steps aside instead.

use crate::quorum::operation::Cx;
use crate::quorum::route::{KeyspaceInfo, Plan};
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader};
use alloc::collections::BTreeMap;
use anser_machine::{Count, UpdateCount};
use anser_model::ring::Durability;
use anser_model::{Hlc, Key, NodeId};
use anser_proto::Tick;
use anser_proto::replicate::{ReadMode, ReplicaReply, ReplicaRequest};
use anser_proto::types::update::PROBE_PATIENCE;

/// How long a node counts as slow if no further write measures it.
const SLOW_MS: u64 = 30_000;
/// How long a node reports that its own proposer or executor is slow. It may have no requests by which to
/// notice its recovery.
const REPORT_MS: u64 = 5_000;
/// A node has recovered once it has synced this many writes in a row promptly.
const PROMPT_SYNCS_MIN: u8 = 2;

/// At most one entry per ring member.
#[derive(Debug, Default)]
pub(crate) struct SlowNodes(BTreeMap<NodeId, SlowNode>);

#[derive(Debug)]
struct SlowNode {
    found_at: Tick,
    until: Tick,
    prompt_syncs: u8,
    probe: Option<SyncProbe>,
}

/// An update that has succeeded, and whose write the slow replicas receive too.
pub(crate) struct WrittenUpdate<'a> {
    pub keyspace_info: &'a KeyspaceInfo,
    pub key: &'a Key,
    pub plan: &'a Plan,
    pub issued: Hlc,
}

/// The two reads that time one sync.
#[derive(Debug)]
struct SyncProbe {
    op: OpNumber,
    /// A later sync is slow.
    due: Tick,
    /// The update's write has a later timestamp.
    issued: Hlc,
    /// Whether only the read of a state with cells waits for the sync.
    needs_cells: bool,
    has_write: bool,
    is_synced: bool,
}

impl SlowNodes {
    /// Records that a node has let an update time out, or has lagged.
    pub fn insert(&mut self, node: NodeId, now: Tick) {
        let slow = SlowNode { found_at: now, until: now.plus_ms(SLOW_MS), prompt_syncs: 0, probe: None };
        self.0.insert(node, slow);
    }

    pub fn contains(&self, node: &NodeId, now: Tick) -> bool {
        self.0.get(node).is_some_and(|slow| now < slow.until)
    }

    /// Whether a node was found slow so recently that it should report it.
    pub fn is_recent(&self, node: &NodeId, now: Tick) -> bool {
        self.0.get(node).is_some_and(|slow| now < slow.found_at.plus_ms(REPORT_MS))
    }

    pub fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.0.retain(|node, _| keep(node));
    }

    /// Probes the slow replicas of an update that arrived at `since` and has just succeeded. A sync is prompt
    /// if it takes little longer than that update, so a cluster of equally slow disks has no slow node.
    pub fn probe(&mut self, update: &WrittenUpdate<'_>, since: Tick, cx: &mut Cx<'_>) {
        let now = cx.now.tick;
        self.0.retain(|_, slow| now < slow.until);
        for (node, slow) in &mut self.0 {
            let is_pending = slow.probe.as_ref().is_some_and(|probe| now <= probe.due);
            if is_pending || !update.plan.is_current_replica(node) || cx.view.is_dead(node) {
                continue;
            }
            if slow.probe.is_some() {
                slow.prompt_syncs = 0;
            }
            let patience_us = u64::try_from(PROBE_PATIENCE.as_micros()).unwrap_or(u64::MAX);
            let probe = SyncProbe {
                op: cx.view.next_number(),
                due: now.plus_us(now.since_us(since)).plus_us(patience_us),
                issued: update.issued,
                needs_cells: update.keyspace_info.durability == Durability::Interval,
                has_write: false,
                is_synced: false,
            };
            probe.send(*node, update, cx);
            slow.probe = Some(probe);
        }
    }

    /// Records a node's answer to one of the reads of probe `op`.
    pub fn answered(&mut self, node: NodeId, op: OpNumber, reply: &ReplicaReply, now: Tick) {
        let Some(slow) = self.0.get_mut(&node) else { return };
        let Some(probe) = slow.probe.as_mut().filter(|probe| probe.op == op && now <= probe.due) else {
            return;
        };
        match *reply {
            ReplicaReply::Stamp { newest, has_cells, .. } => {
                probe.has_write = newest > probe.issued && (has_cells || !probe.needs_cells);
                if !probe.has_write {
                    // The update changed nothing, or the node has not stored it. The digest proves nothing.
                    slow.probe = None;
                    return;
                }
                slow.until = now.plus_ms(SLOW_MS);
            }
            ReplicaReply::Digest { .. } => probe.is_synced = true,
            _ => return,
        }
        if probe.has_write && probe.is_synced {
            slow.probe = None;
            slow.prompt_syncs += 1;
            if slow.prompt_syncs >= PROMPT_SYNCS_MIN {
                self.0.remove(&node);
            }
        }
    }
}

impl SyncProbe {
    fn send(&self, node: NodeId, update: &WrittenUpdate<'_>, cx: &mut Cx<'_>) {
        let epoch = update.keyspace_info.epoch(update.plan);
        let header = RequestHeader { op: self.op, attempt: Attempt::PRESENCE, epoch, deadline: self.due };
        let place = cx.view.place(update.keyspace_info.id, update.plan);
        for want in [ReadMode::Stamp, ReadMode::Digest] {
            let request = ReplicaRequest::ReadState { place, key: update.key.clone(), want };
            cx.view.ask(node, header, request, cx.out);
        }
        cx.out.count(Count::Update(UpdateCount::Probe));
    }
}
