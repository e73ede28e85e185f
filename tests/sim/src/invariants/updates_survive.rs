//! I-42: an acknowledged entry or increment stays until a command that saw it removes it, or a later-stamped
//! replacement, blind write or expiry does. Of concurrent entries for one name, the newest is returned.
//!
//! I-111: a value wins a merge with its stub, so it survives while one holder does not find it due.
//!
//! I-271: a sketch is the union of all its updates that no later write of the whole key or expiry has
//! removed, and of the sketch that such a write has stored. Also checked by
//! `concurrent_updates_of_a_sketch_merge_into_their_union`.

use crate::oracle::{
    Expected, Likelihood, Oracle, TypedHistory, WatermarkBounds, WriteOutcome, WriterHistory,
};
use anser_model::types::operation::Value;
use anser_model::{Hlc, KeyState};

/// Checks the value of a state or of a read. It may hide the types that come after its own.
pub(crate) fn check(
    history: &TypedHistory,
    expected: &Expected,
    value: Option<&Value>,
) -> Result<(), String> {
    let elements = value.map(|value| history.elements_of(value)).unwrap_or_default();
    for (element, content) in &elements {
        if let Some(allowed) = expected.elements.get(element).filter(|it| !it.allows(element.0, content)) {
            return Err(format!("element {element:?} is {content:?}, but should be {allowed:?}"));
        }
    }
    let missing = expected.elements.iter().find(|(element, allowed)| {
        allowed.likelihood == Likelihood::Certain
            && value.is_none_or(|value| element.0 <= value.kind())
            && elements.iter().all(|(present, _)| present != *element)
    });
    match missing {
        None => Ok(()),
        Some((element, allowed)) => Err(format!("{value:?} lacks element {element:?}: {allowed:?}")),
    }
}

/// Checks the watermark that a change has stored, given the bounds that its commands and expiry allow.
pub(crate) fn check_sweep(swept: Hlc, WatermarkBounds { low, high }: WatermarkBounds) -> Result<(), String> {
    if (low..=high).contains(&swept) {
        return Ok(());
    }
    Err(format!("a batch stored the watermark {swept:?}, instead of one from {low:?} to {high:?}"))
}

/// Checks a writer that makes a change. With fewer data than it has sent out, it would remove the rest.
pub(crate) fn check_writer(id: u64, writer: &WriterHistory) -> Result<(), String> {
    if writer.has_lost_data {
        return Err(format!("node {} still writes as {id:x} after it has dropped data", writer.node));
    }
    Ok(())
}

/// Checks that tombstone GC erases no element that is certain.
pub(crate) fn check_erased(node: usize, expected: &Expected) -> Result<(), String> {
    match expected.elements.iter().find(|(_, allowed)| allowed.likelihood == Likelihood::Certain) {
        None => Ok(()),
        Some((element, _)) => Err(format!("node {node} erases a key that has element {element:?}")),
    }
}

/// Checks that the merged states of a key's replicas cover its acknowledged updates, except for those whose
/// holders have all lost their data.
pub(crate) fn check_end(oracle: &Oracle, slot: usize, merged: &KeyState) -> Result<(), String> {
    let is_lost = |write: &&usize| {
        let written = &oracle.writes[**write];
        matches!(written.outcome, WriteOutcome::Acked { .. })
            && !oracle.may_be_lost(**write)
            && !oracle.knows(merged, **write)
    };
    match oracle.slots[slot].writes.iter().find(is_lost) {
        None => Ok(()),
        Some(write) => Err(format!("write {write} to key {slot} is lost: {:?}", oracle.writes[*write])),
    }
}
