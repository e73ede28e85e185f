//! The JSON of a batch. Its comments appear in the OpenAPI description.
//!
//! Invariants: an unknown or repeated field is refused, so that a misspelled condition is never ignored. The
//! parsed form is not much larger than the text, since parsing stops at the limit on operations.

use crate::http::problem::Problem;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::fmt;
use utoipa::ToSchema;

/// Most operations of a batch.
pub(super) const OPERATIONS_MAX: usize = 1000;
/// Most characters of the parser's message, which may quote the input.
const MESSAGE_CHARS_MAX: usize = 300;

/// Operations on the keys of one keyspace.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Batch)]
pub(super) struct BatchJson {
    /// Whether the operations are one transaction. Needs a linearizable keyspace.
    #[serde(default)]
    pub atomic: bool,
    #[serde(deserialize_with = "operations")]
    #[schema(max_items = 1000)]
    pub operations: Vec<OperationJson>,
}

/// A get, put or delete of one key.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Operation)]
pub(super) struct OperationJson {
    pub op: Verb,
    /// The key, as text.
    pub key: Option<String>,
    /// Instead of `key`: any bytes.
    pub key_base64: Option<String>,
    /// For a put: the value, as text.
    pub value: Option<String>,
    /// Instead of `value`: any bytes.
    pub value_base64: Option<String>,
    /// For a put: the time after which the value expires, such as `30s`. The default is the keyspace's.
    pub ttl: Option<String>,
    /// Instead of `ttl`: the Unix time in milliseconds at which the value expires, or `never`.
    pub expires_at_ms: Option<TextOrNumber>,
    /// For a write in an available keyspace: the causal context to supersede. `none` adds a sibling.
    #[serde(default, deserialize_with = "not_null")]
    #[schema(nullable = false)]
    pub context: Option<String>,
    /// In a linearizable keyspace: the revision that the key must have.
    #[serde(default, deserialize_with = "not_null")]
    #[schema(nullable = false)]
    pub if_revision: Option<TextOrNumber>,
    /// In a linearizable keyspace: whether the key must not exist.
    #[serde(default)]
    pub if_absent: bool,
}

/// The kind of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verb {
    Get,
    Put,
    Delete,
}

/// A string, or an unsigned integer.
#[derive(ToSchema)]
#[serde(untagged)]
pub(super) enum TextOrNumber {
    Text(String),
    Number(u64),
}

impl BatchJson {
    pub fn parse(content: &[u8]) -> Result<BatchJson, Problem> {
        serde_json::from_slice(content).map_err(|error| {
            let message: String = error.to_string().chars().take(MESSAGE_CHARS_MAX).collect();
            Problem::invalid(format!("the batch is malformed: {message}; nothing was changed"))
        })
    }
}

impl TextOrNumber {
    pub fn into_text(self) -> String {
        match self {
            TextOrNumber::Text(text) => text,
            TextOrNumber::Number(number) => number.to_string(),
        }
    }
}

/// Not derived, since an untagged enum first copies its input into a tree, whatever its size.
impl<'de> Deserialize<'de> for TextOrNumber {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TextOrNumber, D::Error> {
        deserializer.deserialize_any(TextOrNumberVisitor)
    }
}

struct TextOrNumberVisitor;

impl Visitor<'_> for TextOrNumberVisitor {
    type Value = TextOrNumber;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or an unsigned integer")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<TextOrNumber, E> {
        Ok(TextOrNumber::Text(text.to_owned()))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<TextOrNumber, E> {
        Ok(TextOrNumber::Number(number))
    }
}

/// A null usually stands for a missing field of an earlier result, and must not make a write unconditional.
fn not_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

fn operations<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<OperationJson>, D::Error> {
    deserializer.deserialize_seq(OperationsVisitor)
}

struct OperationsVisitor;

impl<'de> Visitor<'de> for OperationsVisitor {
    type Value = Vec<OperationJson>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of operations")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Vec<OperationJson>, A::Error> {
        let mut operations = Vec::new();
        while let Some(operation) = sequence.next_element()? {
            if operations.len() == OPERATIONS_MAX {
                return Err(Error::custom(format!("it exceeds the limit of {OPERATIONS_MAX} operations")));
            }
            operations.push(operation);
        }
        Ok(operations)
    }
}
