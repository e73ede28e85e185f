//! The part of a ring record that lists the excluded data directories, and those that have yet to confirm.
//!
//! `confirmations.rs` has the rules by which it changes from one record to the next.

use crate::id::{Member, RingVersion};
use crate::name::DcName;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The exclusions in a ring record, and the members that have yet to confirm them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmations {
    /// The last ring version that asked all members to confirm.
    pub(super) asked_at: RingVersion,
    /// The data directories that are excluded, or have not confirmed since `asked_at`. A lost directory needs
    /// an operator or a new disk, so these grow no faster than the list of removed nodes.
    pub(super) standings: BTreeMap<Member, DirectoryStanding>,
}

/// What is known of the writes in one data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DirectoryStanding {
    pub dc: DcName,
    /// The ring version up to which it has confirmed the exclusions.
    pub confirmed: RingVersion,
    /// The ring version that excluded it.
    pub excluded_at: Option<RingVersion>,
    /// The smallest quorums of the records under which it may have acknowledged a write. A member that is cut
    /// off keeps using its last record, whatever happens to the keyspaces afterwards.
    pub quorums: QuorumSizes,
}

/// The fewest nodes that meet `quorum` and `local_quorum` for some key that a data centre stores, or that
/// key's default write level if it is lower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct QuorumSizes {
    pub overall: usize,
    pub local: usize,
}

impl QuorumSizes {
    /// The sizes for a data centre without replicas, whose members are in no quorum.
    pub const NONE: QuorumSizes = QuorumSizes { overall: u16::MAX as usize, local: u16::MAX as usize };

    pub fn min(self, other: QuorumSizes) -> QuorumSizes {
        QuorumSizes { overall: self.overall.min(other.overall), local: self.local.min(other.local) }
    }

    /// Whether a member meets either quorum together with `partners` others, of which `local_partners` are in
    /// its data centre.
    pub fn are_met_with(self, partners: usize, local_partners: usize) -> bool {
        1 + partners >= self.overall || 1 + local_partners >= self.local
    }
}

impl DirectoryStanding {
    fn has_confirmed(&self, other: &DirectoryStanding) -> bool {
        other.excluded_at.is_some_and(|excluded_at| excluded_at <= self.confirmed)
    }

    /// One confirmation suffices for a pair, since either of the two has all the writes that they share.
    pub fn may_share_writes_with(&self, other: &DirectoryStanding) -> bool {
        !self.has_confirmed(other) && !other.has_confirmed(self)
    }
}

impl Confirmations {
    /// Whether no member is excluded, and none has to confirm.
    pub fn is_empty(&self) -> bool {
        self.standings.is_empty()
    }

    /// The last ring version that asked all members to confirm; 0 while nothing is awaited or excluded.
    pub fn asked_at(&self) -> RingVersion {
        self.asked_at
    }

    /// The ring version that `member` is asked to confirm, unless it has done so.
    pub fn awaited_from(&self, member: &Member) -> Option<RingVersion> {
        let standing = self.standings.get(member)?;
        (standing.confirmed < self.asked_at).then_some(self.asked_at)
    }

    /// For an excluded member: the directories that may share writes with it, each with its data centre, and
    /// the sizes of the quorums that they could have formed.
    pub(super) fn partners_of(&self, member: &Member) -> Option<(Vec<(Member, &DcName)>, QuorumSizes)> {
        let own = self.standings.get(member).filter(|own| own.excluded_at.is_some())?;
        let others = self.standings.iter().filter(|(other, _)| *other != member);
        let partners = others.filter(|(_, standing)| standing.may_share_writes_with(own));
        Some((partners.map(|(other, standing)| (*other, &standing.dc)).collect(), own.quorums))
    }

    /// Whether two directories may have writes that only they share. One without a standing has confirmed
    /// every exclusion, and is not excluded.
    pub(super) fn may_share_writes(&self, one: &Member, other: &Member) -> bool {
        match (self.standings.get(one), self.standings.get(other)) {
            (Some(one), Some(other)) => one.may_share_writes_with(other),
            _ => !self.is_excluded(one) && !self.is_excluded(other),
        }
    }

    pub(super) fn check(&self, ring_version: RingVersion) -> Result<(), &'static str> {
        let is_valid = |standing: &DirectoryStanding| {
            standing.confirmed <= self.asked_at && standing.excluded_at <= Some(self.asked_at)
        };
        if self.asked_at <= ring_version && self.standings.values().all(is_valid) {
            Ok(())
        } else {
            Err("has a confirmation or an exclusion of a later ring version")
        }
    }

    pub(super) fn is_excluded(&self, member: &Member) -> bool {
        self.standings.get(member).is_some_and(|standing| standing.excluded_at.is_some())
    }
}
