//! Tracks which members may share acknowledged writes that no other member has.
//!
//! A silent member may be cut off rather than dead, and go on acknowledging writes together with other silent
//! members, as replicas or as fallback nodes. Two steps rule that out for each pair of members:
//!
//! 1. The ring *excludes* a silent member that is replaced or leaving. Its acknowledgements then count in no
//!    quorum that uses a fallback node. The exclusion starts a new epoch for every key, so a member that
//!    knows of it also refuses the coordinators that do not.
//! 2. Each other member *confirms*, once a majority of each key's replicas has fetched all that it stores.
//!    Moves preserve what a majority holds, so the writes that it shared with the excluded member are safe.
//!
//! A member that loses its data directory, or that an operator removes, can never confirm. Its directory is
//! excluded too, and stays listed until the members that could share writes with it have confirmed instead.
//!
//! Invariant (I-168): an excluded member and its [partners](Confirmations::partners_of) include every quorum
//! of it whose writes may not have reached a majority of their replicas.

#[cfg(test)]
mod tests;

use crate::id::{Member, NodeId, PartitionId};
use crate::level::Level;
use crate::name::DcName;
use crate::ring::catalogue::{Durability, Keyspace, Replicas};
use crate::ring::record::Record;
use crate::ring::roster::{MemberState, RosterEntry};
use crate::ring::standings::{Confirmations, DirectoryStanding, QuorumSizes};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The quorum sizes of each data centre under one record.
pub(super) struct Quorums(BTreeMap<DcName, QuorumSizes>);

impl Quorums {
    /// Linearizable keyspaces do not count: they have neither fallback nodes nor local levels, so moves keep
    /// all their writes.
    pub fn of(record: &Record) -> Quorums {
        let available = record.keyspaces.iter().filter(|keyspace| !record.is_linearizable(keyspace.id));
        let mut profiles: BTreeMap<&Replicas, QuorumSizes> = BTreeMap::new();
        for keyspace in available {
            let smallest = profiles.entry(&keyspace.replicas).or_insert(QuorumSizes::NONE);
            *smallest = smallest.min(default_write_sizes(keyspace));
        }
        let mut by_dc: BTreeMap<DcName, QuorumSizes> = BTreeMap::new();
        for (profile, default_write) in profiles {
            for partition in (0..record.partitions).map(PartitionId) {
                let sites = record.placement.sites(profile, partition);
                for site in &sites {
                    let local = sites.iter().filter(|other| other.dc == site.dc).count();
                    let majorities = QuorumSizes { overall: sites.len() / 2 + 1, local: local / 2 + 1 };
                    let sizes = majorities.min(default_write);
                    match by_dc.get_mut(&site.dc) {
                        Some(known) => *known = known.min(sizes),
                        None => _ = by_dc.insert(site.dc.clone(), sizes),
                    }
                }
            }
        }
        Quorums(by_dc)
    }

    pub fn in_dc(&self, dc: &DcName) -> QuorumSizes {
        self.0.get(dc).copied().unwrap_or(QuorumSizes::NONE)
    }

    fn have_grown_since(&self, before: &Quorums) -> bool {
        before.0.iter().any(|(dc, sizes)| self.in_dc(dc).min(*sizes) != self.in_dc(dc))
    }
}

impl Record {
    /// Whether a member's acknowledgements count in no quorum that uses a fallback node.
    pub fn is_excluded(&self, node: &NodeId) -> bool {
        self.entry(node).is_some_and(|entry| self.confirmations.is_excluded(&entry.member))
    }

    /// The silent members that are replaced or leaving, and not excluded yet.
    pub fn members_to_exclude(&self, is_silent: impl Fn(&NodeId) -> bool) -> Vec<Member> {
        let outgoing = self.roster.iter().filter(|entry| is_outgoing(entry)).map(|entry| entry.member);
        outgoing.filter(|member| is_silent(&member.node) && !self.confirmations.is_excluded(member)).collect()
    }

    /// The next record, if a member is due to be excluded or has confirmed. Nothing else changes.
    pub fn with_confirmations(
        &self,
        is_silent: impl Fn(&NodeId) -> bool,
        has_confirmed: impl Fn(&Member) -> bool,
    ) -> Option<Record> {
        let is_news = |entry: &RosterEntry| {
            has_confirmed(&entry.member) && self.confirmations.awaited_from(&entry.member).is_some()
        };
        if !self.roster.iter().any(is_news) && self.members_to_exclude(&is_silent).is_empty() {
            return None;
        }
        let mut next = Record { ring_version: self.ring_version.next(), prev: self.hash(), ..self.clone() };
        next.track_confirmations(self, is_silent, has_confirmed);
        Some(next)
    }

    /// Brings the confirmations of this record, the successor of `before`, up to date. `has_confirmed`
    /// selects the members that have confirmed what `before` asks.
    pub fn track_confirmations(
        &mut self,
        before: &Record,
        is_silent: impl Fn(&NodeId) -> bool,
        has_confirmed: impl Fn(&Member) -> bool,
    ) {
        for (member, standing) in &mut self.confirmations.standings {
            if has_confirmed(member) {
                standing.confirmed = standing.confirmed.max(before.confirmations.asked_at);
            }
        }
        // A leaving member that has returned serves its remaining replicas like any other.
        let is_serving = |entry: &&RosterEntry| {
            !is_outgoing(entry) || (entry.state == MemberState::Leaving && !is_silent(&entry.member.node))
        };
        for entry in self.roster.iter().filter(is_serving) {
            if let Some(standing) = self.confirmations.standings.get_mut(&entry.member) {
                standing.excluded_at = None;
            }
        }
        let lost = self.note_departures(before);
        self.forget_confirmed();

        let silent = self.members_to_exclude(is_silent);
        let quorums_before = Quorums::of(before);
        let quorums = Quorums::of(self);
        // Larger quorums need confirmations too: until then, a member may have writes of the smaller ones.
        if !lost.is_empty() || !silent.is_empty() || quorums.have_grown_since(&quorums_before) {
            self.ask_for_confirmations(before, &lost, &quorums_before);
        }
        for (member, standing) in &mut self.confirmations.standings {
            if standing.excluded_at.is_none() {
                standing.quorums = standing.quorums.min(quorums.in_dc(&standing.dc));
            }
            if lost.contains(member) || silent.contains(member) {
                standing.excluded_at = Some(self.ring_version);
            }
        }
        if !silent.is_empty() {
            self.placement.set_all_epochs(self.ring_version);
        }
        self.forget_confirmed();
    }

    /// Returns the directories that this record loses, unless they are excluded already. Only a requested
    /// change loses one. A member that the cluster removes by itself has nothing that others lack.
    fn note_departures(&mut self, before: &Record) -> Vec<Member> {
        let is_requested = self.changes != before.changes;
        let mut lost = Vec::new();
        for member in before.roster.iter().map(|entry| entry.member) {
            if self.lists(&member) {
                continue;
            }
            if !is_requested {
                self.confirmations.standings.remove(&member);
            } else if !self.confirmations.is_excluded(&member) {
                lost.push(member);
            }
        }
        lost
    }

    /// Lists every directory that has served under an earlier record. A node that joins now has not.
    fn ask_for_confirmations(&mut self, before: &Record, lost: &[Member], quorums_before: &Quorums) {
        self.confirmations.asked_at = self.ring_version;
        let staying = self.roster.iter().filter(|entry| before.entry(&entry.member.node).is_some());
        let gone = before.roster.iter().filter(|entry| lost.contains(&entry.member));
        for entry in staying.chain(gone) {
            self.confirmations.standings.entry(entry.member).or_insert_with(|| DirectoryStanding {
                dc: entry.dc.clone(),
                confirmed: before.ring_version,
                excluded_at: None,
                quorums: quorums_before.in_dc(&entry.dc),
            });
        }
    }

    /// Forgets the members that have confirmed, and the lost directories that share writes with no member.
    fn forget_confirmed(&mut self) {
        let Confirmations { asked_at, standings } = core::mem::take(&mut self.confirmations);
        let (mut kept, mut lost): (BTreeMap<Member, DirectoryStanding>, BTreeMap<Member, DirectoryStanding>) =
            standings.into_iter().partition(|(member, _)| self.lists(member));
        kept.retain(|_, standing| standing.excluded_at.is_some() || standing.confirmed < asked_at);
        // A directory that this record loses is not excluded yet.
        lost.retain(|_, gone| {
            gone.excluded_at.is_none() || kept.values().any(|standing| standing.may_share_writes_with(gone))
        });
        kept.append(&mut lost);
        if !kept.is_empty() {
            self.confirmations = Confirmations { asked_at, standings: kept };
        }
    }
}

/// The nodes that meet a keyspace's default write level, if that can be less than a majority.
fn default_write_sizes(keyspace: &Keyspace) -> QuorumSizes {
    // Such a keyspace is a cache, which loses writes in any crash. It must not keep dead members.
    if keyspace.durability == Durability::Interval {
        return QuorumSizes::NONE;
    }
    match keyspace.write {
        Level::Count(1) | Level::LocalOne => QuorumSizes { overall: 1, local: 1 },
        Level::Count(count) => QuorumSizes { overall: count.into(), ..QuorumSizes::NONE },
        Level::Quorum | Level::All | Level::LocalQuorum | Level::EachQuorum => QuorumSizes::NONE,
    }
}

fn is_outgoing(entry: &RosterEntry) -> bool {
    matches!(entry.state, MemberState::Replaced | MemberState::Leaving)
}
