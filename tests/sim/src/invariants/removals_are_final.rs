//! I-44: removed entries and reset increments never return, not even after tombstone GC.
//!
//! I-27: a node whose clock is past an expiry time returns nothing that was written before it, unless a newer
//! expiry time took over in time. A write stores that expiry, so it then holds on every replica that the
//! write reaches. Also checked by `updates_survive`.

use crate::oracle::{Expected, TypedHistory};
use anser_model::KeyState;
use anser_model::state::CellBody;
use anser_model::types::operation::Value;

/// Checks the value of a state or of a read.
pub(crate) fn check(
    history: &TypedHistory,
    expected: &Expected,
    value: Option<&Value>,
) -> Result<(), String> {
    for (element, content) in value.map(|value| history.elements_of(value)).unwrap_or_default() {
        let allowed = expected.elements.get(&element);
        if allowed.is_none_or(|allowed| allowed.needs_removed(element.0, &content)) {
            return Err(format!(
                "element {element:?} is {content:?} despite a removal; expected {allowed:?}"
            ));
        }
    }
    Ok(())
}

/// Checks a state that tombstone GC erases. The replica's next write removes its earlier cells from the other
/// replicas too, so an expiry that is not stored would be undone there.
pub(crate) fn check_erased(node: usize, erased: &KeyState) -> Result<(), String> {
    match erased.cells().find(|cell| !matches!(cell.body, CellBody::Share { is_spent: true, .. })) {
        None => Ok(()),
        Some(cell) => Err(format!("node {node} erases a key without a purge of {cell:?}")),
    }
}
