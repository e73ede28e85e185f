//! The errors of the store, and their replies.
//!
//! Invariant: `NOREPLICAS`, `TRYAGAIN` and `LOADING`, on which client libraries retry, mean that nothing
//! happened. `LOADING` is only for a node that does not serve at all.

use anser_model::KeyspaceName;
use anser_model::ring::Permission;
use anser_proto::client::Failure;
use anser_proto::retry::{Cause, OpError};
use anser_resp::Frame;

/// Why a request did not succeed. Nothing changed, except after [`StoreError::Unknown`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Too few replicas are up.
    #[error("{} are available; nothing was changed", replicas(*alive, *needed))]
    Unavailable {
        /// The number of replicas that the consistency level requires.
        needed: u32,
        /// The number of replicas that are up.
        alive: u32,
    },
    /// Too few replicas answered a read, or the first phase of a write, before the deadline.
    #[error("timed out: {} answered in time; nothing was changed; retry later", replicas(*answered, *needed))]
    TimedOut {
        /// The number of replicas that the consistency level requires; 0 if the coordinator did not say.
        needed: u32,
        /// The number of replicas that answered.
        answered: u32,
    },
    /// The command could not start within its time limit.
    #[error(
        "the command waited too long for other commands (`[redis] max_wait`); nothing was changed; retry later or \
         reduce concurrency"
    )]
    WaitedTooLong,
    /// The cluster's queues stayed full until the deadline.
    #[error("the cluster is overloaded; nothing was changed; retry later or reduce concurrency")]
    Overloaded,
    /// The node is not serving.
    #[error("this node is not serving; nothing was changed; use another node, or see `anser health`")]
    NotReady,
    /// The node serves, but the key's replicas do not, or the cluster protocol version lacks the command.
    #[error(
        "the key's replicas are not serving; nothing was changed; see `anser \
         cluster status`"
    )]
    ReplicasNotReady,
    /// A write may have been applied, wholly or in part.
    #[error("the command may or may not have been applied: {0}")]
    Unknown(String),
    /// The replicas' disks are nearly full.
    #[error("the disks of the key's replicas are nearly full; nothing was changed; delete keys or add space")]
    DiskFull,
    /// The caller's password was changed or removed, or its certificate is no longer valid.
    #[error("the password or certificate of this connection is no longer valid; authenticate again")]
    LoginExpired,
    /// The caller's name is revoked.
    #[error("User {0} is revoked")]
    Revoked(String),
    /// The caller lacks a grant.
    #[error(
        "User {name} has no {0} permission for keyspace {keyspace}; see `anser access grant`",
        .needed.name()
    )]
    NoGrant {
        /// The caller's name.
        name: String,
        /// The keyspace.
        keyspace: KeyspaceName,
        /// The missing permission.
        needed: Permission,
    },
    /// The request exceeds a limit or is not possible. The text has the reason and the remedy.
    #[error("{0}")]
    Refused(String),
    /// Like `Refused`, for a failure that the coordinator has reported.
    #[error("{1}")]
    Denied(Failure, String),
}

impl StoreError {
    /// Whether the request may have had an effect.
    pub fn is_unknown(&self) -> bool {
        matches!(self, StoreError::Unknown(_))
    }

    /// Whether the error concerns the caller, so that another one could succeed.
    pub(crate) fn is_of_caller(&self) -> bool {
        matches!(self, StoreError::LoginExpired | StoreError::Revoked(_) | StoreError::NoGrant { .. })
    }

    /// The reply, with the code that the command would get if it were sent alone.
    pub fn frame(&self) -> Frame {
        let code = match self {
            StoreError::Unavailable { .. } | StoreError::ReplicasNotReady => "NOREPLICAS",
            StoreError::TimedOut { .. } | StoreError::WaitedTooLong | StoreError::Overloaded => "TRYAGAIN",
            StoreError::NotReady => "LOADING",
            StoreError::Unknown(_) => "UNKNOWN",
            StoreError::DiskFull => "OOM",
            StoreError::LoginExpired => "NOAUTH",
            StoreError::Revoked(_) | StoreError::NoGrant { .. } => "NOPERM",
            StoreError::Refused(_) | StoreError::Denied(..) => "ERR",
        };
        Frame::error(format!("{code} {self}"))
    }

    /// The error of a `SELECT` index without a keyspace. Beyond the gateway's range, it is that of Redis.
    pub(super) fn no_keyspace(name: &KeyspaceName, is_in_range: bool) -> StoreError {
        let remedy = format!(": there is no keyspace {name}; create it with `anser keyspace create {name}`");
        StoreError::Refused(format!("DB index is out of range{}", if is_in_range { &remedy } else { "" }))
    }

    pub(super) fn too_large(limit: u64) -> StoreError {
        StoreError::Refused(format!("the command's data exceeds {limit} bytes (`[limits] max_value`)"))
    }

    /// The error of a request whose retries have ended. A read is never unknown.
    pub(super) fn of(error: OpError, is_write: bool, keyspace: &KeyspaceName) -> StoreError {
        let OpError { maybe_applied, acked, needed, cause } = error;
        match cause {
            cause if maybe_applied && is_write => StoreError::Unknown(cause.to_string()),
            Cause::Unconfirmed(_) => StoreError::TimedOut { needed, answered: acked },
            Cause::Overloaded => StoreError::Overloaded,
            Cause::NotReady | Cause::Unreachable { .. } => StoreError::NotReady,
            Cause::Unavailable { needed, alive } => StoreError::Unavailable { needed, alive },
            Cause::Denied(failure) => StoreError::of_failure(failure, keyspace),
        }
    }

    fn of_failure(failure: Failure, keyspace: &KeyspaceName) -> StoreError {
        let text = match failure.clone() {
            Failure::Overloaded => return StoreError::Overloaded,
            Failure::NotReady => return StoreError::NotReady,
            Failure::DiskFull => return StoreError::DiskFull,
            Failure::Unavailable { needed, alive } => return StoreError::Unavailable { needed, alive },
            Failure::Unknown { .. } => return StoreError::Unknown("too few replicas confirmed it".into()),
            Failure::ValueTooLarge { limit } => StoreError::too_large(limit).to_string(),
            Failure::UnknownKeyspace => format!("keyspace {keyspace} was dropped"),
            Failure::UnmeetableLevel { asked, there } => format!(
                "the consistency level of keyspace {keyspace} requires {asked} replicas, but there are {there}; \
                 change it with `anser keyspace alter`"
            ),
            Failure::BadContext(why) => why,
            Failure::Declined(objection) => objection.to_string(),
            Failure::RevisionMismatch(mismatch) => mismatch.to_string(),
            Failure::ContextNeeded | Failure::SupersedeNeeded => format!(
                "Redis commands can write only to keyspaces with `blind = supersede`; run `anser keyspace alter \
                 {keyspace} --blind supersede`"
            ),
            Failure::TooManySiblings => "the key has too many siblings; resolve them with `anser put`".into(),
            Failure::BadClock { .. } | Failure::TooOld => {
                "the replicas rejected the write's timestamp; check the nodes' clocks".into()
            }
            Failure::NotAllowed => "the node refused the request".into(),
            Failure::NotLinearizable => {
                format!("the command needs a linearizable keyspace, unlike {keyspace}")
            }
            Failure::NotGrouped => format!(
                "keyspace {keyspace} is not grouped, so it has no ranges; create one with `anser keyspace create NAME --grouped`"
            ),
        };
        StoreError::Denied(failure, text)
    }
}

/// Describes the replicas that did not suffice. A level can be missed by `needed` or more of them, for
/// example if they are in other data centres.
fn replicas(count: u32, needed: u32) -> String {
    if count < needed {
        format!("{count} of the {needed} required replicas")
    } else {
        "too few of the required replicas".to_owned()
    }
}
