//! I-32: once a quorum has voted for a proposal, all proposals with higher IDs descend from it, directly or
//! through a collected tombstone.
//!
//! I-420: a proposer disregards its replica's proposal only under a ballot that a majority of the other
//! replicas has promised. The superseding proposal adds no data. Also checked by
//! `low_space_refuses_only_growth`, `supersession_needs_the_promises_of_a_majority_without_the_proposer` and
//! `own_proposal_is_superseded_only_under_the_current_promise`.

use super::short_proposal;
use crate::oracle::Lineage;
use anser_model::state::register::ProposalId;

/// Checks a new proposal against the decisions so far.
pub(crate) fn check_proposal(lineage: &Lineage, id: ProposalId) -> Result<(), String> {
    lineage.decided.range(..id).next_back().map_or(Ok(()), |decided| check(lineage, *decided, id))
}

/// Checks a new decision against the proposals so far.
pub(crate) fn check_decision(lineage: &Lineage, decided: ProposalId) -> Result<(), String> {
    let later = lineage.proposals.range(decided..).filter(|(_, proposal)| proposal.is_reported);
    later.map(|(id, _)| *id).try_for_each(|id| check(lineage, decided, id))
}

fn check(lineage: &Lineage, decided: ProposalId, later: ProposalId) -> Result<(), String> {
    if lineage.ancestry(later).find(|id| *id <= decided) == Some(decided) {
        return Ok(());
    }
    Err(format!(
        "proposal {} extends {}, and not the decided proposal {}",
        short_proposal(later),
        short_proposal(lineage.proposals[&later].parent),
        short_proposal(decided)
    ))
}
