//! The history of the linearizable keyspaces: the clients' operations, the fate of each request ID, and every
//! proposal and vote.

mod lineage;
mod rounds;
mod transactions;

use crate::linearizability::Event;
use anser_model::RequestId;
use anser_model::state::register::ProposalId;
use anser_model::types::operation::{Reply, TransactionId};
pub(crate) use lineage::{KeptReply, Lineage, ProposalHistory};
pub(crate) use rounds::{OpenRound, Phase, Subject};
use std::collections::{BTreeMap, HashMap};
pub(crate) use transactions::RunHistory;

/// The fate of one write request, over all its attempts.
#[derive(Debug, Default)]
pub(crate) struct RequestHistory {
    /// The key and the ID of the highest proposal that has applied it, decided or not.
    pub proposed_in: Option<(usize, ProposalId)>,
    /// Whether its client takes it as not applied.
    pub is_failed: bool,
    /// Its result in the first decided proposal that applied it.
    pub result: Option<Vec<Reply>>,
    /// Whether a retry of it has reached a proposer.
    pub was_retried: bool,
    /// The virtual time of the last proposal that has answered it, and has taken effect.
    pub heard_at: u64,
}

/// The oracle's record of all registers.
#[derive(Debug, Default)]
pub(crate) struct Registers {
    /// The clients' operations. An event's key is its slot.
    pub history: Vec<Event>,
    pub requests: HashMap<RequestId, RequestHistory>,
    /// The proposals of each key, by slot.
    pub lineages: BTreeMap<usize, Lineage>,
    /// The rounds that may still reach a quorum.
    pub rounds: Vec<OpenRound>,
    /// The runs of transactions.
    pub runs: BTreeMap<TransactionId, RunHistory>,
}

impl Registers {
    /// The history of a request, which is empty at first.
    pub fn request(&mut self, rid: RequestId) -> &mut RequestHistory {
        self.requests.entry(rid).or_default()
    }

    /// The history of a transaction's run, which is empty at first.
    pub fn run(&mut self, id: TransactionId) -> &mut RunHistory {
        self.runs.entry(id).or_default()
    }

    /// The proposals of a key.
    pub fn lineage(&mut self, slot: usize) -> &mut Lineage {
        self.lineages.entry(slot).or_default()
    }
}
