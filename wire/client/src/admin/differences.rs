//! The report of protocol version and clock differences between members.

use anser_model::NodeId;
use anser_proto::client::DifferencesReply;

/// Protocol version and clock differences between members, as seen by one node. Both lists are empty in a
/// healthy cluster. Returned by [`Client::differences`](crate::Client::differences).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Differences {
    /// Members that are not known to support the replying node's newest protocol version. They keep the
    /// cluster protocol version from rising.
    pub old: Vec<NodeId>,
    /// Members whose clocks are off by more than a second, with their offsets in milliseconds (positive if
    /// ahead). The reference is the majority's time or, without a majority, the replying node's.
    pub clocks_ahead_ms: Vec<(NodeId, i64)>,
    /// Whether the clocks of a majority of the members agree.
    pub clocks_agreed: bool,
}

impl From<DifferencesReply> for Differences {
    fn from(reply: DifferencesReply) -> Differences {
        let DifferencesReply { old, clocks_ahead_ms, clocks_agreed } = reply;
        Differences { old, clocks_ahead_ms, clocks_agreed }
    }
}
