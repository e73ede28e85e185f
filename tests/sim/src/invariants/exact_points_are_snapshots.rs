//! I-312: a mirror at the end of a round, with an exact point applied, is a snapshot of that point's cut.
//!
//! Two quorums may differ in an undecided proposal. The result must therefore equal the full snapshot only if
//! both were read from the same pins, and otherwise be one that the cut allows.

use crate::oracle::snapshots::{CutHistory, RevisedValue, RoundMirror, SnapshotContents};

/// `snapshot` is given if it was read from the same pins.
pub(crate) fn check(
    history: &CutHistory,
    restored: &RoundMirror,
    snapshot: Option<&SnapshotContents>,
) -> Result<(), String> {
    for (key, value) in &restored.keys {
        let found = value.filter(|value| value.expires_at_ms.is_none_or(|at_ms| history.time_ms < at_ms));
        let name = (restored.keyspace, key.clone());
        let expected: Vec<Option<RevisedValue>> = match snapshot {
            Some(snapshot) => vec![snapshot.get(&name).map(RevisedValue::of)],
            None => {
                let allowed = history.allowed.get(&name).into_iter().flatten();
                allowed.map(|allowed| allowed.entry.as_ref().map(RevisedValue::of)).collect()
            }
        };
        if !expected.contains(&found) {
            let cursor = &restored.cursor;
            return Err(format!(
                "the exact point after {cursor:?} gives {name:?} {found:?}, not one of {expected:?}"
            ));
        }
    }
    Ok(())
}
