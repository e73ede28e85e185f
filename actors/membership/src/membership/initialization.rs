//! Serves `anser init`: saves the genesis record and its members' addresses.
//!
//! The command of a release before 0.5.0 checks no member's release, so its request waits until this
//! node has connected to them. The command of 0.5.0 or 0.6.0 accepts members of 0.5.0. The network refuses
//! those until their upgrade, which costs a new cluster no data.

use super::Components;
use crate::context::{Context, ReplyTo, Timer};
use alloc::vec::Vec;
use anser_machine::Fact;
use anser_model::NodeId;
use anser_model::ring::{Record, Requester};
use anser_proto::admin::{AdminReply, AttributedInit};
use anser_proto::{Refusal, Tick};
use bytes::Bytes;
use core::net::SocketAddr;

/// The longest wait for the members' handshakes. It ends before the command's timeout.
const HOLD_MS: u64 = 4000;
/// The interval between pings, which make the network dial those members.
const PING_INTERVAL_MS: u64 = 200;

/// An operator's request to initialize the cluster.
#[derive(Debug)]
struct InitRequest {
    operator: ReplyTo,
    requester: Option<Requester>,
    /// The encoded genesis record.
    bytes: Bytes,
    addresses: Vec<(NodeId, SocketAddr)>,
}

/// A valid request that waits for the members' handshakes.
#[derive(Debug)]
pub(super) struct HeldInit {
    request: InitRequest,
    record: Record,
    ping_at: Tick,
    refuse_at: Tick,
}

impl HeldInit {
    pub fn timer(&self) -> Timer {
        (self.ping_at.min(self.refuse_at), "contact initial members")
    }
}

impl Components {
    pub(super) fn on_init_request(&mut self, cx: &mut Context, operator: ReplyTo, request: AttributedInit) {
        let AttributedInit { record: bytes, addresses, ignores_quarantine, requester } = request;
        if !ignores_quarantine && cx.record().is_none() && cx.local.is_beside_quarantine() {
            // Every release of the command can decode this refusal. The node's log has the remedy.
            return cx.respond_admin(operator, AdminReply::BadGenesis);
        }
        self.initialize(cx, InitRequest { operator, requester, bytes, addresses });
    }

    /// Saves the record and the addresses. The operator gets a reply once both are durable.
    fn initialize(&mut self, cx: &mut Context, mut request: InitRequest) {
        let Some(record) = self.consensus.admit_genesis(cx, request.operator, &request.bytes) else { return };
        request.addresses.retain(|(node, _)| *node != cx.me() && record.entry(node).is_some());
        request.addresses.sort_unstable();
        request.addresses.dedup_by_key(|(node, _)| *node);
        if !self.versions.unseen_members(cx, &record).is_empty() {
            return self.hold_init(cx, request, record);
        }
        let InitRequest { operator, requester, bytes, addresses } = request;
        // A repeated request must not date the initialization after later changes.
        let is_new = cx.record().is_none_or(|own| own.ring_version == record.ring_version);
        if is_new && let Some(requester) = requester {
            self.proposer().on_initialized(record.genesis_event(cx.corrected_wall_ms, requester));
        }
        self.peer_store.save(cx, &mut self.swim, &mut self.peer_directories, &addresses);
        match cx.record() {
            Some(_) => self.swim.learn_addresses(cx, &addresses),
            None => self.genesis_addresses = addresses,
        }
        self.versions.on_initialized(cx.now);
        self.consensus.save_genesis(cx, operator, bytes, record);
    }

    /// Keeps the request in place of any earlier one.
    fn hold_init(&mut self, cx: &mut Context, request: InitRequest, record: Record) {
        self.swim.learn_addresses(cx, &request.addresses);
        let held = HeldInit { request, record, ping_at: cx.now, refuse_at: cx.now.plus_ms(HOLD_MS) };
        if let Some(earlier) = self.held_init.replace(held) {
            cx.refuse(earlier.request.operator, Refusal::Busy);
        }
    }

    /// Serves the held request once all members have connected, or refuses it once its time is over.
    pub(super) fn review_held_init(&mut self, cx: &mut Context) {
        let Some(mut held) = self.held_init.take() else { return };
        let unseen = self.versions.unseen_members(cx, &held.record);
        if unseen.is_empty() {
            return self.initialize(cx, held.request);
        }
        if held.refuse_at <= cx.now {
            // At this reply, the command asks the operator to compare the nodes' releases.
            cx.respond_admin(held.request.operator, AdminReply::BadGenesis);
            cx.out.publish(Fact::EntryHeld);
            return;
        }
        if held.ping_at <= cx.now && self.is_active() {
            held.ping_at = cx.now.plus_ms(PING_INTERVAL_MS);
            for node in unseen {
                self.swim.ping(cx, node);
            }
        }
        self.held_init = Some(held);
    }
}
