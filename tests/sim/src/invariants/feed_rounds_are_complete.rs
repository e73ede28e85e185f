//! When a round of a change feed ends, no key of the mirror is older than the state that a majority of its
//! replicas had stored when the round began. That includes deletes, also if their tombstones are gone.

use crate::oracle::feeds::{KeyAtStart, MirroredKey};
use crate::oracle::{Lineage, Oracle, ProposalHistory};
use anser_model::KeyState;
use anser_model::ring::DcName;
use anser_model::state::register::ProposalId;

/// Checks one key at the end of a round that counted only the replicas in `site`.
pub(crate) fn check(
    oracle: &Oracle,
    slot: usize,
    start: &KeyAtStart,
    site: Option<&DcName>,
    mirrored: &MirroredKey,
) -> Result<(), String> {
    if let Some(decided) = start.decided {
        return check_register(&oracle.registers.lineages[&slot], decided, mirrored);
    }
    if oracle.slots[slot].is_register {
        return Ok(());
    }
    for serial in mirrored.serials.iter().filter(|serial| mirrored.covers(**serial)) {
        let write = *serial as usize;
        let written = &oracle.writes[write];
        let has_superseded = |state: &KeyState| {
            written.dots.iter().all(|dot| oracle.accounts_for(slot, state, dot))
                && state.live().iter().all(|(rid, _)| *rid != written.rid)
        };
        if start.erased.contains(&write) || start.holds_on_majority(site, has_superseded) {
            return Err(format!("the mirror keeps write {write}, which a majority had superseded"));
        }
    }
    let live = start.states().flat_map(|state| state.live()).filter_map(|(rid, _)| oracle.write_of(rid));
    for write in live.filter(|write| mirrored.covers(*write as u64)) {
        let rid = oracle.writes[write].rid;
        let holds = |state: &KeyState| state.live().iter().any(|(live, _)| *live == rid);
        if start.holds_on_majority(site, holds) && !reflects(oracle, &mirrored.serials, write) {
            return Err(format!("the mirror lacks write {write}, which a majority held"));
        }
    }
    Ok(())
}

/// Whether the serials include a write or one of its successors, or a delete explains their absence.
pub(super) fn reflects(oracle: &Oracle, serials: &[u64], write: usize) -> bool {
    oracle.any_successor(write, |successor| {
        let written = &oracle.writes[successor];
        serials.contains(&(successor as u64)) || written.is_delete || written.collected
    })
}

/// The draft of an intent is not required, even if its transaction has committed at another key.
fn check_register(lineage: &Lineage, decided: ProposalId, mirrored: &MirroredKey) -> Result<(), String> {
    let proposal = &lineage.proposals[&decided];
    let held = proposal.content.entry().map(|entry| entry.revision.0);
    // A proposal on a collected key has no revision of its own.
    let last_change = proposal.content.revision().max(proposal.revision_before).0;
    let is_current = match (mirrored.serials.first(), held) {
        (_, Some(held)) if !mirrored.covers(held) => true,
        (Some(revision), Some(held)) => *revision >= held,
        (Some(revision), None) => *revision > last_change || !mirrored.covers(*revision),
        (None, _) => lineage
            .proposals
            .range(decided..)
            .any(|(id, later)| may_read_as_absent(later) || (*id > decided && later.was_read_as_absent)),
    };
    if is_current {
        return Ok(());
    }
    Err(format!("revision {held:?} had been decided, with the last change at {last_change}"))
}

fn may_read_as_absent(proposal: &ProposalHistory) -> bool {
    proposal.content.entry().is_none() || proposal.content.tentative_entry().is_none()
}
