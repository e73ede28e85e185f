//! Checks before a bulk command starts, so that a mistake is one error instead of one per row.

use super::saved::SavedKeyspace;
use crate::definition;
use crate::failure::Failure;
use anser_client::{Client, KeyspaceName};

/// Fails if the keyspace does not exist. If keyspaces cannot be listed, the requests themselves report the
/// cause.
pub(crate) async fn require_keyspace(client: &Client, name: &KeyspaceName) -> Result<(), Failure> {
    match client.keyspaces().await {
        Ok(keyspaces) if keyspaces.iter().all(|keyspace| keyspace.name != *name) => {
            Err(Failure::usage(format!("{}, or run `anser keyspace create {name}`", no_keyspace(name))))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The definitions of all keyspaces.
pub(crate) async fn definitions(client: &Client) -> Result<Vec<SavedKeyspace>, Failure> {
    let all = definition::KeyspaceSpec::all(client).await?;
    Ok(all.iter().map(SavedKeyspace::from).collect())
}

/// The failure for a keyspace that does not exist.
pub(crate) fn no_keyspace(name: &KeyspaceName) -> Failure {
    Failure::usage(format!("there is no keyspace {name}; see `anser keyspace list`"))
}
