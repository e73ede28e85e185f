//! The errors of connecting, reading and writing: one enum per operation, and the general [`Error`] that all
//! of them convert to.
//!
//! Invariant (I-7): a write that a replica may hold is never reported as failed. One attempt with an
//! unobserved outcome makes the whole write unknown, whatever later attempts return.

mod admin;
mod convert;
mod general;
mod linearizable;
mod typed;

pub use admin::{RepairError, RingError};
pub(crate) use convert::{path, unexpected};
pub use general::{Error, ErrorKind, Result, Shortfall};

use anser_model::state::{SIBLING_BYTES_MAX, SIBLINGS_MAX};
use anser_proto::client::Failure;
use anser_proto::drivers::retry::{Cause, OpError};
use anser_quic::Unresolved;
use std::net::SocketAddr;

/// The message of [`PutError::NotAllowed`] and [`GetError::NotAllowed`].
const NOT_ALLOWED: &str = "the certificate does not allow this: it is revoked, no longer valid, or lacks a \
    grant for the keyspace; use another profile, or ask an operator to check `anser access list`";

/// Whether an operation that returned an error may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Certainty {
    /// The operation was not applied, and never will be.
    Failed,
    /// The operation may have been applied, or may still be applied shortly.
    Unknown,
}

/// A failed attempt to connect to one address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tried {
    /// The node's address.
    pub address: SocketAddr,
    /// The reason for the failure, as text for people.
    pub why: String,
}

/// The error of [`Client::connect`](crate::Client::connect).
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    /// The profile has no addresses.
    #[error("the profile has no address; add one to [cluster] addresses")]
    NoAddress,
    /// The profile's CA, certificate or key file is unreadable or invalid. The text names the file. Also
    /// reports a `local_dc` that the cluster lacks.
    #[error("cannot use the profile or its credentials: {0}")]
    Credentials(String),
    /// No address worked, and at least one failed because the node rejected the client's certificate, or the
    /// client rejected the node's. Retrying will not help.
    #[error(
        "not allowed: {why}; use a valid, unrevoked certificate from this cluster's CA (tried {})",
        addresses(tried)
    )]
    NotAllowed {
        /// The reason for the first rejection.
        why: String,
        /// Every address that was tried.
        tried: Vec<Tried>,
    },
    /// No address worked: the nodes are down, unreachable, overloaded or not serving yet.
    #[error(
        "the cluster cannot be reached; tried {}; check that its nodes are running, and that firewalls pass UDP",
        list(tried)
    )]
    Unreachable {
        /// Every address that was tried.
        tried: Vec<Tried>,
    },
}

/// The error of [`Client::connect_to_hosts`](crate::Client::connect_to_hosts).
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}", describe_host_error(error, unresolved))]
pub struct HostError {
    /// The error from connecting to the addresses that were found.
    pub error: ConnectError,
    /// The names that did not resolve.
    pub unresolved: Vec<Unresolved>,
}

impl HostError {
    /// An error that occurred before any name was looked up.
    pub(crate) fn new(error: ConnectError) -> HostError {
        HostError { error, unresolved: Vec::new() }
    }
}

fn describe_host_error(error: &ConnectError, unresolved: &[Unresolved]) -> String {
    let names = unresolved.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if unresolved.is_empty() {
        error.to_string()
    } else if matches!(error, ConnectError::Unreachable { tried } if tried.is_empty()) {
        format!("the cluster cannot be reached: {names}; check the names in [cluster] addresses")
    } else {
        format!("{error}; {names}")
    }
}

/// The tried addresses, separated by commas.
fn addresses(tried: &[Tried]) -> String {
    tried.iter().map(|tried| tried.address.to_string()).collect::<Vec<_>>().join(", ")
}

/// The tried addresses with their errors, separated by commas.
fn list(tried: &[Tried]) -> String {
    let each: Vec<String> = tried.iter().map(|tried| format!("{} ({})", tried.address, tried.why)).collect();
    each.join(", ")
}

/// The replica counts for a message, or nothing if no coordinator reported any.
fn replica_counts(answered: u32, needed: u32) -> String {
    if needed == 0 { String::new() } else { format!(" ({answered} of the {needed} replicas needed)") }
}

/// The reason for *unavailable*. Nodes report dead and slow replicas alike, so it must hold for both.
fn too_few_replicas(alive: u32, needed: u32) -> String {
    let cause = if alive < needed {
        format!("has {alive}; the others are down or did not answer in time")
    } else {
        format!("{alive} are up, but too few of them are reachable, serving and in the right data centres")
    };
    format!("the consistency level needs {needed} replicas and {cause}")
}

/// The message for a consistency level that the key's replica set can never meet.
fn unmeetable(asked: u32, there: u32) -> String {
    match there {
        0 => "the key has no replica in the coordinator's data centre; use a consistency level that is not local, such as quorum"
            .to_owned(),
        there => format!("the consistency level needs {asked} replicas, but the key has {there}; ask for at most {there}"),
    }
}

/// The error of [`Client::put`](crate::Client::put) and [`Client::delete`](crate::Client::delete).
///
/// After every variant except [`PutError::Unknown`], nothing was written. The client has already retried
/// transient errors until the operation's timeout.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PutError {
    /// The value exceeds the protocol's size limit, or the node's `max_value` setting.
    #[error("the value is too large; the limit is {limit} bytes")]
    ValueTooLarge {
        /// The limit, in bytes.
        limit: u64,
    },
    /// The keyspace does not exist.
    #[error("there is no such keyspace; create it, or use `default`")]
    UnknownKeyspace,
    /// The consistency level needs more replicas than the key has, even with all nodes up.
    #[error("{}", unmeetable(*asked, *there))]
    UnmeetableLevel {
        /// The number of replicas that the level needs.
        asked: u32,
        /// The number of the key's replicas that count towards the level.
        there: u32,
    },
    /// The context token is invalid for this key. The text gives the reason.
    #[error("{0}")]
    BadContext(String),
    /// The keyspace refuses blind writes. Read the key, and write with the returned context.
    #[error(
        "this keyspace refuses writes without a context; read the key and write with the returned context"
    )]
    ContextNeeded,
    /// The key's siblings would exceed their limit in number or total size. Read the key, and write with the
    /// returned context to resolve them.
    #[error(
        "the key's conflicting versions would exceed the limit of {SIBLINGS_MAX} versions or {} MiB in total; nothing was written; \
         read the key and write with its context to resolve them",
        SIBLING_BYTES_MAX >> 20
    )]
    TooManySiblings,
    /// A node rejected the write's timestamp, even after the client had adjusted to the node's clock.
    #[error(
        "the local clock differs too much from the node's ({node_ms} ms since 1970); nothing was written; synchronize the clocks"
    )]
    BadClock {
        /// The node's time, in milliseconds since the Unix epoch.
        node_ms: u64,
    },
    /// The write's timestamp is too old for nodes to distinguish a retry from a new write. Issue the write
    /// again.
    #[error("the write's timestamp is too old; nothing was written; issue the write again")]
    TooOld,
    /// The certificate is revoked or no longer valid, or lacks the write permission for the keyspace.
    #[error("{}", NOT_ALLOWED)]
    NotAllowed,
    /// Too few replicas are up to meet the consistency level, or answered the first phase of an update or a
    /// linearizable write in time. Nothing was written.
    #[error("unavailable: {}; nothing was written; try again later", too_few_replicas(*alive, *needed))]
    Unavailable {
        /// The number of replicas that the level needs.
        needed: u32,
        /// The number of replicas that appear to be up, or that answered in time.
        alive: u32,
    },
    /// Request queues stayed full until the timeout. Retry later, or reduce concurrency.
    #[error(
        "overloaded: request queues stayed full until the timeout; nothing was written; try again later or reduce concurrency"
    )]
    Overloaded,
    /// The disks of the key's replicas are nearly full, or the keyspace has reached its quota or margin.
    /// Reads and deletes still work.
    #[error(
        "unavailable: the disks of the key's replicas are nearly full; nothing was written; free disk space or delete keys"
    )]
    DiskFull,
    /// The reachable nodes were not ready to serve before the timeout, for example because they are starting.
    #[error("unavailable: the nodes are not serving yet; nothing was written; try again later")]
    NotReady,
    /// No node could be reached before the timeout.
    #[error(
        "the cluster cannot be reached; tried {tried} nodes; nothing was written; check that they are running, and that firewalls pass UDP"
    )]
    Unreachable {
        /// The number of candidate nodes.
        tried: usize,
    },
    /// The write was sent, but its outcome was not observed. **It may or may not have been applied**, and may
    /// still be applied shortly, even after a read that missed it.
    #[error(
        "unknown: {why}{}; the write may or may not have been applied, and may still take effect; repeat it if applying it twice is harmless",
        replica_counts(*acked, *needed))]
    Unknown {
        /// The highest number of acknowledgements that a coordinator reported.
        acked: u32,
        /// The number of acknowledgements that the level needs; 0 if no coordinator reported it.
        needed: u32,
        /// The last failure observed, as text for people.
        why: String,
    },
}

impl PutError {
    /// Whether the write may have been applied: [`Certainty::Unknown`] for [`PutError::Unknown`], and
    /// [`Certainty::Failed`] for every other variant.
    pub fn certainty(&self) -> Certainty {
        if matches!(self, PutError::Unknown { .. }) { Certainty::Unknown } else { Certainty::Failed }
    }

    /// Converts the retry policy's final error.
    pub(crate) fn of(last: OpError) -> PutError {
        let OpError { maybe_applied, acked, needed, cause } = last;
        if maybe_applied {
            return PutError::Unknown { acked, needed, why: cause.to_string() };
        }
        match cause {
            Cause::Denied(failure) => PutError::denied(failure),
            Cause::Overloaded => PutError::Overloaded,
            Cause::NotReady => PutError::NotReady,
            Cause::Unavailable { needed, alive } => PutError::Unavailable { needed, alive },
            Cause::Unreachable { tried } => PutError::Unreachable { tried },
            Cause::Unconfirmed(why) => PutError::Unknown { acked, needed, why },
        }
    }

    fn denied(failure: Failure) -> PutError {
        match failure {
            Failure::UnknownKeyspace => PutError::UnknownKeyspace,
            Failure::UnmeetableLevel { asked, there } => PutError::UnmeetableLevel { asked, there },
            Failure::BadContext(why) => PutError::BadContext(why),
            Failure::Declined(_) if failure.is_full_keyspace() => PutError::DiskFull,
            Failure::Declined(objection) => PutError::BadContext(objection.to_string()),
            Failure::RevisionMismatch(mismatch) => PutError::BadContext(mismatch.to_string()),
            Failure::ContextNeeded => PutError::ContextNeeded,
            Failure::ValueTooLarge { limit } => PutError::ValueTooLarge { limit },
            Failure::TooManySiblings => PutError::TooManySiblings,
            Failure::BadClock { node_ms } => PutError::BadClock { node_ms },
            Failure::TooOld => PutError::TooOld,
            Failure::Overloaded => PutError::Overloaded,
            Failure::DiskFull => PutError::DiskFull,
            // A put is never answered with the last two.
            Failure::NotReady | Failure::NotLinearizable | Failure::NotGrouped | Failure::SupersedeNeeded => {
                PutError::NotReady
            }
            Failure::Unavailable { needed, alive } => PutError::Unavailable { needed, alive },
            Failure::NotAllowed => PutError::NotAllowed,
            Failure::Hidden { acked, needed } => {
                PutError::Unknown { acked, needed, why: anser_proto::client::HIDDEN_REASON.to_owned() }
            }
            Failure::Unknown { acked, needed } => PutError::Unknown {
                acked,
                needed,
                why: "the consistency level was not met in time".to_owned(),
            },
        }
    }
}

/// The error of [`Client::get`](crate::Client::get).
///
/// A read has no visible effect, so it is always safe to retry. The client has already retried transient
/// errors until the operation's timeout.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GetError {
    /// The keyspace does not exist.
    #[error("there is no such keyspace; create it, or use `default`")]
    UnknownKeyspace,
    /// The consistency level needs more replicas than the key has, even with all nodes up.
    #[error("{}", unmeetable(*asked, *there))]
    UnmeetableLevel {
        /// The number of replicas that the level needs.
        asked: u32,
        /// The number of the key's replicas that count towards the level.
        there: u32,
    },
    /// The certificate is revoked or no longer valid, or lacks the read permission for the keyspace.
    #[error("{}", NOT_ALLOWED)]
    NotAllowed,
    /// Too few replicas are up to meet the consistency level or, for a typed or linearizable read, answered
    /// in time.
    #[error(
        "unavailable: {}; try again later, or use a lower level (not in a linearizable keyspace, nor below \
         `quorum` in a strict one)",
        too_few_replicas(*alive, *needed)
    )]
    Unavailable {
        /// The number of replicas that the level needs.
        needed: u32,
        /// The number of replicas that appear to be up, or that answered in time.
        alive: u32,
    },
    /// Request queues stayed full until the timeout. Retry later, or reduce concurrency.
    #[error(
        "overloaded: request queues stayed full until the timeout; try again later or reduce concurrency"
    )]
    Overloaded,
    /// The reachable nodes were not ready to serve before the timeout, for example because they are starting.
    #[error("unavailable: the nodes are not serving yet; try again later")]
    NotReady,
    /// No node could be reached before the timeout.
    #[error(
        "the cluster cannot be reached; tried {tried} nodes; check that they are running, and that firewalls pass UDP"
    )]
    Unreachable {
        /// The number of candidate nodes.
        tried: usize,
    },
    /// The read was sent, but did not complete before the timeout, or its reply would be too large.
    #[error(
        "no answer: {why}{}; try again, or use a lower level (not in a linearizable keyspace, nor below \
         `quorum` in a strict one)",
        replica_counts(*answered, *needed)
    )]
    NotAnswered {
        /// The number of replicas that replied to a coordinator. In a strict keyspace it may instead count
        /// the replicas that hold the result.
        answered: u32,
        /// The number of replies that the level needs; 0 if no coordinator reported it.
        needed: u32,
        /// The last failure observed, as text for people.
        why: String,
    },
    /// A node sent a reply that is invalid for a read. This is a bug.
    #[error("a node sent an invalid reply to a read: {0}; this is a bug, please report it")]
    Nonsense(String),
}

impl GetError {
    /// Always [`Certainty::Failed`], since a read has no visible effect. It mirrors [`PutError::certainty`].
    pub fn certainty(&self) -> Certainty {
        Certainty::Failed
    }

    /// Converts the retry policy's final error.
    pub(crate) fn of(last: OpError) -> GetError {
        let OpError { maybe_applied: _, acked, needed, cause } = last;
        match cause {
            Cause::Denied(failure) => GetError::denied(failure),
            Cause::Overloaded => GetError::Overloaded,
            Cause::NotReady => GetError::NotReady,
            Cause::Unavailable { needed, alive } => GetError::Unavailable { needed, alive },
            Cause::Unreachable { tried } => GetError::Unreachable { tried },
            Cause::Unconfirmed(why) => GetError::NotAnswered { answered: acked, needed, why },
        }
    }

    fn denied(failure: Failure) -> GetError {
        match failure {
            Failure::UnknownKeyspace => GetError::UnknownKeyspace,
            Failure::UnmeetableLevel { asked, there } => GetError::UnmeetableLevel { asked, there },
            Failure::Overloaded => GetError::Overloaded,
            Failure::NotReady => GetError::NotReady,
            Failure::Unavailable { needed, alive } => GetError::Unavailable { needed, alive },
            Failure::NotAllowed => GetError::NotAllowed,
            Failure::Unknown { acked, needed } => GetError::NotAnswered {
                answered: acked,
                needed,
                why: "the consistency level was not met in time".to_owned(),
            },
            Failure::TooManySiblings => GetError::NotAnswered {
                answered: 0,
                needed: 0,
                why: "the key's conflicting versions are too large for one reply (a put or delete without a context replaces them)".to_owned(),
            },
            Failure::BadContext(why) => GetError::NotAnswered { answered: 0, needed: 0, why },
            Failure::Declined(objection) => {
                GetError::NotAnswered { answered: 0, needed: 0, why: objection.to_string() }
            }
            Failure::ContextNeeded
            | Failure::ValueTooLarge { .. }
            | Failure::DiskFull
            | Failure::NotLinearizable | Failure::NotGrouped
            | Failure::SupersedeNeeded
            | Failure::RevisionMismatch(_)
            | Failure::BadClock { .. }
            | Failure::Hidden { .. }
            | Failure::TooOld => GetError::Nonsense(format!("{failure:?}")),
        }
    }
}

/// The error of [`Client::cluster`](crate::Client::cluster) and
/// [`Client::differences`](crate::Client::differences), which fail like a read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ClusterError(#[from] pub GetError);

#[cfg(test)]
mod tests {
    use super::*;

    fn last(maybe_applied: bool, cause: Cause) -> OpError {
        OpError { maybe_applied, acked: 1, needed: 2, cause }
    }

    #[test]
    fn possibly_applied_write_is_never_reported_as_failed() {
        let causes = [
            Cause::Denied(Failure::TooManySiblings),
            Cause::Denied(Failure::TooOld),
            Cause::Denied(Failure::UnknownKeyspace),
            Cause::Overloaded,
            Cause::NotReady,
            Cause::Unavailable { needed: 2, alive: 1 },
            Cause::Unreachable { tried: 3 },
            Cause::Unconfirmed("no answer".to_owned()),
        ];
        for cause in causes {
            let error = PutError::of(last(true, cause.clone()));
            assert_eq!(error.certainty(), Certainty::Unknown, "{cause:?}");
        }
    }

    #[test]
    fn write_that_no_node_accepted_is_reported_as_failed() {
        for cause in [
            Cause::Denied(Failure::BadContext("x".to_owned())),
            Cause::Overloaded,
            Cause::NotReady,
            Cause::Unavailable { needed: 2, alive: 1 },
            Cause::Unreachable { tried: 3 },
        ] {
            let error = PutError::of(last(false, cause.clone()));
            assert_eq!(error.certainty(), Certainty::Failed, "{cause:?}");
        }
    }

    #[test]
    fn unavailable_does_not_claim_that_slow_replicas_are_down() {
        let messages = |needed, alive| {
            [
                PutError::Unavailable { needed, alive }.to_string(),
                GetError::Unavailable { needed, alive }.to_string(),
            ]
        };
        for message in messages(2, 1) {
            assert!(message.contains("has 1; the others are down or did not answer in time"), "{message}");
        }
        for message in messages(2, 3) {
            assert!(message.contains("3 are up, but too few of them are reachable"), "{message}");
        }
    }

    #[test]
    fn unmeetable_level_error_never_suggests_zero_replicas() {
        let message = PutError::UnmeetableLevel { asked: 1, there: 0 }.to_string();
        assert!(message.contains("not local") && !message.contains("at most"), "{message}");
        let message = GetError::UnmeetableLevel { asked: 4, there: 3 }.to_string();
        assert!(message.ends_with("ask for at most 3"), "{message}");
    }
}
