//! Checks each stub where it arises: in a replica's log, or in a state that the replica sends.

use super::Append;
use crate::invariants::only_expired_values_shrink;
use crate::kernel::true_wall_ms;
use crate::observers::View;
use crate::recorder::{Invariant, Situation};
use anser_model::KeyState;
use anser_model::state::Stamp;

/// The stubs of a state.
fn stubs_of(state: &KeyState) -> impl Iterator<Item = Stamp> {
    let stubs = state.live().iter().filter(|(_, version)| version.is_stub);
    stubs.map(|(rid, version)| Stamp { issued: version.issued, rid: *rid })
}

fn has_bytes(state: &KeyState, stub: Stamp) -> bool {
    state.live().iter().any(|(rid, version)| *rid == stub.rid && version.value().is_some())
}

/// Observes a log record. A stub that the node has only received was checked at its origin.
pub(super) fn observe_append(view: &mut View<'_>, Append { node, slot, before, after, .. }: Append<'_>) {
    view.recorder.sometimes_if(Situation::StubUndone, stubs_of(before).any(|stub| has_bytes(after, stub)));
    for stub in stubs_of(after) {
        if has_bytes(before, stub) {
            let result = only_expired_values_shrink::check_reversible(before, after);
            view.recorder.verify(Invariant::OnlyExpiredValuesShrink, result);
            let is_member_down = view.oracle.members().into_iter().any(|member| !view.nodes[member].up);
            view.recorder.sometimes(Situation::ValueShrunk);
            view.recorder.sometimes_if(Situation::ShrunkWhileMemberDown, is_member_down);
        }
        if has_bytes(before, stub) || !view.oracle.types.key(slot).shrunk.contains_key(&stub) {
            observe_shrinking(view, node, slot, after, stub);
        }
    }
}

/// Observes a state in a message.
pub(super) fn observe_sent(view: &mut View<'_>, node: usize, slot: usize, state: &[u8]) {
    if KeyState::encoded_has_stubs(state) {
        let state = KeyState::decode(state).expect("a machine sends valid states");
        for stub in stubs_of(&state) {
            if !view.oracle.types.key(slot).shrunk.contains_key(&stub) {
                view.recorder.sometimes(Situation::StubSent);
                observe_shrinking(view, node, slot, &state, stub);
            }
        }
    }
}

fn observe_shrinking(view: &mut View<'_>, node: usize, slot: usize, state: &KeyState, stub: Stamp) {
    let true_ms = true_wall_ms(view.recorder.now());
    let confirmable_ms = view.oracle.types.clocks.confirmable_until(true_ms, view.oracle.members().len());
    let due_by_ms = confirmable_ms - view.nodes[node].bounds.replica.retry_window_ms * 6 / 5;
    let history = view.oracle.types.key_mut(slot);
    // An earlier stub of the value must not excuse this one.
    history.shrunk.remove(&stub);
    let horizon = history.horizon_of(state, due_by_ms);
    let result = only_expired_values_shrink::check(node, state, &history.expect(&horizon, &horizon));
    history.shrunk.insert(stub, due_by_ms);
    view.recorder.verify(Invariant::OnlyExpiredValuesShrink, result);
    view.recorder.log(|| format!("node {node} shrinks key {slot}: {state:?}"));
}
