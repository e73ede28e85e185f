//! Turns the error of a ring operation into a failure, for every command that reads or changes the ring.

use crate::failure::{Failure, FailureKind};
use crate::output::name_of;
use anser_client::keyspaces::ChangeError;
use anser_client::{Client, RingError};

/// Converts the error of a ring operation. If older members block the operation, looks up their names.
pub async fn explain<T>(client: &Client, result: Result<T, RingError>) -> Result<T, Failure> {
    let error = match result {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };
    let kind = match &error {
        RingError::Refused(ChangeError::KeyspaceExists(_) | ChangeError::Outdated) => FailureKind::Conflict,
        RingError::Refused(_) => FailureKind::Usage,
        RingError::Unavailable { .. } => FailureKind::Unavailable,
        RingError::NotAllowed => FailureKind::NotAllowed,
        RingError::Unreachable => FailureKind::Unreachable,
        // A node has seen every member run its release, but has not saved that yet.
        RingError::OldMembers(old) if old.is_empty() => {
            let line = "the cluster is still raising its protocol version; nothing changed; try again";
            return Err(Failure::new(FailureKind::Unavailable, line));
        }
        RingError::OldMembers(old) => {
            let Ok(cluster) = client.cluster().await else {
                return Err(Failure::new(FailureKind::Unavailable, error));
            };
            let names: Vec<String> = old.iter().map(|node| name_of(&cluster, node)).collect();
            let line = format!(
                "some members run an older release that does not support this, or have been down since the \
                 upgrade: {}; upgrade or start them, and try again",
                names.join(", ")
            );
            return Err(Failure::new(FailureKind::Unavailable, line));
        }
        _ => FailureKind::Unknown,
    };
    Err(Failure::new(kind, error))
}
