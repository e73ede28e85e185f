//! The inputs of a command besides the key's value.

use super::{Expiry, Revision};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The inputs of a command besides the key's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Environment {
    /// The least revision that a change may get.
    pub next_revision: Revision,
    /// The current Unix time in milliseconds.
    pub now_ms: u64,
    /// The keyspace's TTL.
    pub default_ttl_ms: Option<u64>,
    /// Identifies the executing replica. With `next_revision`, it makes list positions unique and seeds
    /// random choices.
    pub writer: u64,
    /// The largest size that a command may grow a string to.
    pub value_bytes_max: usize,
    /// Whether a collection that grows large will be paged, which raises its limit.
    pub can_page: bool,
}

impl Environment {
    /// The Unix time in milliseconds at which a value that is written now expires.
    pub fn expiry_time(&self, expiry: Expiry) -> Option<u64> {
        let after = |ms: u64| self.now_ms.saturating_add(ms);
        match expiry {
            Expiry::KeyspaceDefault => self.default_ttl_ms.map(after),
            Expiry::Never => None,
            Expiry::AtMs(ms) => Some(ms),
            Expiry::AfterMs(ms) => Some(after(ms)),
        }
    }

    pub(super) fn has_passed(&self, expires_at_ms: Option<u64>) -> bool {
        expires_at_ms.is_some_and(|expires_at_ms| expires_at_ms <= self.now_ms)
    }

    /// A pseudorandom number that identifies the command.
    pub(super) fn tag(&self) -> u64 {
        let identity = [self.next_revision.0, self.writer].map(u64::to_le_bytes);
        xxh3_64_with_seed(identity.as_flattened(), self.now_ms)
    }
}
