//! Consensus rounds, with the votes that the replicas actually cast.
//!
//! The oracle counts a vote when the replica sends it, so it knows of a quorum no later than the proposer.

use anser_model::state::register::{Ballot, ProposalId, Register};
use anser_model::{GcGeneration, InstanceId, RingVersion};

/// What a round asks the replicas to vote for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Promise(Ballot),
    Proposal(ProposalId),
}

impl Subject {
    /// The proposer's ballot.
    pub fn ballot(self) -> Ballot {
        match self {
            Subject::Promise(ballot) | Subject::Proposal(ProposalId { ballot, .. }) => ballot,
        }
    }

    /// Whether a register holds the subject, or something newer.
    pub fn is_held_by(self, register: Option<&Register>) -> bool {
        register.is_some_and(|register| match self {
            Subject::Promise(ballot) => register.promised() >= ballot,
            Subject::Proposal(id) => register.accepted_id() >= id,
        })
    }
}

/// Identifies a round. Only the votes of one phase add up to a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Phase {
    pub slot: usize,
    pub subject: Subject,
    pub epoch: RingVersion,
    pub gc_generation: GcGeneration,
}

/// A round that has no quorum yet.
#[derive(Debug)]
pub(crate) struct OpenRound {
    pub phase: Phase,
    pub proposer: usize,
    /// The boot and the instance ID of the proposer's replica. Its own vote counts only while they last.
    pub instance: (u32, InstanceId),
    /// Whether the proposer's own vote is durable.
    pub is_durable: bool,
    /// The other nodes that have voted.
    pub voters: Vec<usize>,
    /// The virtual time at which the round began.
    pub began: u64,
}
