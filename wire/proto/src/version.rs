//! Protocol versions, and the capabilities that each one adds.
//!
//! Each connection uses the newest version that both ends support. A version adds enum variants, at the end,
//! and new encodings of states. Neither is ever sent to a peer with an older version.

use anser_model::types::operation::{Command, CommandFeature};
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
    /// The oldest version that this build accepts from a node. A new cluster starts with it.
    pub const OLDEST: Version = Version::FIVE;
    /// The newest version that this build supports.
    pub const NEWEST: Version = Version::SEVEN;

    /// Whether a connection or a cluster at this version may use the capability.
    pub fn supports(self, capability: Capability) -> bool {
        self >= capability.since()
    }
}

/// A protocol feature that older peers cannot decode. Capabilities are derived from the version and never
/// sent. A feature that every node has is listed only if replies must be translated for older clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Capability {
    /// [`Failure::RevisionMismatch`](crate::client::Failure::RevisionMismatch).
    RevisionMismatch,
    /// The rejections and scan entries of [paged](anser_model::types::pages) collections.
    Pages,
    /// [`Failure::Declined`](crate::client::Failure::Declined).
    Objections,
    /// Ring records with [confirmations](anser_model::ring::Confirmations),
    /// [`Gossip::HandedOff`](crate::quorum::gossip::Gossip::HandedOff), and the request for the coming
    /// removals.
    Confirmations,
    /// Recovery from damage by key: second copies of metadata and indexes, log pieces that identify
    /// themselves, holes that name their keys, and [damage reports](crate::damage).
    DamageRecovery,
    /// The events of the cluster, maintenance windows, forced renewals, and the withdrawal of a node that
    /// waits for its admission.
    Operations,
    /// The [requests](crate::quorum::catch_up) of a client that returns to its data centre.
    SiteReturn,
    /// [`GatewayRequest::DescribeSentinel`](crate::gateway::GatewayRequest::DescribeSentinel).
    SentinelPort,
    /// [`ReplicaRequest::MintRemote`](crate::replicate::ReplicaRequest::MintRemote).
    RemoteMint,
    /// [Streams](anser_model::types::operation::StreamCommand): their type, commands, replies and stored
    /// form.
    Streams,
    /// The commands that update [sketches](anser_model::types::sketch), their rejections, and their cells.
    Sketches,
    /// Change feeds: their keyspace setting, their requests, and the LSNs in SSTables.
    Feeds,
    /// The [extension](anser_model::state::register::RequestExtension) of a request, and registers with kept
    /// replies.
    KeptReplies,
    /// [`RegisterReply::VotedWithoutRoom`](crate::consensus::register::RegisterReply::VotedWithoutRoom) and
    /// [`RegisterAction::AcceptFromReserve`](crate::consensus::register::RegisterAction::AcceptFromReserve).
    SpaceReports,
}

impl Capability {
    /// The capability that every member must have before a command may run, if some may lack it.
    pub fn needed_by(command: &Command) -> Option<Capability> {
        match command.feature() {
            CommandFeature::Base => None,
            CommandFeature::Sketches => Some(Capability::Sketches),
            CommandFeature::Streams => Some(Capability::Streams),
        }
    }

    /// The first protocol version with this capability.
    pub const fn since(self) -> Version {
        match self {
            Capability::RevisionMismatch | Capability::Pages => Version::FOUR,
            Capability::Objections => Version::FIVE,
            Capability::Confirmations
            | Capability::DamageRecovery
            | Capability::Operations
            | Capability::SiteReturn
            | Capability::RemoteMint
            | Capability::Streams
            | Capability::Sketches
            | Capability::Feeds
            | Capability::SentinelPort => Version::SIX,
            Capability::KeptReplies | Capability::SpaceReports => Version::SEVEN,
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
