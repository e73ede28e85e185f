//! Finds the members with damaged keys, for the messages of commands.
//!
//! Only the error of a read of one key reveals damage, and it names no member. Other errors count a replica
//! that refuses a damaged key as down.

use crate::failure::{Failure, FailureKind};
use crate::output::name_of;
use anser_client::Client;
use std::time::Duration;

/// The longest delay of a failed command by the search for damage.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The sorted names of the members that report open holes; `None` if no member replies.
pub(crate) async fn members_with_holes(client: &Client) -> Option<Vec<String>> {
    let cluster = client.cluster().await.ok()?;
    let reports = client.damage(&cluster).await?;
    let damaged = reports.iter().filter(|(_, report)| !report.holes.is_empty());
    let mut names: Vec<String> = damaged.map(|(node, _)| name_of(&cluster, node)).collect();
    names.sort();
    Some(names)
}

/// Points to the cluster's damage, if that can have caused the failure.
pub(crate) async fn add_advice(failure: Failure, client: &Client) -> Failure {
    if !matches!(failure.kind, FailureKind::Unavailable | FailureKind::Unknown) {
        return failure;
    }
    match tokio::time::timeout(PROBE_TIMEOUT, members_with_holes(client)).await {
        Ok(Some(members)) if !members.is_empty() => failure.and(format_args!(
            "the cause may be damaged keys on {}; see `anser cluster status`",
            members.join(", ")
        )),
        _ => failure,
    }
}
