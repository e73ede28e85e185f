//! A data directory restored from a stale snapshot is detected from the peers' records of it. Until it is
//! replaced, its replicas acknowledge and return nothing. No other directory is considered stale.

use anser_machine::DirectoryTrust;
use anser_proto::{Body, Envelope};

/// Checks a node's verdict on its own directory.
pub(crate) fn check_trust(restore: bool, trust: DirectoryTrust) -> Result<(), String> {
    match trust {
        DirectoryTrust::Stale { .. } if !restore => {
            Err("a directory that was not restored is considered stale".to_owned())
        }
        DirectoryTrust::Current | DirectoryTrust::Stale { .. } | DirectoryTrust::Removed => Ok(()),
    }
}

/// Checks a message from a replica in a restored directory.
pub(crate) fn check_sent(sent: &Envelope) -> Result<(), String> {
    match &sent.body {
        Body::Replicated(_) => Err(format!("a replica in a stale directory sent {:?}", sent.body)),
        _ => Ok(()),
    }
}

/// Checks that no node still runs on a restored directory at the end of a run.
pub(crate) fn check_end(restore: &[usize]) -> Result<(), String> {
    match restore {
        [] => Ok(()),
        nodes => Err(format!("the stale directories of nodes {nodes:?} were not detected")),
    }
}
