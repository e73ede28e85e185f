//! I-34: a key's revisions strictly increase, across deletes and tombstone GC.

use super::short_proposal;
use crate::oracle::Lineage;
use anser_model::state::register::ProposalId;
use anser_model::types::operation::Entry;

/// Checks that a new proposal keeps its parent's value, or has a revision above those of all its ancestors.
pub(crate) fn check(lineage: &Lineage, id: ProposalId) -> Result<(), String> {
    let proposal = &lineage.proposals[&id];
    let inherited = lineage.proposals.get(&proposal.parent).and_then(|parent| parent.content.entry());
    // Paging changes the form of a collection, but neither its elements nor its revision.
    let is_inherited = |entry: &Entry| {
        let is_repaged = |old: &Entry| entry.value.is_paged() && entry.revision == old.revision;
        inherited.is_some_and(|old| old == entry || is_repaged(old))
    };
    match proposal.content.entry() {
        Some(entry) if !is_inherited(entry) && entry.revision <= proposal.revision_before => Err(format!(
            "proposal {} writes revision {} after revision {}",
            short_proposal(id),
            entry.revision,
            proposal.revision_before
        )),
        Some(_) | None => Ok(()),
    }
}
