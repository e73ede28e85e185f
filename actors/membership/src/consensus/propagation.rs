//! Delays the reply to an operator's ring change until all live members have the new ring record, or a short
//! timeout expires.

use crate::context::{Context, Sender};
use crate::swim::{PeerTable, is_alive};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::{NodeId, RingVersion};
use anser_proto::Tick;
use anser_proto::admin::AdminReply;

/// The longest wait for the live members.
const PROPAGATION_MS: u64 = 250;
/// An operator gets a reply at least this long before the request's deadline.
const REPLY_MARGIN_MS: u64 = 100;

/// The latest time for the reply to an operator.
pub(super) fn reply_deadline(operator: Sender) -> Tick {
    Tick(operator.deadline.0.saturating_sub(REPLY_MARGIN_MS * 1000))
}

#[derive(Debug, Default)]
pub(super) struct Propagation {
    /// Operators, with the ring version that contains their change and the end of their wait.
    waiting: Vec<(Sender, RingVersion, Tick)>,
    /// The ring version in each peer's last message.
    versions: BTreeMap<NodeId, RingVersion>,
}

impl Propagation {
    pub fn on_contact(&mut self, from: Sender) {
        self.versions.insert(from.node(), from.ring_version);
    }

    /// Whether a peer is known to have this ring version or a later one.
    pub fn has_reached(&self, node: &NodeId, version: RingVersion) -> bool {
        self.versions.get(node).is_some_and(|known| *known >= version)
    }

    /// Starts the wait for the `operators` whose changes are in the record that was just adopted.
    pub fn on_adopted(&mut self, cx: &Context, operators: Vec<Sender>) {
        self.versions.retain(|node, _| cx.is_member(node));
        for operator in operators {
            let deadline = cx.now.plus_ms(PROPAGATION_MS).min(reply_deadline(operator));
            self.waiting.push((operator, cx.local.ring_version(), deadline));
        }
    }

    pub fn confirm(&mut self, cx: &mut Context, peers: &PeerTable) {
        let now = cx.now;
        let is_done = |(_, version, deadline): &mut (Sender, RingVersion, Tick)| {
            *deadline <= now || peers.select(is_alive).all(|node| self.versions.get(&node) >= Some(&*version))
        };
        for (operator, ..) in self.waiting.extract_if(.., is_done) {
            cx.respond_admin(operator, AdminReply::Changed { step: cx.local.ring_version() });
        }
    }

    pub fn next_deadline(&self) -> Option<Tick> {
        self.waiting.iter().map(|(.., deadline)| *deadline).min()
    }
}
