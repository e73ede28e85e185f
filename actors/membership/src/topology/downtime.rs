//! Tracks how long members have been dead. After `replace_after`, a member is replaced until it returns.

use crate::context::Context;
use crate::swim::PeerTable;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::NodeId;
use anser_model::ring::{MemberState, Record};
use anser_proto::Tick;

#[derive(Debug, Default)]
pub(super) struct Downtime {
    /// The time at which this process first saw each dead peer as dead.
    dead_since: BTreeMap<NodeId, Tick>,
}

impl Downtime {
    pub fn update(&mut self, now: Tick, peers: &PeerTable) {
        let since = |node| self.dead_since.get(&node).copied().unwrap_or(now);
        self.dead_since = peers.dead().map(|node| (node, since(node))).collect();
    }

    /// Whether any peer has been dead for `replace_after`.
    pub fn is_any_overdue(&self, cx: &Context) -> bool {
        self.dead_since.values().any(|since| is_overdue(cx, *since))
    }

    /// The members to replace or to reinstate, with their new states.
    pub fn state_changes(
        &self,
        cx: &Context,
        peers: &PeerTable,
        record: &Record,
    ) -> Vec<(NodeId, MemberState)> {
        if cx.local.config.replace_after_ms.is_none() {
            return Vec::new();
        }
        // After a start no peer is marked dead yet, so only a peer that is known to be alive has returned.
        record.due_transitions(
            |node| self.dead_since.get(node).is_some_and(|since| is_overdue(cx, *since)),
            |node| !peers.is_alive(node),
        )
    }
}

fn is_overdue(cx: &Context, dead_since: Tick) -> bool {
    cx.local.config.replace_after_ms.is_some_and(|after_ms| cx.now.since_us(dead_since) / 1000 >= after_ms)
}
