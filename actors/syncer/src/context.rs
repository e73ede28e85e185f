//! The state and effects that both components share while the actor handles one event.

use alloc::sync::Arc;
use anser_machine::{Now, Outbox, Peers};
use anser_model::NodeId;
use anser_model::ring::Record;
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::sync::{SyncReply, SyncRequest};
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};

/// How long a notice may be queued. It would be outdated afterwards.
const NOTICE_TIMEOUT_MS: u64 = 2_000;

/// The origin of a request, and the address for its reply.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SyncRequester {
    pub address: Address,
    pub op: OpId,
    pub deadline: Tick,
}

/// The state of this node that belongs to neither component.
#[derive(Debug)]
pub(crate) struct LocalNode {
    pub id: NodeId,
    /// The ID of the last request.
    pub last_op: OpId,
    /// The adopted ring record.
    pub record: Option<Arc<Record>>,
}

/// A component's access to the time, the outbox and the local node, for the duration of one event.
pub(crate) struct Context<'a> {
    pub now: Tick,
    pub wall_ms: u64,
    pub local: &'a mut LocalNode,
    pub out: &'a mut Outbox,
}

impl<'a> Context<'a> {
    pub fn new(now: Now, local: &'a mut LocalNode, out: &'a mut Outbox) -> Context<'a> {
        Context { now: now.tick, wall_ms: now.wall_ms, local, out }
    }

    pub fn is_member(&self, node: &NodeId) -> bool {
        self.local.record.as_ref().is_some_and(|record| record.entry(node).is_some())
    }

    /// The number of members, including this node.
    pub fn members(&self) -> u64 {
        self.local.record.as_ref().map_or(0, |record| record.roster.len() as u64)
    }

    /// The local replica actor for a partition. Shard `n` serves partition `n`, so a shard number works too.
    pub fn local_replica(&self, partition: u32) -> Address {
        Address { node: self.local.id, role: Role::Replica, slot: partition }
    }

    /// Sends a request, and returns its sequence number.
    pub fn request(&mut self, to: Address, deadline: Tick, request: SyncRequest) -> u64 {
        self.local.last_op.seq += 1;
        self.post(to, self.local.last_op, deadline, Body::Sync(request));
        self.local.last_op.seq
    }

    /// Sends a message that has no reply to another node's syncer.
    pub fn notify(&mut self, node: NodeId, notice: SyncReply) {
        let op = OpId { seq: 0, ..self.local.last_op };
        self.post(syncer_of(node), op, self.now.plus_ms(NOTICE_TIMEOUT_MS), Body::Synced(notice));
    }

    /// Sends a notice to the selected members that are not dead, if this node is a member.
    pub fn notify_members(
        &mut self,
        peers: &Peers,
        is_selected: impl Fn(&NodeId) -> bool,
        notice: &SyncReply,
    ) {
        if !self.is_member(&self.local.id) {
            return;
        }
        for (node, peer) in peers {
            if peer.state != PeerState::Dead && self.is_member(node) && is_selected(node) {
                self.notify(*node, notice.clone());
            }
        }
    }

    pub fn respond(&mut self, to: SyncRequester, body: Body) {
        self.post(to.address, to.op, to.deadline, body);
    }

    fn post(&mut self, to: Address, op: OpId, deadline: Tick, body: Body) {
        let ring_version = self.local.record.as_ref().map(|record| record.ring_version).unwrap_or_default();
        self.out.send(Envelope { from: syncer_of(self.local.id), to, op, ring_version, deadline, body });
    }
}

pub(crate) fn syncer_of(node: NodeId) -> Address {
    Address { node, role: Role::Syncer, slot: 0 }
}
