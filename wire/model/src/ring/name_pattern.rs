//! Patterns of node names, such as `auto-*`.
//!
//! Invariant: a pattern matches whole names only. Deliberately absent: `?` and character classes, which would
//! make it harder to see which certificates a pattern admits.

use crate::name::NodeName;
use alloc::string::String;
use core::fmt;
use core::str::FromStr;
use serde::{Deserialize, Serialize};

/// A node name in which each `*` stands for any characters, or for none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NamePattern(String);

/// A string that is not a valid [`NamePattern`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid name pattern {0:?}: use 1 to 63 of the characters a-z, 0-9, - and *")]
pub struct BadNamePattern(String);

impl NamePattern {
    /// Creates a pattern, checking its length and characters.
    pub fn new(pattern: impl Into<String>) -> Result<NamePattern, BadNamePattern> {
        let pattern = pattern.into();
        match NodeName::new(pattern.replace('*', "-")) {
            Ok(_) => Ok(NamePattern(pattern)),
            Err(_) => Err(BadNamePattern(pattern)),
        }
    }

    /// The pattern as a string slice.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the pattern matches the whole name.
    pub fn matches(&self, name: &NodeName) -> bool {
        let mut parts = self.0.split('*');
        let Some(rest) = parts.next().and_then(|first| name.as_str().strip_prefix(first)) else {
            return false;
        };
        let Some(last) = parts.next_back() else { return rest.is_empty() };
        let rest = parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1));
        rest.is_some_and(|rest| rest.ends_with(last))
    }
}

impl FromStr for NamePattern {
    type Err = BadNamePattern;

    fn from_str(pattern: &str) -> Result<NamePattern, BadNamePattern> {
        NamePattern::new(pattern)
    }
}

impl TryFrom<String> for NamePattern {
    type Error = BadNamePattern;

    fn try_from(pattern: String) -> Result<NamePattern, BadNamePattern> {
        NamePattern::new(pattern)
    }
}

impl From<NamePattern> for String {
    fn from(pattern: NamePattern) -> String {
        pattern.0
    }
}

impl fmt::Display for NamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_matches_whole_names() {
        let table = [
            ("auto-*", "auto-1", true),
            ("auto-*", "auto-", true),
            ("auto-*", "auto", false),
            ("auto-*", "no-auto-1", false),
            ("n1", "n1", true),
            ("n1", "n10", false),
            ("*", "anything", true),
            ("*-dc1", "a-dc1", true),
            ("*-dc1", "a-dc10", false),
            ("a*b*c", "a-c-b-c", true),
            ("a*b*c", "a-c-b", false),
            ("ab*ba", "aba", false),
            ("a**a", "aa", true),
        ];
        for (pattern, name, expected) in table {
            let matches = NamePattern::new(pattern).unwrap().matches(&NodeName::new(name).unwrap());
            assert_eq!(matches, expected, "{pattern} {name}");
        }
    }

    #[test]
    fn invalid_patterns_are_refused() {
        for pattern in ["", "Auto-*", "auto-?", "auto-[0-9]", "a b", &"*".repeat(64)] {
            assert!(NamePattern::new(pattern).is_err(), "{pattern}");
        }
    }
}
