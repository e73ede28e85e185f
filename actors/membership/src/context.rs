//! The state and effects that all components share while the actor handles one event.

use crate::config::MemberConfig;
use alloc::sync::Arc;
use anser_machine::{ClockCorrection, DiskRequest, Fact, Now, Outbox, Random, SlotName};
use anser_model::ring::Record;
use anser_model::{NodeId, RingVersion};
use anser_proto::admin::AdminReply;
use anser_proto::quorum::gossip::{DirectoryMark, Gossip};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick};
use bytes::Bytes;

/// A gossip message is discarded if it cannot be delivered within this time.
const GOSSIP_DEADLINE_MS: u64 = 2000;

/// A deadline, with a label for diagnostics.
pub(crate) type Timer = (Tick, &'static str);

/// The earliest of the timers that are set.
pub(crate) fn earliest(timers: impl IntoIterator<Item = (Option<Tick>, &'static str)>) -> Option<Timer> {
    timers.into_iter().filter_map(|(at, label)| Some((at?, label))).min_by_key(|(at, _)| *at)
}

/// The origin of a message, and the address for its reply.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplyTo {
    pub address: Address,
    pub op: OpId,
    pub deadline: Tick,
    /// The sender's ring version; 0 if it has no record.
    pub ring_version: RingVersion,
}

impl ReplyTo {
    pub fn node(&self) -> NodeId {
        self.address.node
    }
}

/// The state of this node that belongs to no single component.
#[derive(Debug)]
pub(crate) struct LocalMember {
    pub config: MemberConfig,
    pub random: Random,
    /// Once set, no further write can become durable.
    pub disk_failed: bool,
    /// Whether the node knows of a cluster version that is not durable yet.
    pub is_version_unsaved: bool,
    /// The adopted ring record, which is the newest durable one.
    record: Option<Arc<Record>>,
    last_seq: u64,
}

impl LocalMember {
    pub fn new(config: MemberConfig) -> LocalMember {
        let random = Random::new(config.random_seed);
        LocalMember {
            config,
            random,
            disk_failed: false,
            is_version_unsaved: false,
            record: None,
            last_seq: 0,
        }
    }

    pub fn is_beside_quarantine(&self) -> bool {
        !self.config.quarantined.is_empty()
    }

    /// The version of the adopted record; 0 without one.
    pub fn ring_version(&self) -> RingVersion {
        self.record.as_ref().map(|record| record.ring_version).unwrap_or_default()
    }
}

/// A component's access to the time, the outbox and the local node, for the duration of one event.
pub(crate) struct Context<'a> {
    pub now: Tick,
    /// The uncorrected system clock.
    pub wall_ms: u64,
    /// The system clock, corrected to the majority's time.
    pub corrected_wall_ms: u64,
    /// The state of the local data directory, which every probe and acknowledgement carries.
    pub mark: DirectoryMark,
    pub local: &'a mut LocalMember,
    pub out: &'a mut Outbox,
}

impl<'a> Context<'a> {
    pub fn new(
        now: Now,
        correction: ClockCorrection,
        mark: DirectoryMark,
        local: &'a mut LocalMember,
        out: &'a mut Outbox,
    ) -> Context<'a> {
        let corrected_wall_ms = correction.apply(now).wall_ms;
        Context { now: now.tick, wall_ms: now.wall_ms, corrected_wall_ms, mark, local, out }
    }

    /// The monotonic clock and the uncorrected system clock.
    pub fn system_now(&self) -> Now {
        Now { tick: self.now, wall_ms: self.wall_ms }
    }

    pub fn me(&self) -> NodeId {
        self.local.config.member.node
    }

    /// The adopted ring record.
    pub fn record(&self) -> Option<Arc<Record>> {
        self.local.record.clone()
    }

    /// Puts a durable record into effect, here and in the node's other actors.
    pub fn adopt(&mut self, record: Arc<Record>) {
        self.local.record = Some(Arc::clone(&record));
        self.out.publish(Fact::RingAdopted(record));
    }

    /// Whether the adopted record lists `node`; `None` without a record.
    pub fn lists(&self, node: &NodeId) -> Option<bool> {
        self.local.record.as_ref().map(|record| record.entry(node).is_some())
    }

    pub fn is_member(&self, node: &NodeId) -> bool {
        self.lists(node) == Some(true)
    }

    pub fn next_op(&mut self) -> OpId {
        self.local.last_seq += 1;
        OpId { generation: self.local.config.generation, seq: self.local.last_seq }
    }

    /// Whether `op` was started by this generation of the actor, not by a predecessor.
    pub fn is_current(&self, op: OpId) -> bool {
        op.generation == self.local.config.generation
    }

    pub fn save(&mut self, slot: SlotName, bytes: Bytes) {
        self.out.disk(DiskRequest::Save { slot, bytes });
    }

    /// Sends gossip to a node's membership actor, as a new operation.
    pub fn send(&mut self, node: NodeId, gossip: Gossip) {
        let op = self.next_op();
        self.send_op(node, op, gossip);
    }

    /// Sends gossip to a node's membership actor, as part of the operation `op`.
    pub fn send_op(&mut self, node: NodeId, op: OpId, gossip: Gossip) {
        self.post(membership_of(node), op, self.now.plus_ms(GOSSIP_DEADLINE_MS), Body::Gossip(gossip));
    }

    /// Replies to a peer's gossip.
    pub fn reply(&mut self, to: ReplyTo, gossip: Gossip) {
        self.post(to.address, to.op, self.now.plus_ms(GOSSIP_DEADLINE_MS), Body::Gossip(gossip));
    }

    /// Responds to a client or an operator, under the request's deadline.
    pub fn respond(&mut self, to: ReplyTo, body: Body) {
        self.post(to.address, to.op, to.deadline, body);
    }

    pub fn respond_admin(&mut self, to: ReplyTo, reply: AdminReply) {
        self.respond(to, Body::AdminReply(reply));
    }

    pub fn refuse(&mut self, to: ReplyTo, refusal: Refusal) {
        self.respond(to, Body::Refused(refusal));
    }

    fn post(&mut self, to: Address, op: OpId, deadline: Tick, body: Body) {
        let from = membership_of(self.me());
        let ring_version = self.local.ring_version();
        self.out.send(Envelope { from, to, op, ring_version, deadline, body });
    }
}

fn membership_of(node: NodeId) -> Address {
    Address { node, role: Role::Membership, slot: 0 }
}
