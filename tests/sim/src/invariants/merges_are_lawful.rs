//! I-40: merging states with cells is commutative, associative and idempotent, and states with equal
//! fingerprints or digests have equal cells.

use anser_model::KeyState;

fn merged(one: &KeyState, other: &KeyState) -> KeyState {
    let mut merged = one.clone();
    merged.merge(other);
    merged
}

/// Whether two states have the same cells and context, and with cells the same sweep.
pub(crate) fn have_equal_cells(one: &KeyState, other: &KeyState) -> bool {
    let swept =
        |state: &KeyState| if state.has_cells() { state.watermark().map(|it| it.issued) } else { None };
    one.seen() == other.seen() && swept(one) == swept(other) && one.cells().eq(other.cells())
}

/// Checks the laws on the states of three nodes.
pub(crate) fn check([a, b, c]: [&KeyState; 3]) -> Result<(), String> {
    let ab = merged(a, b);
    let law = if ab != merged(b, a) {
        "commutative"
    } else if merged(&ab, c) != merged(a, &merged(b, c)) {
        "associative"
    } else if merged(&ab, a) != ab || merged(&ab, b) != ab {
        "idempotent"
    } else {
        return Ok(());
    };
    Err(format!("merging is not {law} for {a:?}, {b:?} and {c:?}"))
}

/// Checks a state against an earlier one that has the same value of this `hash`.
pub(crate) fn check_hash(hash: &str, state: &KeyState, earlier: Option<&KeyState>) -> Result<(), String> {
    match earlier.filter(|earlier| !have_equal_cells(state, earlier)) {
        None => Ok(()),
        Some(earlier) => Err(format!("{state:?} has the same {hash} as {earlier:?}")),
    }
}
