//! Parsers for argument values: keys, contexts, paths, consistency levels and timeouts.

use crate::failure::Failure;
use anser_client::{ContextArg, Key, KeyspaceName, Level};
use clap::builder::{PathBufValueParser, TypedValueParser};
use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

/// The keyspace of a `KEY` without a keyspace prefix.
pub const KEYSPACE_DEFAULT: &str = "default";

/// A key argument, written `key` or `keyspace/key`.
///
/// The first slash always ends the keyspace name, so the meaning never depends on which keyspaces exist. A
/// key that contains a slash is written `default/a/b`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyArg {
    pub keyspace: KeyspaceName,
    pub key: Key,
}

impl KeyArg {
    /// Parses a `KEY` argument, which may contain any bytes.
    pub fn parse(text: &OsStr) -> Result<KeyArg, Failure> {
        let bytes = text.as_bytes();
        let (keyspace, key) = match bytes.iter().position(|byte| *byte == b'/') {
            Some(slash) => {
                let (keyspace, key) = bytes.split_at(slash);
                (String::from_utf8_lossy(keyspace).into_owned(), key.get(1..).unwrap_or_default())
            }
            None => (KEYSPACE_DEFAULT.to_owned(), bytes),
        };
        let keyspace = KeyspaceName::new(keyspace).map_err(|error| {
            Failure::usage(format!("{error}; write a key that contains a slash as default/KEY"))
        })?;
        let key = Key::new(key.to_vec()).map_err(Failure::usage)?;
        Ok(KeyArg { keyspace, key })
    }
}

impl fmt::Display for KeyArg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_CHARS_MAX: usize = 80;
        let key = self.key.to_string();
        write!(f, "{}/{}", self.keyspace, key.chars().take(SHOWN_CHARS_MAX).collect::<String>())?;
        if key.chars().count() > SHOWN_CHARS_MAX { f.write_str("…") } else { Ok(()) }
    }
}

/// Interprets `--context`: absent for a blind write, `none` for a sibling, otherwise a token.
pub fn context(text: Option<&str>) -> ContextArg {
    match text {
        None => ContextArg::Blind,
        Some("none") => ContextArg::Sibling,
        Some(token) => ContextArg::Token(token.to_owned()),
    }
}

/// Parses a path and expands a leading `~`, which shells leave unexpanded in `--dir=~/anser`.
pub fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(anser_node::config::locate_argument)
}

/// Parses a keyspace name.
pub fn keyspace(text: &str) -> Result<KeyspaceName, String> {
    KeyspaceName::new(text).map_err(|error| error.to_string())
}

/// Parses the name of a consistency level.
pub fn level(text: &str) -> Result<Level, String> {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        return Err("expected a level such as quorum; for a number of replicas, use --w or --r if the command has them".to_owned());
    }
    Level::from_str(text).map_err(|error| error.to_string())
}

/// Parses a consistency level given as a number of replicas.
pub fn count(text: &str) -> Result<Level, String> {
    match text.parse::<u8>() {
        Ok(0) | Err(_) => Err("expected a number of replicas from 1 to 255".to_owned()),
        Ok(count) => Ok(Level::Count(count)),
    }
}

/// Parses a timeout. It is limited to five minutes, since replicas remember request IDs only for a limited
/// time.
pub fn timeout(text: &str) -> Result<Duration, String> {
    let timeout = anser_node::duration::parse(text)?;
    if timeout > anser_client::TIMEOUT_MAX {
        return Err("the timeout cannot exceed 5m".to_owned());
    }
    Ok(timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> Result<(String, String), String> {
        let parsed = KeyArg::parse(OsStr::new(text)).map_err(|failure| failure.line)?;
        Ok((parsed.keyspace.to_string(), parsed.key.to_string()))
    }

    #[test]
    fn the_first_slash_ends_the_keyspace() {
        for (text, keyspace, rest) in [
            ("k", "default", "k"),
            ("users/1", "users", "1"),
            ("default/a/b", "default", "a/b"),
            ("default//etc", "default", "/etc"),
        ] {
            assert_eq!(key(text), Ok((keyspace.to_owned(), rest.to_owned())), "{text}");
        }
    }

    #[test]
    fn invalid_keys_are_refused_with_advice() {
        for (text, advice) in [
            ("", "empty"),
            ("users/", "empty"),
            ("Users/1", "default/KEY"),
            ("/etc", "default/KEY"),
            (&"k".repeat(16 * 1024 + 1), "16384"),
        ] {
            assert!(key(text).unwrap_err().contains(advice), "{text:.20}");
        }
    }

    #[test]
    fn keys_may_be_any_bytes() {
        let parsed = KeyArg::parse(OsStr::from_bytes(&[0xff, 0])).unwrap();
        assert_eq!(parsed.key.as_bytes().as_ref(), [0xff, 0]);
    }

    #[test]
    fn timeout_is_limited_to_five_minutes() {
        assert_eq!(timeout("5m"), Ok(Duration::from_secs(300)));
        assert!(timeout("6m").is_err());
    }

    #[test]
    fn levels_and_contexts() {
        assert_eq!(level("quorum"), Ok(Level::Quorum));
        assert!(level("most").unwrap_err().contains("each_quorum"));
        assert!(level("2").unwrap_err().contains("--w"));
        assert_eq!(count("3"), Ok(Level::Count(3)));
        assert!(count("0").is_err());
        assert!(count("256").is_err());
        assert_eq!(context(None), ContextArg::Blind);
        assert_eq!(context(Some("none")), ContextArg::Sibling);
        assert_eq!(context(Some("x")), ContextArg::Token("x".to_owned()));
    }
}
