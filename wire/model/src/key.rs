//! Keys and keyspace names. Both are validated on construction and on deserialization.

use alloc::string::String;
use alloc::sync::Arc;
use bytes::Bytes;
use core::fmt;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Maximum length of a key, in bytes.
pub const KEY_BYTES_MAX: usize = 16 * 1024;
/// Maximum size of a value, in bytes: the default limit, and the highest that can be configured.
pub const VALUE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum length of a keyspace name, in bytes.
pub const KEYSPACE_NAME_BYTES_MAX: usize = 64;

/// A key: 1 byte to 16 KiB of arbitrary data.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Bytes")]
pub struct Key(Bytes);

/// Why a key is invalid. Nothing was stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadKey {
    /// The key has no bytes.
    #[error("the key is empty; a key must have 1 to {KEY_BYTES_MAX} bytes")]
    Empty,
    /// The key has this number of bytes, which exceeds [`KEY_BYTES_MAX`].
    #[error("the key has {0} bytes; the limit is {KEY_BYTES_MAX}")]
    TooLong(usize),
}

impl Key {
    /// Creates a key, checking its length.
    pub fn new(bytes: impl Into<Bytes>) -> Result<Key, BadKey> {
        let bytes = bytes.into();
        match bytes.len() {
            0 => Err(BadKey::Empty),
            length if Key::is_length(length) => Ok(Key(bytes)),
            long => Err(BadKey::TooLong(long)),
        }
    }

    /// Whether `bytes` is a valid key length.
    pub fn is_length(bytes: usize) -> bool {
        (1..=KEY_BYTES_MAX).contains(&bytes)
    }

    /// The key's bytes.
    #[inline]
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }
}

impl TryFrom<Bytes> for Key {
    type Error = BadKey;

    fn try_from(bytes: Bytes) -> Result<Key, BadKey> {
        Key::new(bytes)
    }
}

impl From<Key> for Bytes {
    fn from(key: Key) -> Bytes {
        key.0
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.0.escape_ascii())
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match core::str::from_utf8(&self.0) {
            Ok(text) => f.write_str(text),
            Err(_) => write!(f, "{}", self.0.escape_ascii()),
        }
    }
}

/// The name of a keyspace: `[a-z0-9_-]{1,64}`. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyspaceName(Arc<str>);

/// A string that is not a valid keyspace name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid keyspace name {0:?}: use 1 to {KEYSPACE_NAME_BYTES_MAX} of the characters a-z, 0-9, _ and -"
)]
pub struct BadKeyspaceName(pub String);

impl KeyspaceName {
    /// Creates a name, checking its length and characters.
    pub fn new(name: impl Into<String>) -> Result<KeyspaceName, BadKeyspaceName> {
        KeyspaceName::parse(&name.into())
    }

    fn parse(name: &str) -> Result<KeyspaceName, BadKeyspaceName> {
        let is_allowed = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'_' || c == b'-';
        if (1..=KEYSPACE_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
            Ok(KeyspaceName(name.into()))
        } else {
            Err(BadKeyspaceName(name.into()))
        }
    }

    /// The name as a string slice.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Default for KeyspaceName {
    /// `default`, the keyspace that every cluster starts with.
    fn default() -> KeyspaceName {
        KeyspaceName("default".into())
    }
}

impl TryFrom<String> for KeyspaceName {
    type Error = BadKeyspaceName;

    fn try_from(name: String) -> Result<KeyspaceName, BadKeyspaceName> {
        KeyspaceName::new(name)
    }
}

impl From<KeyspaceName> for String {
    fn from(name: KeyspaceName) -> String {
        name.as_str().into()
    }
}

impl Serialize for KeyspaceName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for KeyspaceName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<KeyspaceName, D::Error> {
        deserializer.deserialize_str(KeyspaceNameVisitor)
    }
}

/// Deserializes a name without copying it into a `String` first.
struct KeyspaceNameVisitor;

impl de::Visitor<'_> for KeyspaceNameVisitor {
    type Value = KeyspaceName;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<KeyspaceName, E> {
        KeyspaceName::parse(name).map_err(E::custom)
    }

    fn visit_bytes<E: de::Error>(self, name: &[u8]) -> Result<KeyspaceName, E> {
        self.visit_str(&String::from_utf8_lossy(name))
    }
}

impl fmt::Display for KeyspaceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
