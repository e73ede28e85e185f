//! The proposals of one key. Each was computed from a parent, so they form a tree, in which the decided ones
//! must lie on one path.

use anser_model::RequestId;
use anser_model::state::register::{Ballot, Proposal, ProposalId};
use anser_model::types::operation::{Reply, Revision, TransactionCommand};
use std::collections::{BTreeMap, BTreeSet};

/// A reply that a proposal must still keep.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeptReply {
    pub rid: RequestId,
    /// The size of its elements.
    pub bytes: usize,
    /// The virtual time at which its request was applied.
    pub applied_at: u64,
}

/// The history of one proposal.
#[derive(Debug)]
pub(crate) struct ProposalHistory {
    pub content: Proposal,
    /// The newest proposal that its proposer knew, or else the last collected tombstone. The default ID
    /// means that the key was never written.
    pub parent: ProposalId,
    /// The highest revision among its ancestors.
    pub revision_before: Revision,
    /// The results of its write requests, whether it applied them or found them recorded.
    pub results: Vec<(RequestId, Vec<Reply>)>,
    /// The steps of transactions that it answered, each with the replies of its request.
    pub steps: Vec<(TransactionCommand, Vec<Reply>)>,
    /// Whether a read in its batch found no value, perhaps between an expiry or a delete and the next write.
    pub was_read_as_absent: bool,
    /// The virtual time at which its proposer has reported it.
    pub proposed_at: u64,
    /// In a job queue, the unconfirmed replies that are too young to have ended otherwise.
    pub young_replies: Vec<KeptReply>,
    /// Whether its proposer has reported it to the coordinator.
    pub is_reported: bool,
    /// Whether it or a descendant was decided.
    pub is_effective: bool,
}

/// The proposals and ballots of one key.
#[derive(Debug, Default)]
pub(crate) struct Lineage {
    pub proposals: BTreeMap<ProposalId, ProposalHistory>,
    /// The ballots that a quorum has promised.
    pub prepared: BTreeSet<Ballot>,
    /// The proposals that a quorum has voted for.
    pub decided: BTreeSet<ProposalId>,
    /// The virtual times at which its rounds have reached a quorum, in order.
    pub quorum_times: Vec<u64>,
    /// The tombstones that some replica has collected.
    pub collected: BTreeSet<ProposalId>,
}

impl Lineage {
    /// Records a proposal on its first sighting, when the replica's previous one was `previous`.
    pub fn see(&mut self, content: &Proposal, previous: ProposalId) {
        self.proposals.entry(content.id()).or_insert_with(|| ProposalHistory {
            content: content.clone(),
            parent: previous,
            revision_before: Revision(0),
            results: Vec::new(),
            steps: Vec::new(),
            was_read_as_absent: false,
            proposed_at: 0,
            young_replies: Vec::new(),
            is_reported: false,
            is_effective: false,
        });
    }

    /// Completes the history of a proposal from its proposer's report. `learned` is the newest proposal that
    /// the coordinator had passed on.
    pub fn report(&mut self, id: ProposalId, learned: ProposalId, results: Vec<(RequestId, Vec<Reply>)>) {
        let known = self.proposals[&id].parent.max(learned);
        let collected = self.collected.range(..id).next_back().copied();
        let parent = if known == ProposalId::default() { collected.unwrap_or(known) } else { known };
        let highest = |parent: &ProposalHistory| parent.revision_before.max(parent.content.revision());
        let revision_before = self.proposals.get(&parent).map(highest).unwrap_or_default();
        let proposal = self.proposals.get_mut(&id).expect("a proposal is seen before it is reported");
        proposal.parent = parent;
        proposal.revision_before = revision_before;
        proposal.results = results;
        proposal.is_reported = true;
    }

    /// A proposal and its ancestors, newest first.
    pub fn ancestry(&self, id: ProposalId) -> impl Iterator<Item = ProposalId> + '_ {
        let parent = |id: &ProposalId| {
            let parent = self.proposals.get(id)?.parent;
            (parent < *id && self.proposals.contains_key(&parent)).then_some(parent)
        };
        std::iter::successors(Some(id), parent)
    }

    /// Records a decision. Returns the proposals that take effect with it, oldest first.
    pub fn decide(&mut self, id: ProposalId) -> Vec<ProposalId> {
        self.decided.insert(id);
        let mut new: Vec<ProposalId> =
            self.ancestry(id).take_while(|id| !self.proposals[id].is_effective).collect();
        new.reverse();
        for id in &new {
            self.proposals.get_mut(id).expect("a known proposal").is_effective = true;
        }
        new
    }
}
