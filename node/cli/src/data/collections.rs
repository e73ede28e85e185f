//! Maps, sets, sorted sets and lists in bulk commands: the write that copies one.
//!
//! Types that were created concurrently are all saved. No series of writes can reproduce such a key, so a
//! copy gets only the type that commands see, and the loss is reported.

use super::siblings::KeyModel;
use crate::failure::{Failure, FailureKind};
use anser_client::types::StoredCollection;
use anser_client::{Error, Key, KeyspaceHandle, Revision};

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
