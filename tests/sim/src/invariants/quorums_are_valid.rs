//! I-35: every proposal and every result of a write rests on a quorum that is durable, of one epoch and GC
//! generation, includes the proposer's replica, and counts no lost replica or fallback node.
//!
//! The oracle counts the votes itself, by these rules, and no proposer may be ahead of that count.

use super::{short_id, short_proposal};
use crate::oracle::{Lineage, OpenRound, Oracle, Phase, RequestHistory};
use anser_model::RequestId;
use anser_model::level::ReplicaSite;
use anser_model::state::register::ProposalId;

/// Whether a round has a quorum, provided that the proposer's replica has not been lost since it began.
pub(crate) fn has_quorum(oracle: &Oracle, round: &OpenRound) -> bool {
    let is_proposer = |site: &ReplicaSite| site.node == oracle.ids[round.proposer];
    let has_voted =
        |site: &&ReplicaSite| is_proposer(site) || round.voters.contains(&oracle.node(&site.node));
    round.is_durable && {
        let sets = oracle.replica_sets_at(round.phase.slot, round.phase.epoch);
        sets.first().is_some_and(|current| current.iter().any(is_proposer))
            && sets.iter().all(|set| 2 * set.iter().filter(has_voted).count() > set.len())
    }
}

/// Checks a vote that node `n` sends.
pub(crate) fn check_vote(oracle: &Oracle, n: usize, phase: &Phase) -> Result<(), String> {
    let flaw = if oracle.is_missing(n, phase.slot) {
        "has lost its data"
    } else if !phase.subject.is_held_by(oracle.stores[n].durable(phase.slot).register()) {
        "has not synced the vote"
    } else {
        return Ok(());
    };
    Err(format!("node {n} votes in {phase:?}, but {flaw}"))
}

/// Checks that a quorum has promised the ballot of a new proposal.
pub(crate) fn check_proposal(lineage: &Lineage, id: ProposalId) -> Result<(), String> {
    if lineage.prepared.contains(&id.ballot) {
        return Ok(());
    }
    Err(format!("proposal {} was made before a quorum had promised its ballot", short_proposal(id)))
}

/// Checks that a write whose client receives a result is part of a decided proposal.
pub(crate) fn check_reply(rid: &RequestId, request: &RequestHistory) -> Result<(), String> {
    match request.result {
        Some(_) => Ok(()),
        None => Err(format!("request {} was answered before a quorum had voted for it", short_id(rid))),
    }
}
