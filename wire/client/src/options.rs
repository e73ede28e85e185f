//! The options and results of reads and writes.

use anser_model::Level;
use anser_model::types::operation;
use anser_proto::client::{ContextArg, GetReceipt, PutReceipt, ShownVersion};
use bytes::Bytes;
use std::time::Duration;

/// The default timeout of an operation, over all its attempts. Unless a timeout is set, a pop whose element
/// may have left a linearizable key waits longer, for up to [`TIMEOUT_MAX`].
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);
/// The longest timeout of an operation; longer ones are reduced to it. Nodes refuse retries older than six
/// minutes, so that tombstone GC is safe.
pub const TIMEOUT_MAX: Duration = anser_proto::drivers::retry::TIMEOUT_MAX;

/// The options of a request, and their defaults in a handle.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub level: Option<Level>,
    pub timeout: Duration,
    /// False while `timeout` is the SDK's default.
    pub is_timeout_set: bool,
    pub expiry: Option<WriteExpiry>,
}

/// How a linearizable request treats a reply that may be the only copy of some data.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReplyKeeping {
    /// Whether the verdict of a commit is such a reply, since its transaction deletes a key.
    pub includes_verdict: bool,
    /// Whether a request in doubt asks for it beyond its timeout, since its caller has set none.
    pub outlasts_timeout: bool,
}

impl Options {
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
        self.is_timeout_set = true;
    }

    pub fn keeping(&self) -> ReplyKeeping {
        ReplyKeeping { includes_verdict: false, outlasts_timeout: !self.is_timeout_set }
    }
}

/// The time at which a written value expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteExpiry {
    /// This long after the write.
    After(Duration),
    /// At this time, in milliseconds since the Unix epoch.
    AtMs(u64),
}

impl From<WriteExpiry> for operation::Expiry {
    fn from(expiry: WriteExpiry) -> operation::Expiry {
        match expiry {
            WriteExpiry::After(ttl) => operation::Expiry::AfterMs(millis(ttl)),
            WriteExpiry::AtMs(ms) => operation::Expiry::AtMs(ms),
        }
    }
}

impl From<&PutOptions> for Options {
    fn from(options: &PutOptions) -> Options {
        Options {
            level: options.level,
            timeout: options.timeout,
            is_timeout_set: true,
            expiry: options.ttl.map(WriteExpiry::After),
        }
    }
}

/// The options of [`Client::put`](crate::Client::put) and [`Client::delete`](crate::Client::delete).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutOptions {
    /// The causal context, which selects the versions that the write supersedes.
    ///
    /// - [`ContextArg::Blind`], the default, supersedes all older versions, unless the keyspace has another
    ///   rule for blind writes.
    /// - [`ContextArg::Token`] supersedes exactly the versions in a [`Found::context`] or
    ///   [`Written::context`].
    /// - [`ContextArg::Sibling`] supersedes none.
    ///
    /// In a [linearizable](crate::linearizable) keyspace, a token makes the write conditional on the revision
    /// that was read. A mismatch, or `Sibling`, is a [`PutError::BadContext`](crate::PutError::BadContext).
    pub context: ContextArg,
    /// The consistency level. `None` uses the keyspace's default.
    pub level: Option<Level>,
    /// The time after which the value expires. `None` uses the keyspace's default, if it has one.
    pub ttl: Option<Duration>,
    /// The timeout over all attempts: [`TIMEOUT_DEFAULT`] by default, and at most [`TIMEOUT_MAX`].
    pub timeout: Duration,
}

impl Default for PutOptions {
    fn default() -> PutOptions {
        PutOptions { context: ContextArg::Blind, level: None, ttl: None, timeout: TIMEOUT_DEFAULT }
    }
}

/// The options of [`Client::get`](crate::Client::get).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GetOptions {
    /// The consistency level. `None` uses the keyspace's default.
    pub level: Option<Level>,
    /// The timeout over all attempts: [`TIMEOUT_DEFAULT`] by default, and at most [`TIMEOUT_MAX`].
    pub timeout: Duration,
}

impl Default for GetOptions {
    fn default() -> GetOptions {
        GetOptions { level: None, timeout: TIMEOUT_DEFAULT }
    }
}

/// The result of a successful put or delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The causal context of this write. A write that passes it as [`ContextArg::Token`] supersedes this one,
    /// but no sibling that the writer has not read.
    pub context: String,
    /// How many replicas had acknowledged the write when it returned.
    pub receipt: PutReceipt,
}

/// The result of a successful get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The key's current versions: none if the key does not exist, and several (siblings) if concurrent
    /// writes conflict.
    pub versions: Vec<ShownVersion>,
    /// The causal context of this read. A write that passes it as [`ContextArg::Token`] supersedes all of
    /// `versions`. A missing key also has a context.
    pub context: String,
    /// How many replicas replied.
    pub receipt: GetReceipt,
}

impl Found {
    /// Returns the value if there is exactly one version.
    ///
    /// It returns `None` both for a missing key **and for siblings**. Use [`Found::versions`] to distinguish
    /// them.
    pub fn value(&self) -> Option<&Bytes> {
        match self.versions.as_slice() {
            [version] => Some(&version.value),
            _ => None,
        }
    }
}

/// A duration in whole milliseconds, saturating.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
