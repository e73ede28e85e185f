//! The envelope: one message between two actors, with its addresses, operation ID and deadline.
//!
//! Invariant: the receiver takes the sending node in `from` from the peer's certificate, never from the
//! frame.

use crate::address::Address;
use crate::consensus::register;
use crate::op_id::OpId;
use crate::quorum::{gossip, relay, sync};
use crate::types::update;
use crate::{admin, client, gateway, indirect, pubsub, replicate};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::{GcGeneration, Hlc, RingVersion};
use serde::{Deserialize, Serialize};

/// A point on one process's monotonic clock, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tick(pub u64);

impl Tick {
    /// The tick `us` microseconds later.
    #[must_use]
    pub fn plus_us(self, us: u64) -> Tick {
        Tick(self.0.saturating_add(us))
    }

    /// The tick `ms` milliseconds later.
    #[must_use]
    pub fn plus_ms(self, ms: u64) -> Tick {
        self.plus_us(ms.saturating_mul(1000))
    }

    /// The microseconds since `earlier`; 0 if `earlier` is later.
    pub fn since_us(self, earlier: Tick) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// One message between two actors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The sender.
    pub from: Address,
    /// The receiver.
    pub to: Address,
    /// The operation that the message belongs to.
    pub op: OpId,
    /// The sender's ring version. Requests to replicas carry the key's epoch instead, which changes only with
    /// its replica set, quorum mode or durability.
    pub ring_version: RingVersion,
    /// The time at which the requester stops waiting.
    pub deadline: Tick,
    /// The payload.
    pub body: Body,
}

// An envelope is moved about a dozen times, and is as large as the largest message, so large fields are
// boxed.
const _: () = assert!(size_of::<Envelope>() <= 176);

/// Removes and returns the messages that `is_taken` selects. It sees each once, in order.
///
/// Usually it selects none or all of a batch, and no message is then moved.
#[inline]
pub fn take_messages(
    batch: &mut Vec<Envelope>,
    mut is_taken: impl FnMut(&Envelope) -> bool,
) -> Vec<Envelope> {
    let mut verdicts = batch.iter().map(&mut is_taken);
    let Some(takes_first) = verdicts.next() else { return Vec::new() };
    let Some(alike) = verdicts.position(|verdict| verdict != takes_first).map(|later| later + 1) else {
        return if takes_first { core::mem::take(batch) } else { Vec::new() };
    };
    // The verdicts up to the first different one are known.
    let mut known = core::iter::repeat_n(takes_first, alike).chain([!takes_first]);
    batch.extract_if(.., |envelope| known.next().unwrap_or_else(|| is_taken(envelope))).collect()
}

/// The payload of a message, with one variant per sub-protocol and direction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// Failure detection, gossip and ring consensus.
    Gossip(gossip::Gossip),
    /// A request to a replica.
    Replicate(replicate::ReplicaRequest),
    /// A replica's reply.
    Replicated(replicate::ReplicaReply),
    /// A client's write, forwarded to the coordinator on the node of the minting replica.
    ForwardPut(Box<client::PutRequest>),
    /// The reply to a forwarded write, or to forwarded commands.
    ForwardPutReply(client::ClientReply),
    /// A client's request.
    Client(client::ClientRequest),
    /// The reply to a client.
    ClientReply(client::ClientReply),
    /// An operator's request.
    Admin(admin::AdminRequest),
    /// The reply to an operator.
    AdminReply(admin::AdminReply),
    /// The reply to any request that was not executed.
    Refused(Refusal),
    /// A request for anti-entropy, hinted handoff or tombstone GC.
    Sync(sync::SyncRequest),
    /// The reply to a `Sync` request, or a progress notice for a page.
    Synced(sync::SyncReply),
    /// A write for the replicas of the receiver's data centre.
    Relay(Box<relay::Relay>),
    /// Commands for the receiver to propose itself. Reply: `ForwardPutReply`.
    ForwardExecute(Box<register::ExecuteRequest>),
    /// A request of pub/sub.
    Channel(pubsub::ChannelRequest),
    /// The reply to a `Channel` request.
    ChannelReply(pubsub::ChannelReply),
    /// A request between the gateways of two members.
    Gateway(gateway::GatewayRequest),
    /// The reply to a `Gateway` request.
    GatewayReply(gateway::GatewayReply),
    /// A notice that precedes a `ForwardPutReply`: the proposer reaches a quorum, but the request must wait.
    Blocked,
    /// Commands for the receiver to route like a client's, since the sender cannot reach the key's proposer.
    /// Reply: `ForwardPutReply`.
    Detour(Box<register::ExecuteRequest>),
    /// A message that crosses a cut link through a third member.
    Indirect(Box<indirect::Indirect>),
    /// An update for the receiver to execute, with its quorum read. Reply: `ForwardPutReply`.
    ForwardUpdate(Box<update::ForwardUpdate>),
}

/// Why a request was not executed. Only after `Crashed` may it have been executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The receiver's queue is full. No effect.
    Busy,
    /// The request never left this node. No effect.
    NotSent,
    /// The sender is not authorized. No effect.
    NotAllowed,
    /// The request's epoch is stale. Fetch the receiver's ring version, given here, and retry. No effect.
    StaleStep(RingVersion),
    /// The receiver is still at this earlier ring version. Retry once it has caught up. No effect.
    FutureStep(RingVersion),
    /// The partition is at this later GC generation. Read the state again and retry. No effect.
    StaleGcGeneration(GcGeneration),
    /// The receiver is not a replica, or its replica is still being loaded or rebuilt. No effect.
    NotServing,
    /// The write's timestamp is at or below the partition's GC floor. No effect.
    TooOld,
    /// The write's timestamp is too far ahead of the receiver's clock. No effect.
    BadClock,
    /// The key has reached its limit on siblings. No effect.
    TooManySiblings,
    /// The disk failed and the store has stopped, or a stored block failed its checksum. Nothing is
    /// acknowledged.
    DiskFailed,
    /// The actor was restarted while it handled the request, which may or may not have been executed.
    Crashed,
    /// The replica's disk is too full to accept this request. No effect.
    DiskFull,
    /// The write's timestamp is too far behind the key's, and must follow the one given here. No effect. Sent
    /// to another node only for a remote mint.
    ClockBehind(Hlc),
    /// The replica has lost its data and awaits a rebuild. No effect. Sent instead of `NotServing` only where
    /// a linearizable keyspace, a sloppy read or another rebuild depends on the difference.
    Lost,
}

impl Body {
    /// The kinds of messages, as metric label values.
    pub const NAMES: [&str; 22] = [
        "gossip",
        "replicate",
        "replicated",
        "forward_put",
        "forward_put_reply",
        "client",
        "client_reply",
        "admin",
        "admin_reply",
        "refused",
        "sync",
        "synced",
        "relay",
        "forward_execute",
        "channel",
        "channel_reply",
        "gateway",
        "gateway_reply",
        "blocked",
        "detour",
        "indirect",
        "forward_update",
    ];

    /// Whether the message asks for work, and can be refused. Only requests are subject to admission control.
    #[inline]
    pub fn is_request(&self) -> bool {
        match self {
            Body::Replicate(_)
            | Body::ForwardPut(_)
            | Body::ForwardExecute(_)
            | Body::Client(_)
            | Body::Admin(_)
            | Body::Sync(_)
            | Body::Channel(_)
            | Body::Gateway(_)
            | Body::Detour(_)
            | Body::ForwardUpdate(_)
            | Body::Relay(_) => true,
            Body::Indirect(indirect) => indirect.is_request(),
            Body::Gossip(_)
            | Body::Replicated(_)
            | Body::ForwardPutReply(_)
            | Body::ClientReply(_)
            | Body::AdminReply(_)
            | Body::Refused(_)
            | Body::ChannelReply(_)
            | Body::GatewayReply(_)
            | Body::Blocked
            | Body::Synced(_) => false,
        }
    }

    /// Whether this is the wait of a watch. It lasts for seconds, so it has limits of its own.
    #[inline]
    pub fn is_wait(&self) -> bool {
        matches!(self, Body::Client(client::ClientRequest::Wait(_) | client::ClientRequest::Follow(_)))
    }

    /// Whether this is a request that is admitted even if its actor is at capacity. The writes that a
    /// [hold](crate::queries::pin) queues may take all capacity, and must not keep out the request that ends
    /// the hold.
    #[inline]
    pub fn is_urgent(&self) -> bool {
        matches!(self, Body::Replicate(replicate::ReplicaRequest::Pin(request)) if request.action.is_urgent())
    }

    /// Whether a request counts against its actor's capacity until it is answered. A relay sends no reply,
    /// and a gateway always has one `Collect` waiting.
    #[inline]
    pub fn holds_capacity(&self) -> bool {
        !matches!(
            self,
            Body::Relay(_) | Body::Indirect(_) | Body::Channel(pubsub::ChannelRequest::Collect(_))
        ) && !self.is_wait()
    }

    /// The position of the message's kind in [`Body::NAMES`].
    #[inline]
    pub fn index(&self) -> usize {
        match self {
            Body::Gossip(_) => 0,
            Body::Replicate(_) => 1,
            Body::Replicated(_) => 2,
            Body::ForwardPut(_) => 3,
            Body::ForwardPutReply(_) => 4,
            Body::Client(_) => 5,
            Body::ClientReply(_) => 6,
            Body::Admin(_) => 7,
            Body::AdminReply(_) => 8,
            Body::Refused(_) => 9,
            Body::Sync(_) => 10,
            Body::Synced(_) => 11,
            Body::Relay(_) => 12,
            Body::ForwardExecute(_) => 13,
            Body::Channel(_) => 14,
            Body::ChannelReply(_) => 15,
            Body::Gateway(_) => 16,
            Body::GatewayReply(_) => 17,
            Body::Blocked => 18,
            Body::Detour(_) => 19,
            Body::Indirect(_) => 20,
            Body::ForwardUpdate(_) => 21,
        }
    }

    /// The name of the message's kind.
    pub fn name(&self) -> &'static str {
        Body::NAMES.get(self.index()).copied().unwrap_or_default()
    }

    /// The approximate heap size of the message, for admission control.
    #[inline]
    pub fn payload_bytes(&self) -> usize {
        match self {
            Body::Replicate(request) => request.payload_bytes(),
            Body::Replicated(reply) => reply.payload_bytes(),
            Body::ForwardPut(put) => put.payload_bytes(),
            Body::ForwardExecute(execute) | Body::Detour(execute) => execute.payload_bytes(),
            Body::ForwardUpdate(update) => update.payload_bytes(),
            Body::Indirect(indirect) => indirect.payload_bytes(),
            Body::Relay(relay) => relay.payload_bytes(),
            Body::Client(request) => request.payload_bytes(),
            Body::ClientReply(reply) | Body::ForwardPutReply(reply) => reply.payload_bytes(),
            Body::Sync(request) => request.payload_bytes(),
            Body::Channel(request) => request.payload_bytes(),
            Body::ChannelReply(reply) => reply.payload_bytes(),
            Body::Gateway(request) => request.payload_bytes(),
            Body::GatewayReply(reply) => reply.payload_bytes(),
            Body::Gossip(gossip) => gossip.record_bytes(),
            Body::Admin(_) | Body::AdminReply(_) | Body::Refused(_) | Body::Synced(_) | Body::Blocked => 0,
        }
    }
}
