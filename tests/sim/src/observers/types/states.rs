//! Checks the states of typed keys that replicas store, send and erase.

use super::{Append, stubs};
use crate::invariants::{
    merges_are_lawful, metadata_is_bounded, removals_are_final, stamps_are_durable, updates_survive,
};
use crate::kernel::true_wall_ms;
use crate::observers::View;
use crate::oracle::{Expected, Oracle};
use crate::recorder::{Invariant, Recorder, Situation};
use anser_model::KeyState;
use anser_model::types::operation::Value;
use bytes::Bytes;

/// By this time from now, every expiry time that clients set has been reached.
const ALL_DUE_MS: u64 = 7_200_000;

/// Checks the value of a state before any expiry, now, and after all expiry.
pub(super) fn verify_views(view: &mut View<'_>, node: usize, slot: usize, state: &KeyState) {
    let true_ms = true_wall_ms(view.recorder.now());
    let mut horizon = view.oracle.types.key(slot).horizon_of(state, 0);
    for now_ms in [0, true_ms, true_ms + ALL_DUE_MS] {
        horizon.now_ms = now_ms;
        let expected = view.oracle.types.key(slot).expect(&horizon, &horizon);
        let value = state.view(now_ms).map(|entry| entry.value);
        verify_value(view.oracle, view.recorder, slot, &expected, value.as_ref(), || {
            format!("at {now_ms} ms on node {node}")
        });
        if now_ms == 0 {
            view.recorder
                .verify(Invariant::MetadataIsBounded, metadata_is_bounded::check_cells(state, &expected));
            let mut kinds = expected.elements.keys().map(|(kind, _)| kind);
            if kinds.next().is_some_and(|first| kinds.any(|kind| kind != first)) {
                view.recorder.sometimes(Situation::TypesClashed);
            }
        }
        if !expected.may_expire {
            return;
        }
    }
}

/// Checks a value against the effects that it must and must not show. `origin` describes it.
pub(crate) fn verify_value(
    oracle: &Oracle,
    recorder: &mut Recorder,
    slot: usize,
    expected: &Expected,
    value: Option<&Value>,
    origin: impl Fn() -> String,
) {
    let history = oracle.types.key(slot);
    for (invariant, result) in [
        (Invariant::RemovalsAreFinal, removals_are_final::check(history, expected, value)),
        (Invariant::UpdatesSurvive, updates_survive::check(history, expected, value)),
    ] {
        recorder.verify(invariant, result.map_err(|why| format!("key {slot} {}: {why}", origin())));
    }
}

/// Checks the laws of merging on a new state and those that two other nodes have on disk.
pub(super) fn verify_merges(view: &mut View<'_>, Append { node, slot, after, .. }: Append<'_>) {
    let others = view.oracle.members().into_iter().filter(|other| *other != node);
    let mut states: Vec<&KeyState> = others.map(|other| view.oracle.stores[other].durable(slot)).collect();
    states.retain(|state| !state.is_empty());
    states.dedup();
    if let (Some(first), Some(last)) = (states.first(), states.last()) {
        view.recorder.verify(Invariant::MergesAreLawful, merges_are_lawful::check([first, after, last]));
    }
}

pub(super) fn observe_typed_erase(view: &mut View<'_>, node: usize, slot: usize, dead: &KeyState) {
    let history = view.oracle.types.key(slot);
    let horizon =
        history.horizon_of(dead, view.oracle.types.clocks.latest_until(true_wall_ms(view.recorder.now())));
    let result = updates_survive::check_erased(node, &history.expect(&horizon, &horizon));
    view.recorder.verify(Invariant::UpdatesSurvive, result);
    view.recorder.verify(Invariant::RemovalsAreFinal, removals_are_final::check_erased(node, dead));
    view.oracle.types.key_mut(slot).collect(dead);
    view.recorder.sometimes_if(Situation::CellsCollected, dead.has_cells());
}

/// Checks a state in a message, if it belongs to a typed key.
pub(super) fn verify_sent(view: &mut View<'_>, node: usize, slot: Option<usize>, state: &Bytes) {
    let Some(slot) = slot else { return };
    stubs::observe_sent(view, node, slot, state);
    // A change that a crash has undone is noticed when a replica stores it.
    if KeyState::encoded_has_cells(state) && view.oracle.types.unsynced.iter().any(|(of, _)| *of == slot) {
        let state = KeyState::decode(state).expect("a machine sends valid states");
        let result = stamps_are_durable::check(view.oracle.types.key(slot), &state, None);
        view.recorder.verify(Invariant::StampsAreDurable, result);
    }
}
