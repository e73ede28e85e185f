//! Glob patterns.

use bytes::Bytes;

/// A glob pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern(Bytes);

impl Pattern {
    /// Whether the whole text matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        self.0 == "*" || self.0 == text
    }
}
