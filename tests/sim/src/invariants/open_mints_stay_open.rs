//! I-7 where answers are made: a coordinator that lost sight of a mint that it asked for, since the copy or the coordinator that
//! it asked crashed or its disk failed, never says of that write that nothing happened.

use super::shown;
use anser_model::RequestId;
use anser_proto::client::{Failure, Outcome};

/// Judges what it answers.
pub(crate) fn check(rid: &RequestId, outcome: &Outcome) -> Result<(), String> {
    match outcome {
        Outcome::Failed(Failure::Unknown { .. })
        | Outcome::Put(_)
        | Outcome::Get(_)
        | Outcome::Ring(_)
        | Outcome::Cluster(_)
        | Outcome::Differences(_)
        | Outcome::Keyspaces(_)
        | Outcome::Record(_)
        | Outcome::Repair(_) => Ok(()),
        Outcome::Failed(failure) => {
            Err(format!("a mint of write {} is open, and its coordinator answers {failure:?}", shown(rid)))
        }
    }
}
