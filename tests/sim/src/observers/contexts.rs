//! Follows the entries that the contexts of stored keys gain and lose.

use super::View;
use crate::invariants::{contexts_forget_authors, contexts_grow, trimmed_versions_are_extinct};
use crate::oracle::Mint;
use crate::oracle::contexts::is_below_watermark;
use crate::recorder::{Invariant, Situation};
use anser_model::{Dot, KeyState};
use anser_proto::replicate::ReplicaRequest;
use anser_proto::{Body, Envelope};

/// Observes a node replacing the state `before` with `after`, other than by erasing the key.
pub(super) fn observe_append(
    view: &mut View<'_>,
    node: usize,
    slot: usize,
    before: &KeyState,
    after: &KeyState,
    mints: &[Mint],
) {
    view.recorder.verify(Invariant::ContextsGrow, contexts_grow::check(view.oracle, slot, before, after));
    let result = trimmed_versions_are_extinct::check(view.oracle, node, slot, after);
    view.recorder.verify(Invariant::TrimmedVersionsAreExtinct, result);
    let dots = before.context().entries().iter().map(|&(actor, counter)| Dot { actor, counter });
    let is_old = view.nodes[node].is_old();
    for dot in dots.filter(|dot| is_below_watermark(after, dot)) {
        view.recorder.sometimes_if(Situation::ContextPruned, !after.context().contains(&dot));
        view.recorder.sometimes_if(Situation::UnprunedContext, is_old && after.context().contains(&dot));
    }
    for mint in mints.iter().filter(|_| !is_old) {
        let result = contexts_forget_authors::check_mint(view.oracle, mint, after);
        view.recorder.verify(Invariant::ContextsForgetAuthors, result);
    }
}

/// Checks a message if it asks for a trim.
pub(super) fn observe_sent(view: &mut View<'_>, envelope: &Envelope) {
    let Body::Replicate(ReplicaRequest::TrimContext { place, key, extinct }) = &envelope.body else { return };
    let Some(slot) = view.oracle.find_slot(place.keyspace, key) else { return };
    view.recorder.log(|| format!("GC trims {extinct:?} from key {slot}"));
    view.oracle.slots[slot].extinct.merge(extinct);
    let result = trimmed_versions_are_extinct::check_all(view.oracle, slot);
    view.recorder.verify(Invariant::TrimmedVersionsAreExtinct, result);
    view.recorder.sometimes(Situation::ContextTrimmed);
}
