//! Maps, sets, sorted sets and lists in bulk commands: their JSON form, and the write that copies one.
//!
//! Types that were created concurrently are all saved. No series of writes can reproduce such a key, so a
//! copy gets only the type that commands see, and the loss is reported.

use super::siblings::KeyModel;
use crate::failure::{Failure, FailureKind};
use anser_client::types::StoredCollection;
use anser_client::{Error, Key, KeyspaceHandle, Revision};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// A collection in the output of `export` and `scan`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CollectionJson {
    r#type: String,
    items: Box<RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
}

impl CollectionJson {
    /// Also escapes the control characters that JSON allows in strings, since they may reach a terminal.
    pub fn new(collection: &StoredCollection) -> serde_json::Result<CollectionJson> {
        let mut text = String::new();
        for character in collection.to_json().chars() {
            match character.is_control() {
                true => text.push_str(&format!("\\u{:04x}", u32::from(character))),
                false => text.push(character),
            }
        }
        Ok(CollectionJson { expires_at_ms: collection.expires_at_ms, ..serde_json::from_str(&text)? })
    }
}

/// Replaces a key's whole value with a collection. In a linearizable keyspace its revision exceeds `saved`.
pub(super) async fn replace(
    keyspace: &KeyspaceHandle,
    model: KeyModel,
    key: &Key,
    collection: &StoredCollection,
    saved: Option<Revision>,
) -> Result<(), Error> {
    match model {
        KeyModel::Register => {
            keyspace.restore_collection(key, collection, saved.unwrap_or(Revision::new(0))).await.map(drop)
        }
        KeyModel::Siblings | KeyModel::LastWriteWins => keyspace.replace_collection(key, collection).await,
    }
}

/// The failure for a key that was copied without this many hidden values.
pub(super) fn hidden_left_out(values: usize) -> Failure {
    let line = format!(
        "the key was created concurrently with several types; the one that commands see was written, and \
         {values} hidden values were left out"
    );
    Failure::new(FailureKind::Conflict, line)
}
