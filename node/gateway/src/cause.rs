//! The causes of failed requests, and how each is reported in both protocols and in the metrics.
//!
//! Invariants: only [`Cause::UnknownOutcome`] means that something may have changed. Programs rely on every
//! column of the table, so a released row must not change.

use anser_resp::{ErrorClass, Frame};
use std::fmt::Display;

/// Why a request failed. It is chosen where the failure arises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The request is malformed, or not possible in this form.
    InvalidRequest,
    /// The keyspace does not exist, or was dropped.
    UnknownKeyspace,
    /// The index of `SELECT` would be out of range in Redis too.
    NoSuchDatabase,
    /// Anser lacks the feature.
    Unsupported,
    /// The request needs a linearizable keyspace.
    NotLinearizable,
    /// The request needs a grouped keyspace.
    NotGrouped,
    /// The keyspace has no change feed.
    NoFeed,
    /// The cursor of a feed is malformed, or belongs to another cluster, keyspace or part.
    BadCursor,
    /// The causal context is invalid for this write.
    BadContext,
    /// The keyspace does not let a write without a context replace the value.
    ContextRequired,
    /// The key has fewer replicas than the consistency level requires.
    UnmeetableLevel,
    /// The request or its reply exceeds a limit.
    Limit,
    /// The login is missing, wrong or no longer valid.
    LoginRequired,
    /// The caller lacks a grant, or is revoked.
    Forbidden,
    /// The coordinator refused a request that the gateway had authorized.
    NotAllowed,
    /// The request names a foreign host, or comes from a foreign web page.
    ForeignOrigin,
    /// The key does not exist.
    KeyNotFound,
    /// The path has no route.
    RouteNotFound,
    /// The route lacks the method.
    MethodNotAllowed,
    /// The request's body arrived too slowly.
    SlowRequest,
    /// The key has reached its limit on siblings.
    TooManySiblings,
    /// The request's condition does not hold.
    ConditionFailed,
    /// The value exceeds `[limits] max_value`.
    ValueTooLarge,
    /// A part of the collection was lost with all its replicas.
    DataLost,
    /// A bug in Anser.
    Internal,
    /// Too few of the key's replicas are up and serving.
    TooFewReplicas,
    /// Too few replicas answered in time.
    TimedOut,
    /// The queues of the node or the cluster stayed full.
    Overloaded,
    /// This node cannot take the request now.
    Busy,
    /// This node is starting or stopping.
    NotServing,
    /// The disks of the key's replicas are nearly full.
    DiskFull,
    /// The replicas rejected the write's timestamp.
    BadClock,
    /// The write may have been applied, or may still be.
    UnknownOutcome,
}

/// The forms in which a cause is reported.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CauseForms {
    /// The end of the `type` of an HTTP problem.
    pub name: &'static str,
    /// The HTTP status.
    pub status: u16,
    /// The code of the Redis error, for a command that is sent alone.
    pub code: &'static str,
    /// The class of the Redis error, which selects its metric and the operator's remedy.
    pub class: ErrorClass,
}

impl Cause {
    pub(crate) fn report(self) -> CauseForms {
        use ErrorClass as Class;
        let (name, status, code, class) = match self {
            Cause::InvalidRequest => ("invalid-request", 400, "ERR", Class::Other),
            Cause::UnknownKeyspace => ("unknown-keyspace", 400, "ERR", Class::NoKeyspace),
            Cause::NoSuchDatabase => ("unknown-keyspace", 400, "ERR", Class::Ordinary),
            Cause::Unsupported => ("unsupported", 400, "ERR", Class::Unsupported),
            Cause::NotLinearizable => ("not-linearizable", 400, "ERR", Class::NotLinearizable),
            Cause::NotGrouped => ("not-grouped", 400, "ERR", Class::Other),
            Cause::NoFeed => ("no-feed", 400, "ERR", Class::Other),
            Cause::BadCursor => ("bad-cursor", 400, "ERR", Class::Other),
            Cause::BadContext => ("bad-context", 400, "ERR", Class::Other),
            Cause::ContextRequired => ("context-required", 400, "ERR", Class::Other),
            Cause::UnmeetableLevel => ("unmeetable-level", 400, "ERR", Class::Other),
            Cause::Limit => ("limit-exceeded", 400, "ERR", Class::Limit),
            Cause::LoginRequired => ("login-required", 401, "NOAUTH", Class::Access),
            Cause::Forbidden => ("forbidden", 403, "NOPERM", Class::Access),
            Cause::NotAllowed => ("forbidden", 403, "ERR", Class::Access),
            Cause::ForeignOrigin => ("foreign-origin", 403, "ERR", Class::Access),
            Cause::KeyNotFound => ("key-not-found", 404, "ERR", Class::Ordinary),
            Cause::RouteNotFound => ("route-not-found", 404, "ERR", Class::Unsupported),
            Cause::MethodNotAllowed => ("method-not-allowed", 405, "ERR", Class::Unsupported),
            Cause::SlowRequest => ("slow-request", 408, "ERR", Class::Limit),
            Cause::TooManySiblings => ("too-many-siblings", 409, "ERR", Class::Other),
            Cause::ConditionFailed => ("condition-failed", 412, "ERR", Class::Ordinary),
            Cause::ValueTooLarge => ("value-too-large", 413, "ERR", Class::Limit),
            Cause::DataLost => ("data-lost", 500, "ERR", Class::Other),
            Cause::Internal => ("internal", 500, "ERR", Class::Other),
            Cause::TooFewReplicas => ("too-few-replicas", 503, "NOREPLICAS", Class::Unavailable),
            Cause::TimedOut => ("timed-out", 503, "TRYAGAIN", Class::Unavailable),
            Cause::Overloaded => ("overloaded", 503, "TRYAGAIN", Class::Unavailable),
            Cause::Busy => ("node-busy", 503, "ERR", Class::Unavailable),
            Cause::NotServing => ("not-serving", 503, "LOADING", Class::Unavailable),
            Cause::DiskFull => ("disk-full", 503, "OOM", Class::DiskFull),
            Cause::BadClock => ("bad-clock", 503, "ERR", Class::Other),
            Cause::UnknownOutcome => ("unknown-outcome", 504, "UNKNOWN", Class::Ordinary),
        };
        CauseForms { name, status, code, class }
    }

    /// The Redis error with this cause. `message` has the details and the remedy.
    pub(crate) fn frame(self, message: impl Display) -> Frame {
        let CauseForms { code, class, .. } = self.report();
        Frame::error_of(class, format!("{code} {message}"))
    }
}
