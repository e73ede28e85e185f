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
    /// The time at which the next of them becomes overdue.
    next_overdue_at: Option<Tick>,
}

impl Downtime {
    pub fn update(&mut self, now: Tick, peers: &PeerTable) {
        let since = |node| self.dead_since.get(&node).copied().unwrap_or(now);
        self.dead_since = peers.dead().map(|node| (node, since(node))).collect();
    }

    /// Sets the timer for the next peer that becomes overdue.
    pub fn schedule(&mut self, cx: &Context) {
        let deadlines = self.dead_since.values().filter_map(|since| overdue_at(cx, *since));
        self.next_overdue_at = deadlines.filter(|at| *at > cx.now).min();
    }

    pub fn next_overdue_at(&self) -> Option<Tick> {
        self.next_overdue_at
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
    overdue_at(cx, dead_since).is_some_and(|at| at <= cx.now)
}

fn overdue_at(cx: &Context, dead_since: Tick) -> Option<Tick> {
    cx.local.config.replace_after_ms.map(|after_ms| dead_since.plus_ms(after_ms))
}
