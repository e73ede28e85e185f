//! The requests between the Redis gateways of different members, for Sentinel's discovery, for `PUBSUB` and
//! for the workers of job queues.
//!
//! A member that serves no Redis clients refuses them. Not reports that every member keeps, since
//! subscriptions change far more often than a client asks for them.

use crate::address::{Address, Role};
use alloc::string::String;
use alloc::vec::Vec;
use anser_model::{KeyspaceId, NodeId};
use bytes::Bytes;
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

/// The session number of a node's gateway, which no connection gets.
pub const GATEWAY_SESSION: u32 = u32::MAX;

/// The address of a node's gateway.
pub fn gateway_of(node: NodeId) -> Address {
    Address { node, role: Role::Session, slot: GATEWAY_SESSION }
}

/// A request to another member's gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GatewayRequest {
    /// Asks whether clients may be sent to the gateway. Reply: `Described`.
    Describe,
    /// Announces that the sender is about to send this client to the gateway. Reply: `Described`.
    Expect(Visitor),
    /// Asks for the number of subscribers of each channel. Reply: `Subscribers`.
    CountSubscribers {
        /// The keyspace that the channels belong to.
        keyspace: KeyspaceId,
        /// The channels' names.
        channels: Vec<Bytes>,
    },
    /// Asks for the channels that have subscribers. Reply: `Channels` or `TooManyChannels`.
    ListChannels {
        /// The keyspace that the channels belong to.
        keyspace: KeyspaceId,
        /// The glob pattern that their names must match.
        pattern: Option<Bytes>,
    },
    /// Asks for the address of the gateway's Sentinel port. Reply: `Described`, or a refusal if it has none.
    DescribeSentinel,
    /// Asks whether the gateway has recently seen this UUID of a worker, or of a task that a worker holds.
    /// Reply: `WorkerIdFound`. Needs [`Capability::WorkerIds`](crate::Capability::WorkerIds).
    FindWorkerId([u8; 16]),
    /// Names workers that use the sender's gateway. It has no reply. Needs
    /// [`Capability::WorkerIds`](crate::Capability::WorkerIds).
    AnnounceWorkers(Vec<WorkerIdentity>),
}

/// The property by which a gateway recognizes the connections of a job queue's worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum WorkerIdentity {
    /// The UUID that a process of Dramatiq passes in all its calls.
    Process([u8; 16]),
    /// The address of a client that has asked for a job, and whose library closes its connection at a
    /// timeout.
    WaitingHost(IpAddr),
    /// The address of a client of any library that has sent a blocking pop in a keyspace.
    PoppingHost(IpAddr, KeyspaceId),
    /// The UUID of a task that Huey's scheduler has taken, and is about to push.
    DueTask([u8; 16]),
}

/// What the connections of one Redis client have in common.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Visitor {
    /// The address that they come from.
    pub host: IpAddr,
    /// The name of the client library; empty if it states none.
    pub library: Bytes,
}

/// The reply to a [`GatewayRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GatewayReply {
    /// The gateway's address and state.
    Described {
        /// The address that clients connect to.
        address: RedisAddress,
        /// Whether its node is ready, and reaches a local quorum.
        is_ready: bool,
    },
    /// The number of subscribers of each requested channel, in the order of the request.
    Subscribers(Vec<u64>),
    /// The names of the matching channels.
    Channels(Vec<Bytes>),
    /// The names of the matching channels exceed the size limit of a reply.
    TooManyChannels,
    /// Whether the gateway has seen the UUID.
    WorkerIdFound(bool),
}

/// The address at which Redis clients reach a gateway.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RedisAddress {
    /// A host name, or an IP address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl GatewayRequest {
    /// The approximate heap size.
    pub fn payload_bytes(&self) -> usize {
        match self {
            GatewayRequest::Describe | GatewayRequest::DescribeSentinel | GatewayRequest::FindWorkerId(_) => {
                0
            }
            GatewayRequest::Expect(visitor) => visitor.library.len(),
            GatewayRequest::AnnounceWorkers(workers) => size_of_val(workers.as_slice()),
            GatewayRequest::CountSubscribers { channels, .. } => names_bytes(channels),
            GatewayRequest::ListChannels { pattern, .. } => pattern.as_ref().map_or(0, Bytes::len),
        }
    }
}

impl GatewayReply {
    /// The approximate heap size.
    pub fn payload_bytes(&self) -> usize {
        match self {
            GatewayReply::Described { address, .. } => address.host.len(),
            GatewayReply::Subscribers(counts) => size_of_val(counts.as_slice()),
            GatewayReply::Channels(channels) => names_bytes(channels),
            GatewayReply::TooManyChannels | GatewayReply::WorkerIdFound(_) => 0,
        }
    }
}

/// The memory of a list of channel names.
pub fn names_bytes(names: &[Bytes]) -> usize {
    size_of_val(names) + names.iter().map(Bytes::len).sum::<usize>()
}
