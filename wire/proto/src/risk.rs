//! The reports of the risks to a member's data: corruption, scrubbing, lost pages, a paused tombstone GC, its
//! disk space and its certificates.
//!
//! All times are Unix times in milliseconds, so a report stays true while it is stored and passed on.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use anser_model::ring::{DiskUsage, Guard, HeldHealing, HeldRemoval, NodeName};
use anser_model::{KeyspaceId, NodeId, PartitionId};
use serde::{Deserialize, Serialize};

/// The most members that a [`GcPauseReport`] lists.
pub const GC_MEMBERS_MAX: usize = 8;

/// One member's report. The default has nothing to report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RiskReport {
    /// Its disk, once it has been measured. The only field on which a decision depends: dead members are
    /// replaced only if the survivors have space.
    pub disk: Option<DiskUsage>,
    /// The corruption in its tables.
    pub corruption: CorruptionReport,
    /// `None` if scrubbing is off, or the member has no SSTable.
    pub scrub: Option<ScrubStatus>,
    /// The last request since it started that needed a lost page.
    pub lost_page: Option<LostPage>,
    /// `None` unless its tombstone GC is paused.
    pub gc_pause: Option<GcPauseReport>,
    /// The problems of its certificates.
    pub certificates: CertificateRisks,
}

/// What may soon keep a member from connecting or from restarting. The default has nothing to report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRisks {
    /// The expiry of its own certificate, once that is near.
    pub expires_at_ms: Option<u64>,
    /// The first expiry of a CA that it trusts, once that is near.
    pub ca_expires_at_ms: Option<u64>,
    /// Whether it cannot use its certificate files, and runs with their previous contents.
    pub is_reload_refused: bool,
}

/// A recent client or operator whose certificate expires soon.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ExpiringClient {
    /// The expiry of its certificate.
    pub expires_at_ms: u64,
    /// The name in its certificate.
    pub name: String,
}

impl ExpiringClient {
    const LISTED_MAX: usize = 8;
    const NAME_BYTES_MAX: usize = 63;

    /// The few clients that expire first, in that order, and each name once.
    pub fn earliest(all: impl IntoIterator<Item = ExpiringClient>) -> Vec<ExpiringClient> {
        let sorted: BTreeSet<ExpiringClient> = all.into_iter().collect();
        let mut names = BTreeSet::new();
        let valid = sorted.into_iter().filter(|client| client.name.len() <= Self::NAME_BYTES_MAX);
        valid.filter(|client| names.insert(client.name.clone())).take(Self::LISTED_MAX).collect()
    }
}

/// The holes in a member's replicas: key ranges that corruption has made unreadable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorruptionReport {
    /// The holes that are not repaired yet.
    pub holes: u32,
    /// The partitions with a hole that lacks enough intact sources.
    pub stuck_partitions: u32,
    /// The holes that were found since the member's shards started.
    pub found: u64,
    /// The holes that were repaired since then.
    pub repaired: u64,
}

impl core::iter::Sum for CorruptionReport {
    fn sum<I: Iterator<Item = CorruptionReport>>(parts: I) -> CorruptionReport {
        parts.fold(CorruptionReport::default(), |total, part| CorruptionReport {
            holes: total.holes.saturating_add(part.holes),
            stuck_partitions: total.stuck_partitions.saturating_add(part.stuck_partitions),
            found: total.found.saturating_add(part.found),
            repaired: total.repaired.saturating_add(part.repaired),
        })
    }
}

/// The progress of a member's scrubbing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubStatus {
    /// When the last scrub of an SSTable finished or, before the first one, when the schedule began.
    pub since_ms: u64,
    /// Whether a scrub has finished since the member started.
    pub has_finished: bool,
    /// When the scrub after that one was scheduled to start.
    pub due_at_ms: u64,
}

impl ScrubStatus {
    /// A scrub that is this late needs attention. Compactions, which go first, delay it by less.
    const LATE_MS_MAX: u64 = 24 * 3_600_000;

    /// The time since the last scrub or, before the first one, since the schedule began.
    pub fn age_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.since_ms)
    }

    /// How long ago the next scrub should have started.
    pub fn late_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.due_at_ms)
    }

    /// Whether scrubs fail, or never get their turn.
    pub fn is_overdue(&self, now_ms: u64) -> bool {
        self.late_ms(now_ms) > ScrubStatus::LATE_MS_MAX
    }
}

/// A request that failed because a page of a large collection was lost with its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostPage {
    /// The keyspace of the collection.
    pub keyspace: KeyspaceId,
    /// The time of the request.
    pub at_ms: u64,
}

impl LostPage {
    /// No node learns that a damaged collection was deleted or restored, so a warning ends after this time.
    const RECENT_MS: u64 = 24 * 3_600_000;

    /// Whether operators are still warned of it.
    pub fn is_recent(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.at_ms) < LostPage::RECENT_MS
    }
}

/// Why, and since when, a member's tombstone GC is paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GcPauseReport {
    /// The cause.
    pub cause: GcPauseCause,
    /// The first [`GC_MEMBERS_MAX`] of the members that it waits for.
    pub members: Vec<NodeId>,
    /// The start of the pause.
    pub since_ms: u64,
}

/// An obstacle to tombstone GC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

/// The risks in the whole cluster, as one node knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RisksReply {
    /// The node's time, from which ages are computed.
    pub now_ms: u64,
    /// The long-dead members that a guard keeps from being replaced.
    pub held_healing: Vec<HeldHealing>,
    /// The reports of the members that are not dead, sorted by node.
    pub reports: Vec<(NodeId, RiskReport)>,
    /// The partitions that each member is rebuilding, sorted.
    pub rebuilding: Vec<(NodeId, Vec<PartitionId>)>,
}

impl RisksReply {
    /// The approximate payload size.
    pub(crate) fn payload_bytes(&self) -> usize {
        let rebuilding = self.rebuilding.iter().map(|(_, partitions)| size_of_val(partitions.as_slice()));
        size_of_val(self.reports.as_slice()) + rebuilding.sum::<usize>()
    }
}

/// A silent member that is replaced or leaving, and is removed automatically unless it returns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComingRemoval {
    /// The member.
    pub member: NodeName,
    /// The time from the reply until `remove_after` is over; 0 if it is.
    pub due_in_ms: u64,
    /// Why the member would be kept, if its removal were due now.
    pub held: Option<HeldRemoval>,
}

/// A dead member, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeadMember {
    /// The member.
    pub member: NodeName,
    /// The earliest time at which the node knows it to have been dead. It may have died before the node
    /// started.
    pub since_ms: u64,
    /// The time from then until the reply.
    pub down_for_ms: u64,
    /// What becomes of its replicas.
    pub healing: HealingOutlook,
}

impl DeadMember {
    /// A member that has been dead for `down_for_ms` at the time `now_ms`.
    pub fn new(member: NodeName, now_ms: u64, down_for_ms: u64, healing: HealingOutlook) -> DeadMember {
        DeadMember { member, since_ms: now_ms.saturating_sub(down_for_ms), down_for_ms, healing }
    }
}

/// Whether and when other members take over the replicas of a dead member, if nothing else changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum HealingOutlook {
    /// They will.
    Scheduled {
        /// The time from the reply until `replace_after` and any maintenance window are over.
        in_ms: u64,
    },
    /// The ring assigns its replicas to other members, and some have yet to move.
    Started,
    /// It holds no replicas.
    Finished,
    /// `replace_after` is off.
    Off,
    /// A guard holds the healing back, or will once it is due.
    Held(Guard),
    /// The ring cannot change.
    NoVotingMajority,
    /// Its whole data centre is down.
    SiteDown,
    /// It holds replicas of partitions that have none on a live member. Those cannot be re-replicated.
    LastReplicas,
}
