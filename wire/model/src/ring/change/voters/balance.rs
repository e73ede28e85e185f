//! Returns votes to the data centres and zones that were down at the last election.
//!
//! Invariant (I-225): such an election strictly improves a measure that depends on the record alone, and
//! never undoes [`Record::with_more_voters`]. Elections therefore end, whichever members their proposers
//! believe to be alive.
//!
//! Deliberately absent: an election because a voter is down. A flaky link would repeat it for ever. Also
//! absent: three voters instead of five beside two sites of one node. The loss of two machines could then
//! stop all healing, and a voter of 0.5.0 would elect five again at once.

use super::{VoteStatus, elect, elect_among, voters_wanted};
use crate::id::Member;
use crate::name::DcName;
use crate::ring::record::Record;
use crate::ring::roster::RosterEntry;
use alloc::vec::Vec;

/// The pairs of voters that one outage can take. Fewer are better, and data centres count first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Crowding {
    pairs_in_dc: usize,
    pairs_in_zone: usize,
}

impl Record {
    /// Whether an election would spread the votes better if every member could vote.
    pub fn can_spread_votes(&self) -> bool {
        self.is_better_spread(&elect(&self.voters, &self.roster))
    }

    /// The next record, if an election would spread the votes better over data centres and zones.
    pub fn with_spread_votes(&self, vote_status: impl Fn(&Member) -> VoteStatus) -> Option<Record> {
        let voters = elect_among(&self.voters, &self.roster, &vote_status);
        // This election is optional, so it never resorts to a member that may be down.
        let is_safe =
            |voter: &Member| self.voters.contains(voter) || vote_status(voter) == VoteStatus::Eligible;
        if voters.iter().all(is_safe) && self.is_better_spread(&voters) {
            Some(self.with_voters(voters))
        } else {
            None
        }
    }

    /// The data centre without which the ring cannot change, if an election among all serving members would
    /// depend on none.
    pub fn needless_voting_majority(&self) -> Option<&DcName> {
        let dc = self.indispensable_dc(&self.voters)?;
        let ideal = elect(&self.voters, &self.roster);
        self.indispensable_dc(&ideal).is_none().then_some(dc)
    }

    fn is_better_spread(&self, voters: &[Member]) -> bool {
        let wanted = voters_wanted(&self.roster);
        if self.voters.len() > wanted {
            // All members of a new cluster vote. They give that up only to survive the loss of any site.
            return voters.len() == wanted
                && self.indispensable_dc(&self.voters).is_some()
                && self.indispensable_dc(voters).is_none();
        }
        // Fewer voters would be less crowded too, but tolerate fewer failures.
        let keeps_votes = voters.len() >= self.voters.len()
            && self.count_serving(voters) >= self.count_serving(&self.voters);
        keeps_votes && self.crowding(voters) < self.crowding(&self.voters)
    }

    fn crowding(&self, voters: &[Member]) -> Crowding {
        let mut entries = self.voter_entries(voters);
        let mut crowding = Crowding::default();
        while let Some(entry) = entries.pop() {
            for other in entries.iter().filter(|other| other.dc == entry.dc) {
                crowding.pairs_in_dc += 1;
                crowding.pairs_in_zone += usize::from(other.zone == entry.zone);
            }
        }
        crowding
    }

    /// A data centre with at least half of `voters`.
    fn indispensable_dc(&self, voters: &[Member]) -> Option<&DcName> {
        let entries = self.voter_entries(voters);
        for &entry in &entries {
            let votes = entries.iter().filter(|other| other.dc == entry.dc).count();
            if 2 * votes >= voters.len() {
                return Some(&entry.dc);
            }
        }
        None
    }

    fn voter_entries(&self, voters: &[Member]) -> Vec<&RosterEntry> {
        voters.iter().filter_map(|voter| self.entry(&voter.node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::ZoneName;
    use crate::ring::samples::{entry, genesis};

    /// Each word of `layout` is a member's data centre and zone. The members are numbered from 1.
    fn ring(layout: &str, voters: &[u8]) -> Record {
        let member = |(id, word): (u8, &str)| {
            let (dc, zone) = word.split_at(1);
            RosterEntry { zone: ZoneName::new(zone).unwrap(), ..entry(id, dc) }
        };
        let mut record = genesis((1..).zip(layout.split(' ')).map(member).collect(), 16);
        record.voters.retain(|voter| voters.contains(&voter.node.0[0]));
        record
    }

    fn view(down: &[u8]) -> impl Fn(&Member) -> VoteStatus {
        move |member: &Member| {
            if down.contains(&member.node.0[0]) { VoteStatus::Unknown } else { VoteStatus::Eligible }
        }
    }

    #[test]
    fn votes_move_only_to_a_better_spread() {
        // The last column has the new voters, and is empty without an election.
        for (layout, voters, down, expected) in [
            ("ax ax ax bx bx cx", &[1, 2, 3, 4, 6][..], &[][..], &[1, 2, 4, 5, 6][..]),
            ("ax ax ax bx bx cx", &[1, 2, 3, 4, 6], &[5], &[]),
            ("ax ax ax bx bx cx", &[1, 2, 4, 5, 6], &[1], &[]),
            ("ax ax ax bx bx cx", &[1, 2, 4, 5, 6], &[4, 5], &[]),
            ("ax ax ax bx bx cx", &[1, 2, 4, 5, 6], &[2, 3, 5, 6], &[]),
            ("ax ax ay az", &[1, 2, 3], &[], &[1, 3, 4]),
            ("ax ax ax bx bx bx cx", &[1, 2, 3, 4, 7], &[], &[1, 2, 4, 5, 7]),
            ("ax ax ax ax bx bx bx bx cx", &[1, 2, 3, 4, 9], &[], &[1, 2, 5, 6, 9]),
            // Two sites of one node cannot take a third vote, and five voters remain.
            ("ax ax ax bx cx", &[1, 2, 3, 4, 5], &[], &[]),
            ("ax ax ax ax ax bx cx", &[1, 2, 3, 4, 5], &[], &[1, 2, 3, 6, 7]),
            // Of two sites with as many zones, the one that stayed up keeps the majority.
            ("ax ax ax bx bx bx bx", &[1, 4, 5, 6, 7], &[], &[1, 2, 4, 5, 6]),
            // New clusters.
            ("ax ax bx cx", &[1, 2, 3, 4], &[], &[1, 3, 4]),
            ("ax ax bx bx", &[1, 2, 3, 4], &[], &[]),
            ("ax ax bx bx cx cx", &[1, 2, 3, 4, 5, 6], &[], &[]),
        ] {
            let next = ring(layout, voters).with_spread_votes(view(down));
            let elected: Vec<u8> =
                next.iter().flat_map(|next| &next.voters).map(|voter| voter.node.0[0]).collect();
            assert_eq!(elected, expected, "{layout}: {voters:?} without {down:?}");
        }
    }

    /// I-225: between two other ring changes, no set of voters is elected twice, whatever the proposers'
    /// views.
    #[test]
    fn elections_never_repeat_under_changing_views() {
        let mut record = ring("ax ax ay ay az bx by cx", &[1, 2, 3, 4, 5]);
        let mut seen = vec![record.voters.clone()];
        for mask in (0..=u8::MAX).rev().chain(0..=u8::MAX) {
            let down: Vec<u8> = (1..=8_u8).filter(|id| mask & (1_u8 << (id - 1)) != 0).collect();
            let more = record.with_more_voters(view(&down));
            if let Some(next) = more.or_else(|| record.with_spread_votes(view(&down))) {
                assert!(next.follows(&record) && next.since == record.since);
                assert!(!seen.contains(&next.voters), "without {down:?}");
                seen.push(next.voters.clone());
                record = next;
            }
        }
        assert!(!record.can_spread_votes());
    }

    #[test]
    fn majority_is_needless_only_if_an_election_could_end_it() {
        for (layout, voters, expected) in [
            ("ax ax ax bx bx cx", &[1, 2, 3, 4, 6][..], Some("a")),
            ("ax ax ax bx bx cx", &[1, 2, 3, 4, 5, 6], Some("a")),
            ("ax ax ax bx bx cx", &[1, 2, 4, 5, 6], None),
            ("ax ax ax bx bx bx cx", &[1, 2, 3, 4, 7], Some("a")),
            ("ax ax ax bx cx", &[1, 2, 3, 4, 5], None),
            ("ax ax ax bx", &[1, 2, 3], None),
            ("ax ay az", &[1, 2, 3], None),
        ] {
            let record = ring(layout, voters);
            assert_eq!(
                record.needless_voting_majority().map(DcName::as_str),
                expected,
                "{layout}: {voters:?}"
            );
        }
    }
}
