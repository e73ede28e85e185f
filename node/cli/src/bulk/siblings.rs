//! The siblings that a copy of a key cannot keep.
//!
//! Concurrent writes can merge into a key that exceeds the sibling limits, and no series of writes can
//! reproduce such a key. Nor does every keyspace keep siblings.

use super::saved::SavedKeyspace;
use crate::failure::Failure;
use crate::output;
use anser_client::StoredValue;
use anser_client::keyspaces::Conflicts;
use anser_model::state::{SIBLING_BYTES_MAX, SIBLINGS_MAX};

/// How a keyspace stores a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyModel {
    Siblings,
    /// Keeps only the newest of several versions.
    LastWriteWins,
    /// One value with a revision. Siblings are refused: nobody chose a rule to resolve them.
    Register,
}

impl KeyModel {
    pub fn of(keyspace: &SavedKeyspace) -> KeyModel {
        match (keyspace.is_linearizable, keyspace.keyspace().conflicts) {
            (true, _) => KeyModel::Register,
            (false, Conflicts::Siblings) => KeyModel::Siblings,
            (false, Conflicts::LastWriteWins) => KeyModel::LastWriteWins,
        }
    }
}

/// The failure for a key with several versions in a linearizable keyspace.
pub(super) fn in_register(versions: usize) -> Failure {
    Failure::usage(format!(
        "the key has {versions} siblings, and a linearizable keyspace holds one value per key; nothing was \
         written; resolve the siblings first"
    ))
}

/// The number of oldest versions that must be left out for the rest to fit the sibling limits.
pub(crate) fn excess(versions: &[StoredValue]) -> usize {
    let mut bytes = 0;
    let kept = versions.iter().rev().take(SIBLINGS_MAX).take_while(|version| {
        bytes += version.value.len();
        bytes <= SIBLING_BYTES_MAX
    });
    versions.len().saturating_sub(kept.count().max(1))
}

/// The limits, for a message.
pub(crate) fn limits() -> String {
    format!("the limit of {SIBLINGS_MAX} versions or {} MiB per key", SIBLING_BYTES_MAX >> 20)
}

/// Warns of the keys, if any, whose siblings were written to a last-write-wins keyspace.
pub(crate) fn warn_of_resolved(keys: u64) {
    if keys > 0 {
        output::note(&format!(
            "warning: {keys} keys had siblings, of which a last_write_wins keyspace keeps only the newest"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn restore_leaves_out_the_oldest_versions_beyond_either_limit() {
        let zeros = Bytes::from(vec![0; SIBLING_BYTES_MAX]);
        for (sizes, expected) in [
            (vec![1; SIBLINGS_MAX], 0),
            (vec![1; SIBLINGS_MAX + 2], 2),
            (vec![1, SIBLING_BYTES_MAX - 1], 0),
            (vec![1, 1, SIBLING_BYTES_MAX - 1], 1),
            (vec![1, SIBLING_BYTES_MAX, 1], 2),
        ] {
            let versions: Vec<_> =
                sizes.iter().map(|size| StoredValue::new(zeros.slice(..*size), None)).collect();
            assert_eq!(excess(&versions), expected, "{sizes:?}");
        }
    }
}
