//! The errors of the store, and their replies.
//!
//! Invariant: `NOREPLICAS`, `TRYAGAIN` and `LOADING`, on which client libraries retry, mean that nothing
//! happened. `LOADING` is only for a node that does not serve at all.

use crate::cause::Cause;
use anser_model::KeyspaceName;
use anser_model::ring::Permission;
use anser_model::types::operation::Rejection;
use anser_proto::client::{Failure, HIDDEN_REASON};
use anser_proto::drivers::retry::{self, OpError};
use anser_proto::objection::Objection;
use anser_resp::{ErrorClass, Frame};

/// Why a request did not succeed. Nothing changed, unless its outcome [is unknown](StoreError::is_unknown).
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
    /// Transactions held a key of the command until its time limit.
    #[error(
        "the key is locked by other transactions; nothing was changed; retry later, or let fewer clients or nodes \
         use the key"
    )]
    Locked,
    /// The cluster's queues stayed full until the deadline.
    #[error("the cluster is overloaded; nothing was changed; retry later or reduce concurrency")]
    Overloaded,
    /// The node is not serving.
    #[error("this node is not serving; nothing was changed; use another node, or see `anser health`")]
    NotReady,
    /// The node serves, but the key's replicas do not.
    #[error(
        "the key's replicas are not serving; nothing was changed; see `anser \
         cluster status`"
    )]
    ReplicasNotReady,
    /// A write may have been applied, wholly or in part.
    #[error("the command may or may not have been applied: {0}")]
    Unknown(String),
    /// A repeat had no effect, but its key cannot tell whether another attempt had.
    #[error(
        "the write may or may not have been applied: the key no longer remembers requests of its age; read the key"
    )]
    Forgotten,
    /// The replicas' disks are nearly full.
    #[error("the disks of the key's replicas are nearly full; nothing was changed; delete keys or add space")]
    DiskFull,
    /// The replicas have no room for a move until compaction has freed some.
    #[error("the disks of the key's replicas are nearly full; nothing was changed; delete keys or add space")]
    NoRoomForMove,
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
    /// The request exceeds a limit or is not possible. The text has the details and the remedy.
    #[error("{1}")]
    Refused(Cause, String),
    /// Like `Refused`, for a failure that the coordinator has reported.
    #[error("{1}")]
    Denied(Failure, String),
}

impl StoreError {
    /// A refusal by the gateway itself.
    pub(crate) fn refused(cause: Cause, why: impl ToString) -> StoreError {
        StoreError::Refused(cause, why.to_string())
    }

    /// Whether the request may have had an effect.
    pub fn is_unknown(&self) -> bool {
        matches!(self, StoreError::Unknown(_) | StoreError::Forgotten)
    }

    /// Whether the request had no effect, and may succeed later although nobody changes anything.
    pub(crate) fn is_temporary(&self) -> bool {
        self.cause().report().class == ErrorClass::Unavailable
    }

    /// Whether too few replicas can read the key. Only a repair or an operator ends that.
    pub(crate) fn is_damaged_key(&self) -> bool {
        matches!(self, StoreError::Denied(Failure::Declined(Objection::DamagedKey), _))
    }

    /// Whether the request was refused for adding data to full disks, or to a full keyspace.
    pub(crate) fn is_refused_addition(&self) -> bool {
        match self {
            StoreError::Denied(failure, _) => failure.is_full_keyspace(),
            error => *error == StoreError::DiskFull,
        }
    }

    /// Whether the error concerns the caller, so that another one could succeed.
    pub(crate) fn is_of_caller(&self) -> bool {
        matches!(self, StoreError::LoginExpired | StoreError::Revoked(_) | StoreError::NoGrant { .. })
    }

    /// The cause, from which the error's status, code and metric follow.
    pub fn cause(&self) -> Cause {
        match self {
            StoreError::Unavailable { .. } | StoreError::ReplicasNotReady => Cause::TooFewReplicas,
            StoreError::TimedOut { .. } => Cause::TimedOut,
            StoreError::WaitedTooLong | StoreError::Locked | StoreError::Overloaded => Cause::Overloaded,
            StoreError::NotReady => Cause::NotServing,
            StoreError::Unknown(_) | StoreError::Forgotten => Cause::UnknownOutcome,
            StoreError::DiskFull | StoreError::NoRoomForMove => Cause::DiskFull,
            StoreError::LoginExpired => Cause::LoginRequired,
            StoreError::Revoked(_) | StoreError::NoGrant { .. } => Cause::Forbidden,
            StoreError::Refused(cause, _) => *cause,
            StoreError::Denied(failure, _) => cause_of_failure(failure),
        }
    }

    /// The reply, with the code that the command would get if it were sent alone.
    pub fn frame(&self) -> Frame {
        self.cause().frame(self)
    }

    /// The error of a `SELECT` index without a keyspace. Beyond the gateway's range, it is that of Redis.
    pub(super) fn no_keyspace(name: &KeyspaceName, is_in_range: bool) -> StoreError {
        const OUT_OF_RANGE: &str = "DB index is out of range";
        if !is_in_range {
            return StoreError::refused(Cause::NoSuchDatabase, OUT_OF_RANGE);
        }
        let remedy = format!("there is no keyspace {name}; create it with `anser keyspace create {name}`");
        StoreError::Refused(Cause::UnknownKeyspace, format!("{OUT_OF_RANGE}: {remedy}"))
    }

    /// The error of a command that needs a page which no majority has.
    pub(crate) fn lost_page() -> StoreError {
        StoreError::Denied(Objection::LostPage.into(), Objection::LostPage.to_string())
    }

    /// The error of a get, put or delete that a replica has rejected. Only a limit causes that.
    pub(crate) fn rejected(why: Rejection) -> StoreError {
        StoreError::Refused(Cause::Limit, format!("{why}; nothing was changed"))
    }

    pub(super) fn too_large(limit: u64) -> StoreError {
        StoreError::Refused(
            Cause::ValueTooLarge,
            format!("the command's data exceeds {limit} bytes (`[limits] max_value`)"),
        )
    }

    /// The error of a request whose retries have ended. A read is never unknown.
    pub(super) fn of(error: OpError, is_write: bool, keyspace: &KeyspaceName) -> StoreError {
        let OpError { maybe_applied, acked, needed, cause } = error;
        match cause {
            cause if maybe_applied && is_write => StoreError::Unknown(cause.to_string()),
            retry::Cause::Unconfirmed(_) => StoreError::TimedOut { needed, answered: acked },
            retry::Cause::Overloaded => StoreError::Overloaded,
            retry::Cause::NotReady | retry::Cause::Unreachable { .. } => StoreError::NotReady,
            retry::Cause::Unavailable { needed, alive } => StoreError::Unavailable { needed, alive },
            retry::Cause::Denied(failure) => StoreError::of_failure(failure, keyspace),
        }
    }

    pub(super) fn of_failure(failure: Failure, keyspace: &KeyspaceName) -> StoreError {
        let text = match failure.clone() {
            Failure::Overloaded => return StoreError::Overloaded,
            Failure::NotReady => return StoreError::NotReady,
            Failure::DiskFull => return StoreError::DiskFull,
            Failure::Unavailable { needed, alive } => return StoreError::Unavailable { needed, alive },
            Failure::Unknown { .. } => return StoreError::Unknown("too few replicas confirmed it".into()),
            Failure::Hidden { .. } => return StoreError::Unknown(HIDDEN_REASON.into()),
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
            Failure::BadClock { .. } => {
                "the replicas rejected the write's timestamp; check the nodes' clocks".into()
            }
            Failure::TooOld => {
                "the replicas rejected the write's timestamp; check the nodes' clocks, and whether \
                                the write was too slow for a very busy key"
                    .into()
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

fn cause_of_failure(failure: &Failure) -> Cause {
    match failure {
        _ if failure.mismatch().is_some() => Cause::ConditionFailed,
        _ if failure.is_data_loss() => Cause::DataLost,
        Failure::UnknownKeyspace => Cause::UnknownKeyspace,
        Failure::UnmeetableLevel { .. } => Cause::UnmeetableLevel,
        Failure::BadContext(_) => Cause::BadContext,
        Failure::ContextNeeded | Failure::SupersedeNeeded => Cause::ContextRequired,
        Failure::ValueTooLarge { .. } => Cause::ValueTooLarge,
        Failure::TooManySiblings => Cause::TooManySiblings,
        Failure::BadClock { .. } | Failure::TooOld => Cause::BadClock,
        Failure::Overloaded => Cause::Overloaded,
        Failure::NotReady => Cause::NotServing,
        Failure::Unavailable { .. } => Cause::TooFewReplicas,
        Failure::NotAllowed => Cause::NotAllowed,
        Failure::Unknown { .. } | Failure::Hidden { .. } => Cause::UnknownOutcome,
        Failure::DiskFull => Cause::DiskFull,
        Failure::NotLinearizable => Cause::NotLinearizable,
        Failure::RevisionMismatch(_) => Cause::ConditionFailed,
        Failure::NotGrouped => Cause::NotGrouped,
        Failure::Declined(objection) => match objection {
            Objection::LostPage => Cause::DataLost,
            Objection::DamagedKey => Cause::TooFewReplicas,
            Objection::NoRoomForAnyAttempt | Objection::KeyspaceFull { .. } => Cause::DiskFull,
            Objection::TooManyPages { .. }
            | Objection::TooManyCommands
            | Objection::Unreadable(_)
            | Objection::BoundTooLong => Cause::Limit,
            Objection::OutsideRing
            | Objection::Grouped(_)
            | Objection::InvalidStep
            | Objection::InvalidSnapshot
            | Objection::ExtensionUnsupported
            | Objection::Reserved => Cause::InvalidRequest,
        },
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
