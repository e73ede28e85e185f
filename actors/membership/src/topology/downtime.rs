//! Tracks how long members have been dead. After `replace_after`, a member is replaced until it returns.

use crate::context::Context;
use crate::swim::{PeerTable, is_dead};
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
        self.dead_since = peers.select(is_dead).map(|node| (node, since(node))).collect();
    }

    /// The members to replace or to reinstate, with their new states.
    pub fn state_changes(
        &self,
        cx: &Context,
        peers: &PeerTable,
        record: &Record,
    ) -> Vec<(NodeId, MemberState)> {
        let Some(after_ms) = cx.local.config.replace_after_ms else { return Vec::new() };
        if self.dead_since.is_empty()
            && record.roster.iter().all(|entry| entry.state != MemberState::Replaced)
        {
            return Vec::new();
        }
        let is_overdue = |since: &Tick| cx.now.since_us(*since) / 1000 >= after_ms;
        // After a start no peer is marked dead yet, so only a peer that is known to be alive has returned.
        record.due_transitions(
            |node| self.dead_since.get(node).is_some_and(is_overdue),
            |node| !peers.is_alive(node),
        )
    }
}
