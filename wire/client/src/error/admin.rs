//! The errors of administrative calls.

use anser_model::NodeId;
use anser_model::ring::ChangeError;

const RUNTIME_ENDED: &str = "the Tokio runtime in which this client connected has shut down; connect a new \
    client, in a runtime that outlives it";

/// The error of an administrative call that reads or changes the ring: keyspaces, members or access rights.
///
/// After every variant except [`RingError::Unknown`], nothing has changed. A change is retried on different
/// nodes for about 10 seconds before it fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RingError {
    /// The change is invalid, or no longer applies to the current ring.
    #[error("{0}")]
    Refused(ChangeError),
    /// These members run an older release that does not support the change. Upgrade them first.
    #[error("some members run an older release that does not support this; upgrade them first")]
    OldMembers(Vec<NodeId>),
    /// The call needs an operator's certificate, or the certificate is no longer accepted.
    #[error("this requires a valid operator certificate; use another profile")]
    NotAllowed,
    /// Ring changes need a majority of the voters. Too few are up, or too many of those that are up have lost
    /// their vote along with their data directory.
    #[error("unavailable: {}", no_majority(*alive, *voters))]
    Unavailable {
        /// The number of voters that appear to be up.
        alive: usize,
        /// The total number of voters.
        voters: usize,
    },
    /// No node replied.
    #[error(
        "the cluster cannot be reached; nothing changed; check that its nodes are running, and that firewalls pass UDP"
    )]
    Unreachable,
    /// A node received the change, but its outcome was not observed. **It may or may not have been applied.**
    #[error(
        "unknown: timed out; the change may or may not have been applied; check the keyspaces or the ring before retrying"
    )]
    Unknown,
    /// The Tokio runtime in which the client connected has shut down.
    #[error("{}", RUNTIME_ENDED)]
    RuntimeEnded,
}

fn no_majority(alive: usize, voters: usize) -> String {
    let advice = if alive > voters / 2 {
        ", but too few can vote now; nothing changed; try again, since they may be busy with other changes; a node \
         that loses its data directory loses its vote, so if this persists, see `anser cluster accept-loss`"
    } else {
        "; nothing changed; try again later, or see `anser cluster accept-loss` if most of them will never return"
    };
    format!("{alive} of the {voters} voters are up{advice}")
}

/// The error of [`Client::repair`](crate::Client::repair).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// The keyspace does not exist.
    #[error("there is no such keyspace")]
    UnknownKeyspace,
    /// No node was ready to start a repair.
    #[error("some members run an older release that does not support repair")]
    OldMembers,
    /// The certificate is revoked, or lacks the write permission.
    #[error("the certificate does not allow this; name a keyspace that it may write, or use another profile")]
    NotAllowed,
    /// The Tokio runtime in which the client connected has shut down.
    #[error("{}", RUNTIME_ENDED)]
    RuntimeEnded,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unavailable_error_distinguishes_down_voters_from_lost_votes() {
        let message = |alive| RingError::Unavailable { alive, voters: 3 }.to_string();
        assert!(message(1).starts_with("unavailable: 1 of the 3") && message(1).contains("try again later"));
        assert!(
            message(3).contains("too few can vote")
                && message(3).ends_with("see `anser cluster accept-loss`")
        );
    }
}
