//! Delays the reply to an operator's ring change until all live members have the new ring record, or a
//! timeout expires.
//!
//! A member that answers but lacks the record is still saving it, and is awaited for longer than a silent
//! one, which may have just failed. In a large cluster the wait is always short: members acknowledge a record
//! to the member that forwarded it, and pings would make them all pull it from this node.

use super::distribution::DIRECT_MEMBERS_MAX;
use crate::context::{Context, ReplyTo};
use crate::swim::{PeerTable, is_alive};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::{NodeId, RingVersion};
use anser_proto::Tick;
use anser_proto::admin::AdminReply;

/// The longest wait for a member that has sent nothing since the record was adopted here.
const SILENT_WAIT_MS: u64 = 250;
/// The longest wait for any other member.
const WAIT_MS_MAX: u64 = 2000;
/// The interval between pings to the members that lack the record.
const PING_INTERVAL_MS: u64 = SILENT_WAIT_MS / 2;
/// An operator gets a reply at least this long before the request's deadline.
const REPLY_MARGIN_MS: u64 = 100;

/// The latest time for the reply to an operator.
pub(super) fn reply_deadline(operator: ReplyTo) -> Tick {
    Tick(operator.deadline.0.saturating_sub(REPLY_MARGIN_MS * 1000))
}

/// An operator whose change is decided.
#[derive(Debug)]
struct Waiter {
    operator: ReplyTo,
    /// The ring version that contains the change.
    version: RingVersion,
    adopted_at: Tick,
    /// The end of the wait for silent members; `None` once it has passed.
    silent_until: Option<Tick>,
    ping_at: Option<Tick>,
    deadline: Tick,
}

#[derive(Debug, Default)]
pub(super) struct Propagation {
    waiting: Vec<Waiter>,
    /// The ring version in each peer's last message, and the time of that message.
    contacts: BTreeMap<NodeId, (RingVersion, Tick)>,
}

impl Propagation {
    pub fn on_contact(&mut self, now: Tick, from: ReplyTo) {
        self.contacts.insert(from.node(), (from.ring_version, now));
    }

    /// Whether a peer is known to have this ring version or a later one.
    pub fn has_reached(&self, node: &NodeId, version: RingVersion) -> bool {
        self.contacts.get(node).is_some_and(|(known, _)| *known >= version)
    }

    /// Starts the wait for the `operators` whose changes are in the record that was just adopted.
    pub fn on_adopted(&mut self, cx: &Context, operators: Vec<ReplyTo>) {
        self.contacts.retain(|node, _| cx.is_member(node));
        let is_small = cx.record().is_some_and(|record| record.roster.len() <= DIRECT_MEMBERS_MAX);
        let wait_ms = if is_small { WAIT_MS_MAX } else { SILENT_WAIT_MS };
        self.waiting.extend(operators.into_iter().map(|operator| Waiter {
            operator,
            version: cx.local.ring_version(),
            adopted_at: cx.now,
            silent_until: Some(cx.now.plus_ms(SILENT_WAIT_MS)),
            ping_at: is_small.then(|| cx.now.plus_ms(PING_INTERVAL_MS)),
            deadline: cx.now.plus_ms(wait_ms).min(reply_deadline(operator)),
        }));
    }

    /// Replies to the operators whose wait is over. Returns the peers to ping.
    pub fn confirm(&mut self, cx: &mut Context, peers: &PeerTable) -> BTreeSet<NodeId> {
        let mut to_ping = BTreeSet::new();
        for mut waiter in core::mem::take(&mut self.waiting) {
            let now = cx.now;
            waiter.silent_until.take_if(|at| *at <= now);
            let Waiter { version, adopted_at, silent_until, .. } = &waiter;
            let is_awaited = |node: &NodeId| {
                let has_answered = self.contacts.get(node).is_some_and(|(_, at)| at > adopted_at);
                !self.has_reached(node, *version) && (has_answered || silent_until.is_some())
            };
            if waiter.deadline <= now || !peers.select(is_alive).any(|node| is_awaited(&node)) {
                cx.respond_admin(
                    waiter.operator,
                    AdminReply::Changed { ring_version: cx.local.ring_version() },
                );
                continue;
            }
            if waiter.ping_at.is_some_and(|at| at <= now) {
                to_ping.extend(peers.select(is_alive).filter(is_awaited));
                waiter.ping_at = Some(now.plus_ms(PING_INTERVAL_MS));
            }
            self.waiting.push(waiter);
        }
        to_ping
    }

    pub fn next_deadline(&self) -> Option<Tick> {
        self.waiting
            .iter()
            .flat_map(|waiter| [waiter.ping_at, waiter.silent_until, Some(waiter.deadline)])
            .flatten()
            .min()
    }
}
