//! The evidence for electing voters: which members can vote, as far as this node knows.
//!
//! Invariant: a member gains a vote only after it has reported a ring record. A node without one cannot vote, and needs answers from
//! the voters to get one. Deliberately absent: the choice among the candidates, which is `Record::seat_voters`.

use crate::membership::Membership;
use crate::proposing::DECIDES;
use alloc::collections::BTreeSet;
use anser_machine::Outbox;
use anser_model::ring::{Franchise, Record};
use anser_model::{Member, NodeId};
use anser_proto::Tick;

impl Membership {
    /// Whether a member can vote. The nodes in `promised` have answered the current ballot, which outweighs gossip.
    pub(crate) fn franchise(&self, member: &Member, promised: &BTreeSet<NodeId>) -> Franchise {
        if member.node == self.me() {
            return if *member == self.config.member { Franchise::Has } else { Franchise::Lost };
        }
        match self.directories.runs_with(member) {
            Franchise::Lost => Franchise::Lost,
            Franchise::Has | Franchise::Unheard if promised.contains(&member.node) => Franchise::Has,
            Franchise::Has if self.is_alive(&member.node) => Franchise::Has,
            Franchise::Has | Franchise::Unheard => Franchise::Unheard,
        }
    }

    /// The record after `base` that gives votes to members that have become eligible, if any have.
    pub(crate) fn record_of_election(&self, base: &Record) -> Option<Record> {
        base.with_more_voters(|member| self.franchise(member, &BTreeSet::new()))
    }

    /// Proposes that record if this node is the first live voter. An idle cluster would otherwise keep too few voters indefinitely.
    pub(crate) fn call_election(&mut self, now: Tick, out: &mut Outbox) {
        let Some(record) = self.ring.newest() else { return };
        let first = record.voters.iter().find(|voter| self.seems_up(&voter.node));
        if first.is_some_and(|voter| voter.node == self.me())
            && self.versions.cluster() >= DECIDES
            && !self.disk_failed
            && self.proposing.is_idle(now)
            && self.record_of_election(record).is_some()
        {
            self.finish_vote(now, out);
        }
    }
}
