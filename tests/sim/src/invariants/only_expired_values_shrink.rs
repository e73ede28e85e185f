//! I-110: shrinking changes no causal history and no expiry, and merging consults no clock. Equal digests
//! give equal reads. Also checked by `merges_are_lawful` and `wire/model/src/state/cells/tests/stubs.rs`.
//!
//! I-112: a state is shrunk only once it has been due for six minutes of confirmed time.
//!
//! Checks that a replica turns a value into a stub only if its key has been absent for the GC delay, by a
//! time that two members' clocks have reached. Shrinking changes nothing but the bytes.
//!
//! The oracle decides whether the key was absent, not `KeyState::due_from_ms`, on which the code under test
//! relies. That a renewal brings the bytes back (I-111) is part of `updates_survive`.

use crate::oracle::{Expected, Likelihood};
use anser_model::KeyState;

/// Checks a state that a node has shrunk. `expected` is its value at the latest time that it may be due by.
pub(crate) fn check(node: usize, shrunk: &KeyState, expected: &Expected) -> Result<(), String> {
    match expected.elements.iter().find(|(_, allowed)| allowed.likelihood == Likelihood::Certain) {
        None => Ok(()),
        Some((element, _)) => Err(format!("node {node} shrinks a key that has {element:?}: {shrunk:?}")),
    }
}

/// Checks that the value wins a merge of the state that a node had with the state that it has shrunk.
pub(crate) fn check_reversible(before: &KeyState, shrunk: &KeyState) -> Result<(), String> {
    let mut merged = shrunk.clone();
    merged.merge(before);
    let mut shrunk = shrunk.clone();
    merged.prune_context();
    shrunk.prune_context();
    if merged.has_value() && merged.digest() != shrunk.digest() && merged.context() == shrunk.context() {
        return Ok(());
    }
    Err(format!("merging {before:?} does not undo the stub in {shrunk:?}"))
}
