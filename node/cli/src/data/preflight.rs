//! Checks before a bulk command starts, so that a mistake is one error instead of one per row.

use crate::failure::Failure;
use anser_client::{Client, KeyspaceName};

/// Fails if the keyspace does not exist. If keyspaces cannot be listed, the requests themselves report the
/// cause.
pub(super) async fn require_keyspace(client: &Client, name: &KeyspaceName) -> Result<(), Failure> {
    match client.keyspaces().await {
        Ok(keyspaces) if keyspaces.iter().all(|keyspace| keyspace.name != *name) => {
            Err(Failure::usage(format!(
                "there is no keyspace {name}; see `anser keyspace list`, or run `anser keyspace create \
                 {name}`"
            )))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}
