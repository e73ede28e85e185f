//! Protocol versions, and the capabilities that each one adds.
//!
//! Each connection uses the newest version that both ends support. A version adds enum variants, at the end,
//! and new encodings of states. Neither is ever sent to a peer with an older version.

use anser_model::ring::Change;
use core::fmt;
use serde::{Deserialize, Serialize};

/// A protocol version. Nodes speak [`Version::OLDEST`] and later versions, and also serve clients of earlier
/// ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(u8);

impl Version {
    /// Release 0.1.0.
    pub const ONE: Version = Version(1);
    /// Release 0.2.0.
    pub const TWO: Version = Version(2);
    /// Release 0.3.0.
    pub const THREE: Version = Version(3);
    /// Release 0.4.0.
    pub const FOUR: Version = Version(4);
    /// Release 0.5.0.
    pub const FIVE: Version = Version(5);
    /// Release 0.6.0.
    pub const SIX: Version = Version(6);
    /// Release 0.7.0; [`Capability`] lists its features.
    pub const SEVEN: Version = Version(7);
    /// All versions that a handshake can negotiate, newest first.
    pub const ALL: [Version; 7] = [
        Version::SEVEN,
        Version::SIX,
        Version::FIVE,
        Version::FOUR,
        Version::THREE,
        Version::TWO,
        Version::ONE,
    ];
    /// The oldest version that this build accepts from a node: that of the previous release.
    pub const OLDEST: Version = Version::SIX;
    /// The newest version that this build supports.
    pub const NEWEST: Version = Version::SEVEN;

    /// Whether a connection or a cluster at this version may use the capability.
    pub fn supports(self, capability: Capability) -> bool {
        self >= capability.since()
    }
}

/// A protocol feature that older peers cannot decode. Capabilities are derived from the version and never
/// sent. A feature that every node has is listed only if older clients or data directories may lack it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Capability {
    /// [`Failure::RevisionMismatch`](crate::client::Failure::RevisionMismatch).
    RevisionMismatch,
    /// The rejections and scan entries of [paged](anser_model::types::pages) collections.
    Pages,
    /// [`Failure::Declined`](crate::client::Failure::Declined).
    Objections,
    /// Second copies of metadata and indexes, and log pieces that identify themselves.
    DamageRecovery,
    /// [Streams](anser_model::types::operation::StreamCommand): their type, commands, replies and stored
    /// form.
    Streams,
    /// The [extension](anser_model::state::register::RequestExtension) of a request, and registers with kept
    /// replies.
    KeptReplies,
    /// [`RegisterReply::VotedWithoutRoom`](crate::consensus::register::RegisterReply::VotedWithoutRoom) and
    /// [`RegisterAction::AcceptFromReserve`](crate::consensus::register::RegisterAction::AcceptFromReserve).
    SpaceReports,
    /// [`Change::Options`], ring records of format 11, and
    /// [`ClientRequest::DescribeOptions`](crate::client::ClientRequest::DescribeOptions).
    KeyspaceOptions,
    /// [Runs](crate::frame::run) of messages on the lanes between nodes.
    MessageRuns,
    /// [`ReplicaReply::Hidden`](crate::replicate::ReplicaReply::Hidden) and
    /// [`Failure::Hidden`](crate::client::Failure::Hidden).
    HiddenWrites,
    /// [`PieceCommand::Inspect`](anser_model::types::operation::PieceCommand::Inspect).
    UnlockedReads,
    /// The [renewal](anser_model::types::operation::TransactionCommand::Renew) of leases, and commits with
    /// the [keys of a script](crate::consensus::limits::KeyLimits::SCRIPT).
    LargeTransactions,
    /// The [extensions](anser_model::types::pages::PageExtensions) of paged collections, and the packed
    /// results of registers.
    PageExtensions,
    /// [Deferrable](anser_model::state::register::RequestExtension::is_deferrable) requests.
    DeferredCleanups,
    /// The accepted losses in a shard's replica status slot.
    StoredAcceptances,
    /// The [usage](crate::usage) reports, and
    /// [`ClientRequest::DescribeKeyspaceSizes`](crate::client::ClientRequest::DescribeKeyspaceSizes).
    UsageReports,
    /// [`ClientRequest::DescribeDeadMembers`](crate::client::ClientRequest::DescribeDeadMembers).
    DeadMemberReports,
    /// [`AdminRequest::SampleRequests`](crate::admin::AdminRequest::SampleRequests).
    RequestSamples,
    /// [`ReplicaReply::ListedWithResume`](crate::replicate::ReplicaReply::ListedWithResume).
    ResumePoints,
    /// [`ReplicaRequest::TrimContext`](crate::replicate::ReplicaRequest::TrimContext).
    ContextTrims,
    /// [`SyncReply::FullKeyspaces`](crate::quorum::sync::SyncReply::FullKeyspaces) and
    /// [`Objection::KeyspaceFull`](crate::objection::Objection::KeyspaceFull).
    KeyspaceLimits,
    /// [`GatewayRequest::FindWorkerId`](crate::gateway::GatewayRequest::FindWorkerId) and
    /// [`GatewayRequest::AnnounceWorkers`](crate::gateway::GatewayRequest::AnnounceWorkers).
    WorkerIds,
}

impl Capability {
    /// The capability that a ring change needs on every member, unless all supported nodes have it.
    pub fn needed_for(change: &Change) -> Option<Capability> {
        matches!(change, Change::Options { .. }).then_some(Capability::KeyspaceOptions)
    }

    /// The first protocol version with this capability.
    pub const fn since(self) -> Version {
        match self {
            Capability::RevisionMismatch | Capability::Pages => Version::FOUR,
            Capability::Objections => Version::FIVE,
            Capability::DamageRecovery | Capability::Streams => Version::SIX,
            Capability::KeptReplies
            | Capability::StoredAcceptances
            | Capability::UsageReports
            | Capability::DeadMemberReports
            | Capability::RequestSamples
            | Capability::SpaceReports
            | Capability::KeyspaceOptions
            | Capability::KeyspaceLimits
            | Capability::WorkerIds
            | Capability::MessageRuns
            | Capability::ResumePoints
            | Capability::ContextTrims
            | Capability::HiddenWrites
            | Capability::UnlockedReads
            | Capability::LargeTransactions
            | Capability::DeferredCleanups
            | Capability::PageExtensions => Version::SEVEN,
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
