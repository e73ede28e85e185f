//! Carries the members' [confirmations](anser_model::ring::Confirmations) to the driver.
//!
//! Invariant (I-168): a confirmation counts only for the data directory that made it, and for the ring
//! version that asked for it. Nothing here is persistent: a member repeats its confirmation until a record
//! has it, and repeats its full handoff after a restart.

use crate::context::Context;
use crate::swim::PeerTable;
use alloc::collections::BTreeMap;
use anser_model::ring::Record;
use anser_model::{DirectoryId, Member, NodeId, RingVersion};
use anser_proto::Tick;
use anser_proto::quorum::gossip::Gossip;

/// The longest time for which new moves wait for the confirmations of an exclusion.
const MOVES_WAIT_MS_MAX: u64 = 5_000;

#[derive(Debug, Default)]
pub(super) struct PendingConfirmations {
    /// The last confirmation of each member, which may be this node, until a record has it.
    by_node: BTreeMap<NodeId, (DirectoryId, RingVersion)>,
    /// The last ring version that asked for confirmations, and when this node first saw it.
    asked: (RingVersion, Tick),
}

impl PendingConfirmations {
    pub fn insert(&mut self, member: Member, asked_at: RingVersion) {
        self.by_node.insert(member.node, (member.folder, asked_at));
    }

    /// Discards the confirmations that `record` does not await. It may have yet to ask for a later one.
    pub fn follow(&mut self, now: Tick, record: &Record) {
        if self.asked.0 != record.confirmations.asked_at() {
            self.asked = (record.confirmations.asked_at(), now);
        }
        self.by_node.retain(|node, (folder, asked_at)| {
            let awaited = record.confirmations.awaited_from(&Member { node: *node, folder: *folder });
            awaited == Some(*asked_at) || *asked_at > record.ring_version
        });
    }

    pub fn is_empty(&self) -> bool {
        self.by_node.is_empty()
    }

    /// Whether a member has confirmed what `record` asks of it.
    pub fn has_confirmed(&self, record: &Record, member: &Member) -> bool {
        let awaited = record.confirmations.awaited_from(member);
        awaited.is_some_and(|asked_at| self.by_node.get(&member.node) == Some(&(member.folder, asked_at)))
    }

    /// Whether new moves wait. Their epochs would interrupt the full handoffs, which are much shorter. A
    /// member that dies after the healing has then usually confirmed, and needs no operator either.
    pub fn delays_moves(&self, now: Tick, peers: &PeerTable, record: &Record) -> bool {
        let members = || record.roster.iter().map(|entry| &entry.member);
        let is_awaited = |member: &Member| {
            peers.is_alive(&member.node) && record.confirmations.awaited_from(member).is_some()
        };
        now < self.asked.1.plus_ms(MOVES_WAIT_MS_MAX)
            && members().any(is_awaited)
            && members().any(|member| record.is_excluded(&member.node))
    }

    /// Sends this node's confirmation, if it has one and is not the driver.
    pub fn send_own(&self, cx: &mut Context, driver: NodeId) {
        if let Some(&(directory, asked_at)) = self.by_node.get(&cx.me())
            && driver != cx.me()
        {
            cx.send(driver, Gossip::HandedOff { directory, asked_at });
        }
    }
}
