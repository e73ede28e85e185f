//! Voter election: choosing the 1, 3 or 5 members that decide the next ring record.
//!
//! Voters are spread over data centres, then zones. More voters would make each change more expensive, and an
//! even number would tolerate no additional failure.
//!
//! Invariant: a majority of the elected voters is known to be able to vote, since only that majority can ever
//! elect other voters.

mod balance;

use super::ChangeError;
use crate::id::{Member, NodeId};
use crate::ring::record::Record;
use crate::ring::roster::{MemberState, RosterEntry};
use alloc::vec::Vec;

/// Maximum number of voters.
const VOTERS_MAX: usize = 5;
/// The most initial members that all vote on the second record. The proposer must send a complete record to
/// a majority of the voters within a second.
const INITIAL_VOTERS_MAX: usize = 32;

/// The number of keyspace IDs that recovery skips, since lost records may have assigned some.
const SKIPPED_KEYSPACE_IDS: u32 = 1 << 16;

/// Whether a member is known to be able to vote. A member whose data directory differs from the one in the
/// ring record has lost its Paxos promises, and cannot vote until it rejoins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VoteStatus {
    /// The member is alive, runs with the recorded directory and has a ring record.
    Eligible,
    /// The member appears to be down, or has not reported a ring record yet.
    Unknown,
    /// The member runs with a different directory.
    DirectoryChanged,
}

/// The members that decide a ring record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Electorate {
    /// A majority of the previous record's voters.
    Voters,
    /// All members of the previous record except these, unanimously.
    AllBut(Vec<NodeId>),
}

impl Record {
    /// The nodes that decide the next record, and the number of them that form a quorum.
    pub fn deciders(&self, electorate: &Electorate) -> (Vec<NodeId>, usize) {
        match electorate {
            Electorate::Voters => {
                (self.voters.iter().map(|voter| voter.node).collect(), self.voters.len() / 2 + 1)
            }
            Electorate::AllBut(without) => {
                let nodes = self.roster.iter().map(|entry| entry.member.node);
                let nodes: Vec<NodeId> = nodes.filter(|node| !without.contains(node)).collect();
                let all = nodes.len();
                (nodes, all)
            }
        }
    }

    /// Removes the nodes in `without`, and registers the current data directories of all other members.
    pub(super) fn restore_votes(
        &mut self,
        members: &[Member],
        without: &[NodeId],
    ) -> Result<(), ChangeError> {
        self.remove_permanently(without.iter().copied());
        if self.roster.is_empty() {
            return Err(ChangeError::NobodyLeft);
        }
        let is_there = |entry: &RosterEntry| members.iter().any(|member| member.node == entry.member.node);
        if !self.roster.iter().all(is_there) {
            return Err(ChangeError::SomeAway);
        }
        for member in members {
            self.register_directory(*member)?;
        }
        // The lost voters may have created keyspaces that no remaining member knows of.
        self.last_keyspace.0 = self.last_keyspace.0.saturating_add(SKIPPED_KEYSPACE_IDS);
        Ok(())
    }

    /// Elects this record's voters among the members that can vote, preferring the voters in `before`.
    pub fn elect_voters(&mut self, before: &[Member], vote_status: impl Fn(&Member) -> VoteStatus) {
        if self.roster.iter().any(|entry| entry.state == MemberState::Serving) {
            self.voters = elect_among(before, &self.roster, vote_status);
        }
    }

    /// The next record, if an election would give more serving members a vote: members that could not vote at
    /// the last election.
    pub fn with_more_voters(&self, vote_status: impl Fn(&Member) -> VoteStatus) -> Option<Record> {
        let current = self.count_serving(&self.voters);
        if current >= voters_wanted(&self.roster) {
            return None;
        }
        let voters = elect_among(&self.voters, &self.roster, vote_status);
        (self.count_serving(&voters) > current).then(|| self.with_voters(voters))
    }

    /// The next record, in which only the voters differ.
    fn with_voters(&self, voters: Vec<Member>) -> Record {
        Record { ring_version: self.ring_version.next(), prev: self.hash(), voters, ..self.clone() }
    }

    fn count_serving(&self, voters: &[Member]) -> usize {
        let entries = voters.iter().filter_map(|voter| self.entry(&voter.node));
        entries.filter(|entry| entry.state == MemberState::Serving).count()
    }
}

/// The voters of a genesis record.
pub(in crate::ring) fn initial_voters(roster: &[RosterEntry]) -> Vec<Member> {
    let all = roster.iter().map(|entry| entry.member);
    if roster.len() <= INITIAL_VOTERS_MAX { all.collect() } else { elect(&[], roster) }
}

/// Elects voters on the assumption that every member can vote, preferring the voters in `before`.
pub(crate) fn elect(before: &[Member], roster: &[RosterEntry]) -> Vec<Member> {
    elect_among(before, roster, |_| VoteStatus::Eligible)
}

/// Kinds of candidates, the most preferred first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Serving,
    /// A drained or leaving voter keeps its vote until a serving member can take it.
    OutgoingVoter,
    UnreachableVoter,
    /// A drained or leaving member may be stopped at any time, so it gains a vote only as a last resort.
    Outgoing,
    LostVoter,
    /// Not a voter and not known to be able to vote, or replaced after a long outage.
    Ineligible,
}

impl Rank {
    fn of(entry: &RosterEntry, vote_status: VoteStatus, is_voter: bool) -> Rank {
        match (entry.state, vote_status, is_voter) {
            (MemberState::Replaced, ..) | (_, VoteStatus::Unknown | VoteStatus::DirectoryChanged, false) => {
                Rank::Ineligible
            }
            (MemberState::Serving, VoteStatus::Eligible, _) => Rank::Serving,
            (MemberState::Drained | MemberState::Leaving, VoteStatus::Eligible, true) => Rank::OutgoingVoter,
            (MemberState::Drained | MemberState::Leaving, VoteStatus::Eligible, false) => Rank::Outgoing,
            (_, VoteStatus::Unknown, true) => Rank::UnreachableVoter,
            (_, VoteStatus::DirectoryChanged, true) => Rank::LostVoter,
        }
    }

    fn can_vote(self) -> bool {
        matches!(self, Rank::Serving | Rank::OutgoingVoter | Rank::Outgoing)
    }
}

#[derive(Clone, Copy)]
struct Candidate<'a> {
    entry: &'a RosterEntry,
    rank: Rank,
    is_voter: bool,
}

fn round_down_to_odd(count: usize) -> usize {
    if count.is_multiple_of(2) { count.saturating_sub(1) } else { count }
}

fn voters_wanted(roster: &[RosterEntry]) -> usize {
    let serving = roster.iter().filter(|entry| entry.state == MemberState::Serving);
    round_down_to_odd(serving.take(VOTERS_MAX).count())
}

fn elect_among(
    before: &[Member],
    roster: &[RosterEntry],
    vote_status: impl Fn(&Member) -> VoteStatus,
) -> Vec<Member> {
    let wanted = voters_wanted(roster);
    if wanted == 0 {
        return before.to_vec();
    }
    let candidates = roster.iter().map(|entry| {
        let is_voter = before.iter().any(|voter| voter.node == entry.member.node);
        Candidate { entry, rank: Rank::of(entry, vote_status(&entry.member), is_voter), is_voter }
    });
    let candidates: Vec<Candidate<'_>> = candidates.collect();
    let best = |admits: fn(&Candidate<'_>) -> bool| {
        spread(candidates.iter().copied().filter(admits).collect(), wanted)
    };
    let mut elected = best(|one| one.rank != Rank::Ineligible);
    if elected.iter().filter(|one| one.rank.can_vote()).count() <= elected.len() / 2 {
        elected = best(|one| one.rank.can_vote());
    }
    if elected.is_empty() {
        // The last voters remove themselves while every other member seems down, and a record needs voters.
        elected = best(|one| one.entry.state == MemberState::Serving);
    }
    let mut voters: Vec<Member> = elected.iter().map(|one| one.entry.member).collect();
    voters.sort_unstable();
    voters
}

/// An odd number of candidates, at most `wanted`: by rank, then spread over data centres and zones, then the
/// current voters.
fn spread(mut candidates: Vec<Candidate<'_>>, wanted: usize) -> Vec<Candidate<'_>> {
    let mut elected: Vec<Candidate<'_>> = Vec::with_capacity(wanted);
    for _ in 0..round_down_to_odd(wanted.min(candidates.len())) {
        let next = candidates.iter().enumerate().min_by_key(|(_, one)| {
            let of_dc = elected.iter().filter(|other| other.entry.dc == one.entry.dc);
            let of_zone = of_dc.clone().filter(|other| other.entry.zone == one.entry.zone);
            (one.rank, of_dc.count(), of_zone.count(), !one.is_voter, one.entry.member)
        });
        if let Some((at, _)) = next {
            elected.push(candidates.swap_remove(at));
        }
    }
    elected
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{DirectoryId, NodeId};
    use crate::name::{DcName, NodeName, ZoneName};
    use crate::ring::roster::Weight;

    #[test]
    fn a_majority_of_the_elected_voters_can_vote() {
        let member = |id: u8| Member { node: NodeId([id; 16]), folder: DirectoryId([1; 16]) };
        let elected = |states: &[MemberState], lost: &[u8]| -> Vec<u8> {
            let entry = |(id, state): (u8, &MemberState)| RosterEntry {
                member: member(id),
                name: NodeName::new(alloc::format!("n{id}")).unwrap(),
                dc: DcName::new("dc1").unwrap(),
                zone: ZoneName::new("z").unwrap(),
                weight: Weight::default(),
                state: *state,
            };
            let roster: Vec<RosterEntry> = (1..).zip(states).map(entry).collect();
            let before = [1, 2, 3].map(member);
            let vote_status = |member: &Member| match member.node.0[0] {
                id if lost.contains(&id) => VoteStatus::DirectoryChanged,
                id if id > 4 => VoteStatus::Unknown,
                _ => VoteStatus::Eligible,
            };
            elect_among(&before, &roster, vote_status).iter().map(|voter| voter.node.0[0]).collect()
        };
        use MemberState::{Drained, Leaving, Replaced, Serving};
        for (states, lost, voters) in [
            (&[Serving; 3][..], &[][..], &[1, 2, 3][..]),
            (&[Serving; 3], &[2], &[1, 2, 3]),
            (&[Serving; 3], &[2, 3], &[1]),
            (&[Serving; 4], &[2], &[1, 3, 4]),
            (&[Serving, Serving, Serving, Drained], &[2], &[1, 3, 4]),
            (&[Serving, Serving, Serving, Leaving, Replaced], &[2], &[1, 3, 4]),
            (&[Serving, Serving, Serving, Replaced], &[2], &[1, 2, 3]),
            (&[Serving, Serving, Drained], &[], &[1]),
            (&[Drained, Drained, Serving, Serving, Serving], &[3], &[1, 2, 4]),
            // Members from 5 on have no ring record yet.
            (&[Serving; 5], &[], &[1, 2, 3]),
            (&[Leaving, Leaving, Leaving, Drained, Serving, Serving, Serving], &[], &[1, 2, 3]),
            (&[Leaving, Leaving, Leaving, Serving, Serving, Serving], &[], &[1, 2, 4]),
            (&[Replaced, Replaced, Leaving, Replaced, Serving, Serving, Serving], &[], &[3]),
            (&[Replaced, Replaced, Replaced, Replaced, Serving], &[], &[5]),
        ] {
            assert_eq!(elected(states, lost), voters, "{states:?} without {lost:?}");
        }
    }
}
