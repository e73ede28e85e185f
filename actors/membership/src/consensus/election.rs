//! The evidence for electing voters: which members can vote, as far as this node knows.
//!
//! Invariant: a member gains a vote only after it has reported a ring record. A node without one cannot vote,
//! and needs answers from the voters to get one.
//!
//! Deliberately absent: the choice among the candidates, which is `Record::seat_voters`.

use crate::context::Context;
use crate::stale_directory::PeerDirectories;
use crate::swim::PeerTable;
use alloc::collections::BTreeSet;
use anser_model::ring::{Franchise, Record};
use anser_model::{Member, NodeId};

/// This node's knowledge of the members' liveness and data directories.
pub(super) struct Eligibility<'a> {
    me: Member,
    peers: &'a PeerTable,
    directories: &'a PeerDirectories,
}

impl<'a> Eligibility<'a> {
    pub fn new(cx: &Context, peers: &'a PeerTable, directories: &'a PeerDirectories) -> Eligibility<'a> {
        Eligibility { me: cx.local.config.member, peers, directories }
    }

    /// Whether a member can vote. The nodes in `promised` have answered the ballot, which outweighs gossip.
    pub fn franchise(&self, member: &Member, promised: &BTreeSet<NodeId>) -> Franchise {
        if member.node == self.me.node {
            return if *member == self.me { Franchise::Has } else { Franchise::Lost };
        }
        match self.directories.franchise(member) {
            Franchise::Lost => Franchise::Lost,
            Franchise::Has | Franchise::Unheard if promised.contains(&member.node) => Franchise::Has,
            Franchise::Has if self.peers.is_alive(&member.node) => Franchise::Has,
            Franchise::Has | Franchise::Unheard => Franchise::Unheard,
        }
    }

    /// The record after `base` that gives votes to members that have become eligible, if any have.
    pub fn election_record(&self, base: &Record) -> Option<Record> {
        base.with_more_voters(|member| self.franchise(member, &BTreeSet::new()))
    }

    /// Whether a majority of the voters still has the data directories that hold their votes.
    pub fn is_majority_intact(&self, record: &Record) -> bool {
        let is_intact = |voter: &&Member| {
            **voter == self.me || self.directories.last_directory(&voter.node) == Some(voter.folder)
        };
        record.voters.iter().filter(is_intact).count() > record.voters.len() / 2
    }
}
