//! [`Error`], the one error type of the builder, keyspace handles and requests.
//!
//! Invariant (I-7): an error that may have been applied is never retryable, so a loop on
//! [`Error::is_retryable`] cannot apply a write twice.

use crate::entry::Version;
use crate::error::Certainty;
use crate::revision::Revision;
use bytes::Bytes;
use std::fmt;
use std::sync::Arc;

/// The result of a call to the SDK.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a call did not succeed. Its message states the cause and the remedy.
///
/// Most programs need two questions answered, whatever the [`kind`](Error::kind):
///
/// | | [`is_unknown`](Error::is_unknown) | [`is_retryable`](Error::is_retryable) |
/// |---|---|---|
/// | nothing was applied, and the cause is temporary | no | yes |
/// | nothing was applied, and the same call would fail again | no | no |
/// | the write may have been applied | yes | no |
///
/// ```no_run
/// # async fn example(orders: anser_client::KeyspaceHandle) -> anser_client::Result<()> {
/// match orders.put("1001", "paid").await {
///     Ok(_) => println!("stored"),
///     Err(error) if error.is_unknown() => println!("possibly stored"),
///     Err(error) if error.is_retryable() => println!("not stored; try again later"),
///     Err(error) => return Err(error),
/// }
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Error(Arc<Details>);

/// The contents of an [`Error`].
pub(crate) struct Details {
    pub kind: ErrorKind,
    pub message: String,
    pub certainty: Certainty,
    pub is_transient: bool,
    pub exceeds_limit: bool,
    pub is_damaged_key: bool,
    pub shortfall: Option<Shortfall>,
    pub siblings: Vec<Version<Bytes>>,
    pub removed: Vec<Bytes>,
    pub context: Option<String>,
    pub current_revision: Option<Revision>,
}

/// The category of an [`Error`]. Later releases add kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The profile, an address or the credentials are missing or invalid.
    Config,
    /// A keyspace name, key, context, consistency level or value size is invalid, the keyspace requires a
    /// context, or the cluster refuses an administrative call.
    InvalidInput,
    /// The keyspace does not exist.
    UnknownKeyspace,
    /// The value cannot be encoded.
    Encode,
    /// The stored value does not have the handle's type.
    Decode,
    /// The key holds another [data type](crate::types) than the call is for.
    WrongType,
    /// The key has siblings, and the handle has no resolver. See [`Error::siblings`].
    Conflict,
    /// The condition of a write did not hold. See [`Error::current_revision`].
    ConditionFailed,
    /// The call needs a [linearizable](crate::linearizable) keyspace.
    NotLinearizable,
    /// Concurrent writers kept an atomic update or a transaction from succeeding, or a lease stayed held.
    /// Retryable.
    Contended,
    /// The lease has expired or was removed, or could not be renewed in time.
    LeaseLost,
    /// The write would exceed the limit on a key's siblings. Resolve them first.
    TooManySiblings,
    /// The certificate is revoked or invalid, or lacks a grant.
    NotAllowed,
    /// The cluster cannot serve the request now: too few replicas are up or answer in time, the key is
    /// [damaged](Error::is_damaged_key), the nodes are starting, or they rejected the write's timestamp.
    /// Retryable.
    Unavailable,
    /// Request queues stayed full until the timeout. Retryable.
    Overloaded,
    /// The disks of the key's replicas are nearly full, or the keyspace has reached its quota or margin.
    /// Reads and deletes still work.
    DiskFull,
    /// No node could be reached. Retryable.
    Unreachable,
    /// The request was sent, but not confirmed in time. A read is retryable; the outcome of a write is
    /// [unknown](Error::is_unknown).
    Unconfirmed,
    /// A bug in Anser.
    Internal,
    /// A part of a large collection was lost with all its replicas. Delete the key, or restore it.
    DataLost,
    /// The keyspace has no [change feed](crate::feed).
    NoFeed,
    /// The cursor of a feed is malformed, or belongs to another cluster, keyspace or part.
    BadCursor,
}

/// The replica counts of a request that missed its consistency level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Shortfall {
    /// The number of replicas that the level needs.
    pub needed: u32,
    /// The number of replicas that replied or, if none was asked, that appeared to be up.
    pub available: u32,
}

impl Error {
    /// An error after which nothing was applied.
    pub(crate) fn new(kind: ErrorKind, message: impl fmt::Display) -> Error {
        Details::new(kind, message).build()
    }

    /// The error's category.
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Whether the call definitely had no effect, or may have had one.
    pub fn certainty(&self) -> Certainty {
        self.0.certainty
    }

    /// Whether a write may have been applied, or may still be applied shortly. After any other error, nothing
    /// was written and nothing will be.
    pub fn is_unknown(&self) -> bool {
        self.0.certainty == Certainty::Unknown
    }

    /// Whether a write was refused for the size of its value or collection, or for the key's sibling limits.
    /// Writes of other keys can still succeed.
    pub fn exceeds_limit(&self) -> bool {
        self.0.exceeds_limit
    }

    /// Whether a read failed because its key is damaged on disk, and too few intact replicas are up. The kind
    /// is then [`ErrorKind::Unavailable`]. The key is unreadable until a node returns or an operator acts.
    pub fn is_damaged_key(&self) -> bool {
        self.0.is_damaged_key
    }

    /// Whether the same call is safe to repeat, and may then succeed. The client has already retried until
    /// the call's timeout, so wait before you repeat it.
    ///
    /// This is `false` for an [unknown](Error::is_unknown) outcome, because a repeated call is a second
    /// write. Repeat it only if applying it twice is harmless.
    pub fn is_retryable(&self) -> bool {
        self.0.is_transient && !self.is_unknown()
    }

    /// The replica counts, if a coordinator reported that the consistency level was not met.
    pub fn shortfall(&self) -> Option<Shortfall> {
        self.0.shortfall
    }

    /// The conflicting versions of an [`ErrorKind::Conflict`], as stored. Empty for other kinds.
    pub fn siblings(&self) -> &[Version<Bytes>] {
        &self.0.siblings
    }

    /// The elements that a pop has removed, if it could not [decode](ErrorKind::Decode) them. These are their
    /// only copies. Empty for other errors.
    pub fn removed_elements(&self) -> &[Bytes] {
        &self.0.removed
    }

    /// The causal context of the read that found the [`siblings`](Error::siblings). A write with it
    /// supersedes them.
    pub fn context(&self) -> Option<&str> {
        self.0.context.as_deref()
    }

    /// After [`ErrorKind::ConditionFailed`], the key's revision, or `None` if the key does not exist. `None`
    /// for other kinds.
    pub fn current_revision(&self) -> Option<Revision> {
        self.0.current_revision
    }
}

impl Details {
    /// The details of an error after which nothing was applied.
    pub fn new(kind: ErrorKind, message: impl fmt::Display) -> Details {
        use ErrorKind::{Contended, Overloaded, Unavailable, Unconfirmed, Unreachable};
        Details {
            kind,
            message: message.to_string(),
            certainty: Certainty::Failed,
            is_transient: matches!(kind, Unavailable | Overloaded | Unreachable | Unconfirmed | Contended),
            shortfall: None,
            exceeds_limit: false,
            is_damaged_key: false,
            siblings: Vec::new(),
            removed: Vec::new(),
            context: None,
            current_revision: None,
        }
    }

    pub fn build(self) -> Error {
        Error(Arc::new(self))
    }
}

impl Error {
    /// This error, for a request that was not allowed to leave the data centre `home`.
    pub(crate) fn confined_to(self, home: &str) -> Error {
        let message = format!(
            "data centre {home} did not serve the request, and `site_failover = false` rules out the \
             others: {self}"
        );
        self.reworded(message)
    }

    /// This new error, with another text.
    pub(crate) fn reworded(mut self, message: String) -> Error {
        // A new error has no clones yet.
        if let Some(details) = Arc::get_mut(&mut self.0) {
            details.message = message;
        }
        self
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

/// Readable, since `main` and `unwrap` print it, and without the siblings, which are users' data.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.0.kind, self.0.message)
    }
}

impl std::error::Error for Error {}
