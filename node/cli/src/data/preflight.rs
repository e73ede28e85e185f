//! Checks before a bulk command starts, so that a mistake is one error instead of one per row.

use super::backup_file::Definition;
use crate::definition;
use crate::failure::Failure;
use crate::ring_error::explain;
use anser_client::{Client, KeyspaceName, RingError};

/// Fails if the keyspace does not exist. If keyspaces cannot be listed, the requests themselves report the
/// cause.
pub(super) async fn require_keyspace(client: &Client, name: &KeyspaceName) -> Result<(), Failure> {
    match client.keyspaces().await {
        Ok(keyspaces) if keyspaces.iter().all(|keyspace| keyspace.name != *name) => {
            Err(Failure::usage(format!("{}, or run `anser keyspace create {name}`", no_keyspace(name))))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The definitions of all keyspaces.
pub(super) async fn definitions(client: &Client) -> Result<Vec<Definition>, Failure> {
    let all = definition::Definition::all(client).await?;
    Ok(all.iter().map(Definition::from).collect())
}

/// The failure for a keyspace that does not exist.
pub(super) fn no_keyspace(name: &KeyspaceName) -> Failure {
    Failure::usage(format!("there is no keyspace {name}; see `anser keyspace list`"))
}

/// Fails, and names the members, if any is not known to support the writes that replace a key's whole value.
pub(super) async fn require_current_release(client: &Client) -> Result<(), Failure> {
    let old = explain(client, client.members_without_replace().await).await?;
    if old.is_empty() { Ok(()) } else { explain(client, Err(RingError::OldMembers(old))).await }
}
