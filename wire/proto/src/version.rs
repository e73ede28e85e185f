//! Protocol versions, and the capabilities that each one adds.
//!
//! Each connection uses the newest version that both ends support. A version adds enum variants, at the end,
//! and new encodings of states. Neither is ever sent to a peer with an older version.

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
    /// Release 0.6.0; [`Capability`] lists its features.
    pub const SIX: Version = Version(6);
    /// All versions that a handshake can negotiate, newest first.
    pub const ALL: [Version; 6] =
        [Version::SIX, Version::FIVE, Version::FOUR, Version::THREE, Version::TWO, Version::ONE];
    /// The oldest version that this build accepts from a node. A new cluster starts with it.
    pub const OLDEST: Version = Version::THREE;
    /// The newest version that this build supports.
    pub const NEWEST: Version = Version::SIX;

    /// Whether a connection or a cluster at this version may use the capability.
    pub fn supports(self, capability: Capability) -> bool {
        self >= capability.since()
    }
}

/// A protocol feature that older peers cannot decode. Capabilities are derived from the version and never
/// sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Capability {
    /// Clients ask for the members that lack a protocol version of their choice.
    VersionDifferences,
    /// Grants and revocations in backups, and the access change that restores them.
    AccessBackup,
    /// Puts that stand for a `Set` command are [ordered](crate::replace::ordered_context) by the executor.
    OrderedSets,
    /// [`Failure::RevisionMismatch`](crate::client::Failure::RevisionMismatch).
    RevisionMismatch,
    /// Data directories keep large values in value tables.
    ValueTables,
    /// [`Gossip::Stuttering`](crate::gossip::Gossip::Stuttering).
    StutterReports,
    /// Grouped keyspaces, and the messages of [`range`](crate::range).
    Groups,
    /// The messages of [`watch`](crate::watch).
    Watch,
    /// The messages of [`channel`](crate::channel).
    Channels,
    /// The command on the bit fields of a string.
    BitFields,
    /// The commands of [transactions](crate::transaction), and registers with intents or records.
    Transactions,
    /// [Paged](anser_model::pages) collections, and the commands that read and maintain them.
    Pages,
    /// Replicas keep a corrupt key range as a hole, and rebuild only that range.
    Holes,
    /// Key states with stubs, which are expired versions without their bytes.
    Stubs,
    /// Ring records that say when a member was replaced, for its automatic removal.
    ReplacementTimes,
    /// Join policies in ring records, the messages of [`join`](crate::join), and a node's request to leave.
    AutoJoin,
    /// Transactions wait two leases for a key, and proposers send [`Body::Blocked`](crate::Body::Blocked).
    PatientWaiters,
    /// [`Body::Detour`](crate::Body::Detour), and the messages of [`indirect`](crate::indirect).
    Detours,
    /// The proposers in a key's [majority data centre](crate::register::majority_dc) rank first.
    MajorityProposers,
    /// [`Body::ForwardUpdate`](crate::Body::ForwardUpdate).
    EarlyReads,
    /// Members report corruption, scrubbing and a paused tombstone GC to each other and to operators.
    RiskReports,
    /// The messages of [`cut`](crate::cut).
    CutReports,
    /// The messages of [`gateway`](crate::gateway).
    GatewayRequests,
    /// [`Failure::Declined`](crate::client::Failure::Declined).
    Objections,
    /// Replicas keep journals of watched ranges: [`Follow`](crate::watch::Follow) and its replies.
    Journals,
    /// Requests that are [undone](anser_model::operation::KeyCommand::AllOrNothing) if they meet a limit.
    AllOrNothing,
    /// The [large budget](anser_model::pages::Budget::Large) for reads and removals in a paged collection.
    LargeBudget,
    /// Transactions that rely on guesses, commit with their primary's writes, or have more than 256 keys.
    Guesses,
    /// The messages of [`snapshot`](crate::snapshot) and [`pin`](crate::pin).
    Snapshots,
    /// Ring records with [confirmations](anser_model::ring::Confirmations),
    /// [`Gossip::HandedOff`](crate::gossip::Gossip::HandedOff), and the request for the coming removals.
    Confirmations,
}

impl Capability {
    /// The first protocol version with this capability.
    pub const fn since(self) -> Version {
        match self {
            Capability::VersionDifferences
            | Capability::AccessBackup
            | Capability::OrderedSets
            | Capability::RevisionMismatch
            | Capability::ValueTables
            | Capability::StutterReports
            | Capability::Groups
            | Capability::Channels
            | Capability::BitFields
            | Capability::Watch
            | Capability::Transactions
            | Capability::Pages => Version::FOUR,
            Capability::Holes
            | Capability::Stubs
            | Capability::ReplacementTimes
            | Capability::AutoJoin
            | Capability::PatientWaiters
            | Capability::Detours
            | Capability::MajorityProposers
            | Capability::EarlyReads
            | Capability::RiskReports
            | Capability::CutReports
            | Capability::GatewayRequests
            | Capability::Objections
            | Capability::Journals
            | Capability::Guesses
            | Capability::Snapshots
            | Capability::LargeBudget
            | Capability::AllOrNothing => Version::FIVE,
            Capability::Confirmations => Version::SIX,
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
