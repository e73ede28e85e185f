//! A replica refuses requests for a key of another partition, or for a partition that its node does not hold.
//! A version stored there would never be found.

use anser_proto::{Body, Envelope};

/// Checks the reply to a misrouted request.
pub(crate) fn check(sent: &Envelope) -> Result<(), String> {
    match &sent.body {
        Body::Refused(_) => Ok(()),
        _ => Err(format!("a misrouted request was answered with {:?}", sent.body)),
    }
}
