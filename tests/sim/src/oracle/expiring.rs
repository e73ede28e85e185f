//! What the calls have found and left in the keys that expire.

use anser_model::Key;
use bytes::Bytes;

/// An expiry time that lies this far ahead is never reached, even by a wrong clock.
pub(crate) const DISTANT_MS: u64 = 100 * 365 * 86_400_000;

/// The content of a key that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExpiringValue {
    /// A string, or a collection as JSON.
    pub value: Bytes,
    pub expires_at_ms: Option<u64>,
}

impl ExpiringValue {
    /// Whether the key can expire during the run, which takes place less than [`DISTANT_MS`] after 1970.
    pub fn may_expire(&self) -> bool {
        self.expires_at_ms.is_some_and(|expires_at_ms| expires_at_ms < DISTANT_MS)
    }
}

/// One evaluation's use of one key. `None` is an absent key.
#[derive(Clone, Debug)]
pub(crate) struct KeyUse {
    pub key: Key,
    pub found: Option<ExpiringValue>,
    pub left: Option<ExpiringValue>,
}
