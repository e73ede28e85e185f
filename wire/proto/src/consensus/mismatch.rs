//! The refusal of a put whose context names another revision than its linearizable key has.
//!
//! Before protocol 4 it travels as the text of [`Failure::BadContext`](crate::client::Failure::BadContext).
//! Clients of release 0.3.0 parse that text, so it must not change. A node of release 0.5.0 that starts with
//! an empty directory sends it until it has learned the cluster's protocol version.

use anser_model::types::operation::Revision;
use core::fmt;
use serde::{Deserialize, Serialize};

const PREFIX: &str = "the revision does not match: the key ";
const ABSENT: &str = "does not exist";
const PRESENT: &str = "has revision ";
const SUFFIX: &str = "; nothing was written; read the key again";

/// The key's current revision; `None` if it does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mismatch(pub Option<Revision>);

impl Mismatch {
    /// Reads the text of a `BadContext`; `None` if the context was refused for another reason.
    pub(crate) fn parse(text: &str) -> Option<Mismatch> {
        match text.strip_prefix(PREFIX)?.split(';').next()? {
            ABSENT => Some(Mismatch(None)),
            state => Some(Mismatch(Some(state.strip_prefix(PRESENT)?.parse().ok()?))),
        }
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(revision) => write!(f, "{PREFIX}{PRESENT}{revision}{SUFFIX}"),
            None => write!(f, "{PREFIX}{ABSENT}{SUFFIX}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mismatch_has_its_golden_text_and_no_other_text_parses() {
        for (current, state) in [(None, "does not exist"), (Some(Revision(7)), "has revision 7")] {
            let text = format!(
                "the revision does not match: the key {state}; nothing was written; read the key again"
            );
            assert_eq!(Mismatch(current).to_string(), text);
            assert_eq!(Mismatch::parse(&text), Some(Mismatch(current)));
        }
        for text in ["", "the context is malformed", "the revision does not match: the key has revision x"] {
            assert_eq!(Mismatch::parse(text), None);
        }
    }
}
