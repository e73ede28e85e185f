//! Suggests `local_quorum` after a request has missed its consistency level, as when a remote data centre is
//! down.

use crate::failure::Failure;
use crate::parse::KeyArg;
use anser_client::linearizable::Mode;
use anser_client::{Client, Level};
use std::time::Duration;

/// Timeout of the probing read.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Adds the suggestion to `failure` if a read of the key at `local_quorum` succeeds now. A linearizable
/// keyspace ignores the level, so there a successful read only means that a majority has returned.
pub(super) async fn add(failure: Failure, client: &Client, key: &KeyArg) -> Failure {
    let probe = client.keyspace(key.keyspace.clone()).entry(&key.key).level(Level::LocalQuorum);
    let helps = probe.timeout(PROBE_TIMEOUT).await.is_ok()
        && matches!(client.keyspace_mode(&key.keyspace).await, Ok(Some(Mode::Available)));
    if helps {
        failure.and("enough local replicas are available for --consistency local_quorum")
    } else {
        failure
    }
}
