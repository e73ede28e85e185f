//! Replaces the whole values of keys, for `restore` and for `load` from Redis.

use crate::data::collections;
use crate::data::saved::SavedKey;
use crate::data::siblings::KeyModel;
use anser_client::{Error, ErrorKind, KeyspaceHandle, Revision};
use std::time::Duration;

/// Most attempts per key. Replacing a key is idempotent, so an *unknown* outcome is retried too.
const ATTEMPTS_MAX: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Writes keys to one keyspace.
#[derive(Clone)]
pub(in crate::data) struct Replacer {
    pub keyspace: KeyspaceHandle,
    pub model: KeyModel,
    /// Whether the keyspace may hold keys, which must be read in order to replace them.
    pub may_hold_keys: bool,
}

impl Replacer {
    /// Writes a key, or a piece of one.
    pub async fn replace(&self, entry: &SavedKey) -> Result<(), Error> {
        let keyspace = &self.keyspace;
        let mut attempts = 0;
        loop {
            attempts += 1;
            let result = match (entry.collections.first(), entry.versions.as_slice()) {
                (Some(first), _) => {
                    collections::replace(keyspace, self.model, &entry.key, first, entry.revision, entry.piece)
                        .await
                }
                (None, [only]) if self.model == KeyModel::Register => keyspace
                    .restore(&entry.key, only, entry.revision.unwrap_or(Revision::new(0)))
                    .await
                    .map(drop),
                _ if self.may_hold_keys => keyspace.replace(&entry.key, &entry.versions).await,
                _ => keyspace.replace_absent(&entry.key, &entry.versions).await,
            };
            // A node may not have learned of a new keyspace yet.
            let may_pass = |error: &Error| {
                error.is_retryable() || error.is_unknown() || error.kind() == ErrorKind::UnknownKeyspace
            };
            if attempts == ATTEMPTS_MAX || !result.as_ref().is_err_and(may_pass) {
                return result;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
