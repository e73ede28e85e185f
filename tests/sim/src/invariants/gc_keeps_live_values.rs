//! I-3 for tombstone GC: a replica erases a key only if every version of it is a tombstone or an expired
//! value.
//!
//! The oracle exempts erased writes from the durability invariants, so only this check notices a wrong
//! erasure. It does not use `KeyState::dead_from_ms`, on which the code under test relies.

use super::short_id;
use anser_model::{KeyState, Version, VersionBody};

/// Checks the state that a replica replaces with the empty state, when no clock is past `wall_ms`.
pub(crate) fn check(node: usize, erased: &KeyState, wall_ms: u64) -> Result<(), String> {
    let is_readable = |version: &Version| {
        version.body != VersionBody::Tombstone
            && version.expires.is_none_or(|expires_ms| wall_ms < expires_ms)
    };
    match erased.live().iter().find(|(_, version)| is_readable(version)) {
        None => Ok(()),
        Some((rid, _)) => {
            Err(format!("node {node} erases write {}, which is neither deleted nor expired", short_id(rid)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::state::{Supersedes, Write};
    use anser_model::{DotAuthor, Hlc, InstanceId, NodeId, RequestId};

    #[test]
    fn only_tombstones_and_expired_values_may_be_erased() {
        let value = |expires| (VersionBody::Value("v".into()), expires);
        for (versions, may_erase) in [
            (vec![(VersionBody::Tombstone, None), value(Some(100))], true),
            (vec![(VersionBody::Tombstone, None), value(None)], false),
            (vec![value(Some(101))], false),
        ] {
            let mut state = KeyState::default();
            for (seq, (body, expires)) in (1..).zip(versions) {
                let rid = RequestId { writer: 1, seq };
                let write =
                    Write { rid, issued: Hlc(1), expires, body, seen: Supersedes::Nothing, retry: false };
                state.mint(DotAuthor { node: NodeId([1; 16]), life: InstanceId(1) }, seq, &write).unwrap();
            }
            assert_eq!(check(0, &state, 100).is_ok(), may_erase, "{state:?}");
        }
    }
}
