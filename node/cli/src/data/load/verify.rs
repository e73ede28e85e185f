//! `load --verify`: compares a stored key with its row, byte for byte.

use super::row::Content;
use crate::failure::{Failure, FailureKind};
use anser_client::{StoredValue, Version};
use bytes::Bytes;

/// Checks that the key has exactly the row's value or, for a row with `versions`, exactly those of them that
/// have not expired at `now_ms`, with their expiry times. Revisions are not compared: a copy has its own.
pub(super) fn compare(row: &Content, found: &[Version<Bytes>], now_ms: u64) -> Result<(), Failure> {
    let differs = |reason: String| Err(Failure::new(FailureKind::Conflict, reason));
    match (row, found) {
        (Content::Versions(versions, _), _) if are_same(versions, found, now_ms) => Ok(()),
        (_, []) => Err(Failure::new(FailureKind::Missing, "the key does not exist")),
        (Content::Versions(..), _) => differs("the key has different versions or expiry times".to_owned()),
        (Content::Value(value), [version]) if version.value == value => Ok(()),
        (Content::Value(_), [version]) => {
            differs(format!("the key has a different value ({} bytes)", version.value.len()))
        }
        (Content::Value(_), _) => differs(format!("the key has {} conflicting versions", found.len())),
    }
}

fn are_same(expected: &[StoredValue], found: &[Version<Bytes>], now_ms: u64) -> bool {
    let live = |mut versions: Vec<(Bytes, Option<u64>)>| {
        versions.retain(|(_, expires)| expires.is_none_or(|at| now_ms < at));
        versions.sort_unstable();
        versions
    };
    live(expected.iter().map(|version| (version.value.clone(), version.expires_at_ms)).collect())
        == live(found.iter().map(|version| (version.value.clone(), version.expires_at_ms)).collect())
}
