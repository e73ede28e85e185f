//! The events of the cluster: its latest changes, each with its time and its requester or cause.
//!
//! They are part of the ring record, so they are decided together with their change, and reach every future
//! member.
//!
//! Invariant (I-229): the events have a bounded size, and only an operator's event displaces an operator's
//! event. Deliberately absent: the descriptions, which `difference.rs` derives.

use crate::id::RingVersion;
use crate::name::CertificateName;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Serialize};

/// The space for the operators' events. Every member saves all events with each record.
const OPERATOR_EVENTS_BYTES_MAX: usize = 16 * 1024;
/// The space for all other events.
const OTHER_EVENTS_BYTES_MAX: usize = 8 * 1024;
/// An upper bound of an event's encoding, apart from its description and its requester's name.
const EVENT_OVERHEAD_BYTES: usize = 26;

/// The authenticated sender of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Requester {
    /// An operator.
    Operator(CertificateName),
    /// A command with a node's own certificate, such as `anser leave`.
    Node(CertificateName),
    /// A client. Its `SELECT` creates a keyspace in a development cluster.
    Client(CertificateName),
}

impl Requester {
    /// The kind of its certificate.
    pub fn kind(&self) -> &'static str {
        match self {
            Requester::Operator(_) => "operator",
            Requester::Node(_) => "node",
            Requester::Client(_) => "client",
        }
    }

    /// The name in its certificate.
    pub fn name(&self) -> &str {
        let (Requester::Operator(name) | Requester::Node(name) | Requester::Client(name)) = self;
        name.as_str()
    }
}

impl fmt::Display for Requester {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.name())
    }
}

/// The subject of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum EventKind {
    /// A keyspace was created, altered or dropped.
    Keyspace,
    /// The rights of a certificate name changed.
    Access,
    /// A join policy changed.
    JoinPolicy,
    /// A maintenance window started or ended.
    Maintenance,
    /// The votes were restored after the loss of their majority.
    Recovery,
    /// Nodes became members.
    Join,
    /// Members were drained, reweighted, decommissioned or kept.
    Member,
    /// Dead members were replaced.
    Replacement,
    /// Replaced members returned to service.
    Return,
    /// The new data directories of members were registered.
    Directory,
    /// Leaving members were removed.
    Departure,
    /// Nodes left before their admission, and can no longer join.
    Withdrawal,
    /// Dead members were removed.
    Removal,
    /// Members gained or lost their votes.
    Voters,
    /// The replicas reached their target placement.
    Rebalancing,
    /// Any other change.
    Other,
    /// The cluster was initialized.
    Initialization,
}

impl EventKind {
    /// The name used in logs and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            EventKind::Keyspace => "keyspace",
            EventKind::Access => "access",
            EventKind::JoinPolicy => "join_policy",
            EventKind::Maintenance => "maintenance",
            EventKind::Recovery => "recovery",
            EventKind::Join => "join",
            EventKind::Member => "member",
            EventKind::Replacement => "replacement",
            EventKind::Return => "return",
            EventKind::Directory => "directory",
            EventKind::Departure => "departure",
            EventKind::Withdrawal => "withdrawal",
            EventKind::Removal => "removal",
            EventKind::Voters => "voters",
            EventKind::Rebalancing => "rebalancing",
            EventKind::Initialization => "initialization",
            EventKind::Other => "other",
        }
    }

    /// Why the cluster makes such a change without a request.
    fn automatic_cause(self) -> &'static str {
        match self {
            EventKind::Maintenance => "time elapsed",
            EventKind::Join => "join policy",
            EventKind::Replacement => "member dead",
            EventKind::Return => "member alive again",
            EventKind::Directory => "rebuild finished",
            EventKind::Departure => "decommission finished",
            EventKind::Withdrawal => "applicant left",
            EventKind::Removal => "remove_after elapsed",
            EventKind::Voters => "election",
            EventKind::Rebalancing => "last move finished",
            EventKind::Keyspace
            | EventKind::Access
            | EventKind::JoinPolicy
            | EventKind::Recovery
            | EventKind::Member
            | EventKind::Initialization
            | EventKind::Other => "other",
        }
    }

    /// Whether the cluster decides such a change itself, even in a record that carries a request.
    pub(super) fn is_always_automatic(self) -> bool {
        matches!(self, EventKind::Replacement | EventKind::Voters | EventKind::Rebalancing)
    }
}

/// The changes of one kind in one ring record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterEvent {
    /// The record that made the changes. It orders the events, whatever the clocks say.
    pub ring_version: RingVersion,
    /// When the record was proposed, as Unix time in milliseconds.
    pub at_ms: u64,
    /// `None` for an automatic change.
    pub requester: Option<Requester>,
    /// The subject.
    pub kind: EventKind,
    /// One line of printable ASCII. Its wording may change in any release.
    pub description: String,
}

impl ClusterEvent {
    /// The Unix time of the last removal of a dead member among some events.
    pub fn last_removal_ms(events: &[ClusterEvent]) -> Option<u64> {
        events.iter().filter(|event| event.kind == EventKind::Removal).map(|event| event.at_ms).max()
    }

    /// The cause of an automatic change; `None` for a requested one.
    pub fn cause(&self) -> Option<&'static str> {
        self.requester.is_none().then_some(self.kind.automatic_cause())
    }

    /// The requester or the cause, for display.
    pub fn origin(&self) -> String {
        match &self.requester {
            Some(requester) => requester.to_string(),
            None => format!("automatic: {}", self.kind.automatic_cause()),
        }
    }

    /// Checks that the description is safe in logs and terminals.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        if self.description.chars().all(is_printable) {
            Ok(())
        } else {
            Err("has an event with unprintable text")
        }
    }

    fn size_bytes(&self) -> usize {
        let name_bytes = self.requester.as_ref().map_or(0, |requester| requester.name().len());
        EVENT_OVERHEAD_BYTES + name_bytes + self.description.len()
    }
}

pub(super) fn is_printable(character: char) -> bool {
    matches!(character, ' '..='~')
}

/// Discards the oldest events that exceed their space.
pub(super) fn discard_oldest(events: &mut Vec<ClusterEvent>) {
    let mut operator_bytes = 0;
    let mut other_bytes = 0;
    // The space goes to the newest events first.
    events.reverse();
    events.retain(|event| {
        if matches!(event.requester, Some(Requester::Operator(_))) {
            operator_bytes += event.size_bytes();
            operator_bytes <= OPERATOR_EVENTS_BYTES_MAX
        } else {
            other_bytes += event.size_bytes();
            other_bytes <= OTHER_EVENTS_BYTES_MAX
        }
    });
    events.reverse();
}
