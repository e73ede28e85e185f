//! What a user can do about a level that was not met: where a data centre is lost, the others may do without it.

use crate::failure::Failure;
use crate::parse::KeyArg;
use anser_client::{Client, GetError, GetOptions, Level, PutError};
use std::time::Duration;

/// How long it may take to find out.
const FOUND_WITHIN: Duration = Duration::from_secs(1);

/// An error that may tell of too few replicas.
pub(super) trait TooFew {
    /// Whether it does.
    fn is_too_few(&self) -> bool;
}

impl TooFew for PutError {
    fn is_too_few(&self) -> bool {
        matches!(self, PutError::Unavailable { .. } | PutError::Unknown { needed: 1.., .. })
    }
}

impl TooFew for GetError {
    fn is_too_few(&self) -> bool {
        matches!(self, GetError::Unavailable { .. } | GetError::NotAnswered { needed: 1.., .. })
    }
}

/// The failure, and with it the level that would do now, if a read of the key shows that one does.
pub(super) async fn shown(failure: Failure, client: &Client, key: &KeyArg) -> Failure {
    let options = GetOptions { level: Some(Level::LocalQuorum), timeout: FOUND_WITHIN };
    match client.get(&key.keyspace, &key.key, options).await {
        Ok(_) => {
            let line = format!("{failure}; enough replicas answer here for --consistency local_quorum");
            Failure::new(failure.kind, line)
        }
        Err(_) => failure,
    }
}
