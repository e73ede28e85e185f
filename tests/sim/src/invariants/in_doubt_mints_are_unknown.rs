//! I-7 at the coordinator: if a mint request ends in a crash or disk failure of the minter or its
//! coordinator, the write may have been minted, and is never reported as failed.

use super::short_id;
use anser_model::RequestId;
use anser_proto::client::Outcome;

/// Checks the reply to a write whose mint is in doubt.
pub(crate) fn check(rid: &RequestId, outcome: &Outcome) -> Result<(), String> {
    match outcome {
        Outcome::Failed(failure) if failure.is_unknown() => Ok(()),
        Outcome::Failed(failure) => {
            Err(format!("write {} may have been minted, but was reported as {failure:?}", short_id(rid)))
        }
        _ => Ok(()),
    }
}
