//! I-2: a key state's context covers only writes that are live in that state or have been superseded.
//!
//! I-2, as far as one replica shows it: the causal context of a stored key never shrinks, even across
//! crashes. A shrinking context would let a superseded version return.

use anser_model::KeyState;

/// Checks two consecutive states of a key on one replica.
pub(crate) fn check(before: &KeyState, after: &KeyState) -> Result<(), String> {
    if after.context().covers(before.context()) {
        return Ok(());
    }
    Err(format!("a replica stored context {:?} after context {:?}", after.context(), before.context()))
}
