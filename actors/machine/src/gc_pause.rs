//! The description of a pause of tombstone GC, for operators and for the shards that free space meanwhile.

use alloc::collections::BTreeSet;
use anser_model::NodeId;

/// A period in which a node has candidates for tombstone GC, but cannot complete a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GcPause {
    /// The latest obstacle.
    pub cause: GcPauseCause,
    /// The members that are responsible for it, which may include this node.
    pub members: BTreeSet<NodeId>,
    /// The Unix time, in milliseconds, of the first obstacle since the last complete run or the node's start.
    pub since_ms: u64,
}

/// An obstacle to tombstone GC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GcPauseCause {
    /// A member is down.
    MemberDown,
    /// A member holds undelivered hints, or one of its shards does not serve requests.
    Refused,
    /// A member awaits a transfer or a backlog of writes over a slow link.
    SlowLink,
    /// A member that seems alive did not reply in time.
    NoReply,
}

impl GcPauseCause {
    /// Every cause.
    pub const ALL: [GcPauseCause; 4] =
        [GcPauseCause::MemberDown, GcPauseCause::Refused, GcPauseCause::SlowLink, GcPauseCause::NoReply];

    /// The metric label value.
    pub fn name(self) -> &'static str {
        match self {
            GcPauseCause::MemberDown => "member_down",
            GcPauseCause::Refused => "refused",
            GcPauseCause::SlowLink => "slow_link",
            GcPauseCause::NoReply => "no_reply",
        }
    }
}
