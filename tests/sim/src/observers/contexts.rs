//! Follows the entries that the contexts of stored keys gain and lose.

use super::View;
use crate::invariants::{contexts_forget_authors, contexts_grow};
use crate::oracle::Mint;
use crate::recorder::{Invariant, Situation};
use anser_model::KeyState;

/// Observes a node replacing the state `before` with `after`, other than by erasing the key.
pub(super) fn observe_append(
    view: &mut View<'_>,
    node: usize,
    before: &KeyState,
    after: &KeyState,
    mints: &[Mint],
) {
    view.recorder.verify(Invariant::ContextsGrow, contexts_grow::check(view.oracle, before, after));
    view.recorder.sometimes_if(Situation::ContextPruned, !after.context().covers(before.context()));
    for mint in mints.iter().filter(|_| !view.nodes[node].is_old()) {
        let result = contexts_forget_authors::check_mint(view.oracle, mint, after);
        view.recorder.verify(Invariant::ContextsForgetAuthors, result);
    }
}
