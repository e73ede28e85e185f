//! Suggests `local_quorum` after a request has missed its consistency level, as when a remote data centre is
//! down.

use crate::failure::Failure;
use crate::parse::KeyArg;
use anser_client::{Client, Level};
use std::time::Duration;

/// Timeout of the probing read.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Adds the suggestion to `failure` if a read of the key at `local_quorum` succeeds now.
pub(super) async fn add(failure: Failure, client: &Client, key: &KeyArg) -> Failure {
    match client
        .keyspace(key.keyspace.clone())
        .entry(&key.key)
        .level(Level::LocalQuorum)
        .timeout(PROBE_TIMEOUT)
        .await
    {
        Ok(_) => {
            let line =
                format!("{failure}; enough local replicas are available for --consistency local_quorum");
            Failure::new(failure.kind, line)
        }
        Err(_) => failure,
    }
}
