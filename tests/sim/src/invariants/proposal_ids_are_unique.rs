//! I-31: one proposal ID names one proposal. Merges and digests rely on it, since they compare only IDs.

use super::short_proposal;
use crate::oracle::Lineage;
use anser_model::state::register::Proposal;

/// Checks a proposal that a replica stores or reports.
pub(crate) fn check(lineage: &Lineage, proposal: &Proposal) -> Result<(), String> {
    match lineage.proposals.get(&proposal.id()) {
        Some(known) if known.content != *proposal => Err(format!(
            "proposal {} has two contents, with {:?} and {:?}",
            short_proposal(proposal.id()),
            known.content.entry(),
            proposal.entry()
        )),
        Some(_) | None => Ok(()),
    }
}
