//! After a disk failure, a shard immediately reports that it is not serving, and refuses all requests until
//! it restarts. Its memory may hold data that never becomes durable, and only an operator can fix the disk.

use anser_proto::{Body, Envelope};

/// Checks the serving state that a shard has published after learning of the failure.
pub(crate) fn check_report(serving: Option<bool>) -> Result<(), String> {
    match serving {
        Some(false) => Ok(()),
        Some(true) | None => Err("a shard keeps serving after its disk has failed".to_owned()),
    }
}

/// Checks a message from a shard whose disk has failed.
pub(crate) fn check_sent(sent: &Envelope) -> Result<(), String> {
    match &sent.body {
        Body::Refused(_) => Ok(()),
        _ => Err(format!("a shard whose disk has failed sent {:?}", sent.body)),
    }
}
