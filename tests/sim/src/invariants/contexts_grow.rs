//! I-2: a key state's context covers only writes that are live in that state or have been superseded.
//!
//! I-2, as far as one replica shows it: a stored key never ceases to cover a dot, even across crashes. That
//! would let a superseded version return. Its context loses only entries that the watermark stands for, or
//! that tombstone GC has trimmed.

use crate::oracle::Oracle;
use anser_model::{Dot, KeyState};

/// Checks two consecutive states of a key on one replica.
pub(crate) fn check(oracle: &Oracle, slot: usize, before: &KeyState, after: &KeyState) -> Result<(), String> {
    let mut dots = before.context().entries().iter().map(|&(actor, counter)| Dot { actor, counter });
    if before.watermark() <= after.watermark() && dots.all(|dot| oracle.accounts_for(slot, after, &dot)) {
        return Ok(());
    }
    let [before, after] = [before, after].map(|state| (state.context(), state.watermark()));
    Err(format!("a replica stored the context and watermark {after:?} after {before:?}"))
}
