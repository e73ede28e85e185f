//! The times at which a request passed the stages of its coordinator. They hold no key or value, so they may
//! be logged.

use super::{Op, OutcomeKind};
use anser_model::KeyspaceId;
use anser_proto::Tick;

/// The timeline of an answered request that is sampled, or slow, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timeline {
    /// The kind of request.
    pub op: Op,
    /// The keyspace, if known.
    pub keyspace: Option<KeyspaceId>,
    /// The outcome.
    pub outcome: OutcomeKind,
    /// Whether another node's coordinator has forwarded the request.
    pub is_forwarded: bool,
    /// Whether it belongs to the sample of writes, which is chosen regardless of their duration.
    pub is_sampled: bool,
    /// Whether it took longer than the threshold for slow requests.
    pub is_slow: bool,
    /// The wait in the coordinator's mailbox, in microseconds.
    pub mailbox_us: u64,
    /// When the coordinator took the request from its mailbox.
    pub started: Tick,
    /// `None` unless the request is a put for which the local replica was asked to mint.
    pub write: Option<WriteTimes>,
    /// When the coordinator decided the outcome.
    pub answered: Tick,
}

/// The progress of a put at the local replica, as its coordinator saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteTimes {
    /// When the replica was asked to mint the version.
    pub asked: Tick,
    /// When it reported the version, which it had appended to its log.
    pub minted: Option<Tick>,
    /// When it reported the sync. Other replicas may complete the quorum sooner.
    pub synced: Option<Tick>,
}
