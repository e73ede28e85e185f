//! Decides when an applicant that was told to leave may report that it has withdrawn.
//!
//! Merely ceasing to ask would not do: the voters may already have accepted a record that admits the node,
//! and can complete it at any later time. Only a decided record rules that out.
//!
//! Invariant (I-219): an applicant that knows that the policy allows it withdraws only once a record has
//! removed its key, or the cluster has refused it since.
//!
//! Deliberately absent: persistence of an unfinished withdrawal. `anser leave` repeats its request.

use anser_model::RingVersion;
use anser_model::ring::JoinRefusal;
use anser_proto::quorum::join::{JoinReply, JoinStatus};

/// The rounds of requests in which a cluster must make itself known. They outlast the silence after which the
/// driver stops admitting an applicant. Rounds are counted instead of time, since a paused node asks nobody.
const ROUNDS_MAX: u32 = 6;

#[derive(Debug, Default)]
pub(crate) struct Withdrawal {
    /// The rounds of requests since the node was told to leave; `None` until then.
    rounds: Option<u32>,
    /// The newest ring version at which the node could be admitted, unless it was refused since.
    admissible_at: Option<RingVersion>,
    is_key_removed: bool,
}

impl Withdrawal {
    pub fn begin(&mut self) {
        self.rounds.get_or_insert(0);
    }

    pub fn has_begun(&self) -> bool {
        self.rounds.is_some()
    }

    pub fn on_round(&mut self) {
        self.rounds = self.rounds.map(|rounds| rounds.saturating_add(1));
    }

    /// Notes the reply of a member at `version`, also before the withdrawal begins.
    pub fn on_reply(&mut self, version: RingVersion, reply: JoinReply) {
        match reply {
            JoinReply::Status(JoinStatus::Refused(JoinRefusal::RemovedKey)) => self.is_key_removed = true,
            JoinReply::Status(JoinStatus::Refused(_)) => {
                // A member with an older record may not know the policy yet.
                self.admissible_at.take_if(|admissible_at| *admissible_at <= version);
            }
            JoinReply::Member
            | JoinReply::Redirect { .. }
            | JoinReply::Status(JoinStatus::Pending | JoinStatus::AwaitingReplacement) => {
                self.admissible_at = self.admissible_at.max(Some(version));
            }
        }
    }

    /// Whether the node was told to leave, and knows of no way in which it could still be admitted.
    pub fn is_complete(&self) -> bool {
        let Some(rounds) = self.rounds else { return false };
        self.is_key_removed || (self.admissible_at.is_none() && rounds >= ROUNDS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn withdrawal_waits_while_an_admission_is_possible() {
        let pending = JoinReply::Status(JoinStatus::Pending);
        let refused = JoinReply::Status(JoinStatus::Refused(JoinRefusal::UnknownDc));
        let removed = JoinReply::Status(JoinStatus::Refused(JoinRefusal::RemovedKey));
        let table = [
            (vec![], ROUNDS_MAX - 1, false),
            (vec![], ROUNDS_MAX, true),
            (vec![(5, pending)], 100, false),
            (vec![(5, JoinReply::Member)], 100, false),
            (vec![(5, pending), (4, refused)], 100, false),
            (vec![(5, pending), (6, refused)], ROUNDS_MAX, true),
            (vec![(6, removed), (5, pending)], 0, true),
        ];
        for (replies, rounds, expected) in table {
            let mut withdrawal = Withdrawal::default();
            for (version, reply) in &replies {
                withdrawal.on_reply(RingVersion(*version), *reply);
            }
            assert!(!withdrawal.is_complete());
            withdrawal.begin();
            (0..rounds).for_each(|_| withdrawal.on_round());
            assert_eq!(withdrawal.is_complete(), expected, "{replies:?} after {rounds} rounds");
        }
    }
}
