//! Maps, sets, sorted sets, lists and streams in bulk commands: the write that copies one.
//!
//! Types that were created concurrently are all saved. No series of writes can reproduce such a key, so a
//! copy gets only the type that commands see, and the loss is reported.

use super::saved::Piece;
use super::siblings::KeyModel;
use crate::clock::NodesClock;
use crate::failure::{Failure, FailureKind};
use anser_client::types::StoredCollection;
use anser_client::{Error, Key, KeyspaceHandle, Revision};

/// Replaces a key's whole value with a collection. In a linearizable keyspace its revision exceeds `saved`.
/// A piece other than the first is added to the value.
pub(super) async fn replace(
    keyspace: &KeyspaceHandle,
    model: KeyModel,
    key: &Key,
    collection: &StoredCollection,
    saved: Option<Revision>,
    piece: Option<Piece>,
    clock: NodesClock,
) -> Result<(), Error> {
    if let Some(Piece { offset: offset @ 1.., .. }) = piece {
        let extended = keyspace.extend_collection(key, collection, offset).await;
        let is_expired = collection.expires_at_ms.is_some_and(|at_ms| at_ms <= clock.now_ms());
        return if is_expired { Ok(()) } else { extended };
    }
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

/// The failure for a stream or a collection in pieces, which an available keyspace cannot hold.
pub(crate) fn needs_linearizable() -> Failure {
    Failure::usage(
        "a stream or a collection of over 4 MiB needs a linearizable keyspace; create one with `anser \
         keyspace create NAME --mode linearizable`",
    )
}
