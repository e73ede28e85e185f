//! `load --verify`: compares a stored key with its row, byte for byte.

use super::row::Content;
use super::target::BulkKeyspace;
use crate::bulk::saved::{Piece, is_stream};
use crate::failure::{Failure, FailureKind};
use anser_client::types::StoredCollection;
use anser_client::{ErrorKind, Key, KeyspaceHandle, StoredValue, Version};
use bytes::Bytes;

/// Reads a key, and compares it with its row. Expiry times count as equal within the tolerance.
pub(super) async fn check(
    target: &BulkKeyspace,
    key: &Key,
    mut row: Content,
    expiry_tolerance_ms: u64,
) -> Result<(), Failure> {
    if expiry_tolerance_ms > 0 {
        adopt_close_expiry(&target.keyspace, key, &mut row, expiry_tolerance_ms).await;
    }
    check_exactly(target, key, &row).await
}

/// Takes over the key's expiry time if it is within the tolerance. The comparison reports a failed read.
async fn adopt_close_expiry(keyspace: &KeyspaceHandle, key: &Key, row: &mut Content, tolerance_ms: u64) {
    let adopt = |expected: &mut u64, found: Option<u64>| {
        *expected = found.filter(|found| found.abs_diff(*expected) <= tolerance_ms).unwrap_or(*expected);
    };
    match row {
        Content::Versions(versions, _) => {
            if let Some(expected) = versions.first_mut().and_then(|version| version.expires_at_ms.as_mut())
                && let Ok(entry) = keyspace.entry(key).await
            {
                adopt(expected, entry.versions.first().and_then(|version| version.expires_at_ms));
            }
        }
        Content::Collection { collection, piece: None | Some(Piece { offset: 0, .. }), .. } => {
            if let Some(expected) = &mut collection.expires_at_ms
                && let Some(Ok(first)) = keyspace.collection_pieces(key).next().await
            {
                adopt(expected, first.expires_at_ms);
            }
        }
        Content::Value(_) | Content::Collection { .. } => {}
    }
}

/// A collection never equals a string that holds its JSON.
pub(super) async fn check_exactly(target: &BulkKeyspace, key: &Key, row: &Content) -> Result<(), Failure> {
    let BulkKeyspace { keyspace, clock, .. } = target;
    let Content::Collection { collection: expected, piece, .. } = row else {
        let found = keyspace.entry(key).await?.versions;
        compare(row, &found, clock.now_ms())?;
        let is_rendering = |text| StoredCollection::from_json(text).is_some();
        if found.first().is_some_and(|first| std::str::from_utf8(&first.value).is_ok_and(is_rendering)) {
            return match keyspace.collection(key).await {
                Ok(Some(found)) => differs(format!("the key holds a {}", found.type_name())),
                Err(error) if error.kind() != ErrorKind::WrongType => Err(error.into()),
                Ok(None) | Err(_) => Ok(()),
            };
        }
        return Ok(());
    };
    if let Some(piece) = piece {
        return check_piece(target, key, expected, *piece).await;
    }
    let whole = Piece { offset: 0, is_last: true };
    match keyspace.collection(key).await {
        Ok(Some(found)) if found == *expected => Ok(()),
        // The nodes' comparison ignores idle times, which Redis reports only inexactly.
        Ok(Some(found)) if is_stream(&found) && is_stream(expected) => {
            check_piece(target, key, expected, whole).await
        }
        // One request can write a larger collection than it can read back as a value.
        Err(error) if error.exceeds_limit() => check_piece(target, key, expected, whole).await,
        Ok(Some(_)) => differs("the key has a different collection or expiry time".to_owned()),
        Ok(None) if expected.expires_at_ms.is_some_and(|at| at <= clock.now_ms()) => Ok(()),
        Ok(None) => Err(Failure::new(FailureKind::Missing, "the key does not exist")),
        Err(error) if error.kind() == ErrorKind::WrongType => differs("the key holds a string".to_owned()),
        Err(error) => Err(error.into()),
    }
}

/// Each piece checks its elements. The first also checks the expiry time, and the last the length.
async fn check_piece(
    target: &BulkKeyspace,
    key: &Key,
    expected: &StoredCollection,
    piece: Piece,
) -> Result<(), Failure> {
    let BulkKeyspace { keyspace, clock, .. } = target;
    let Some(length) = keyspace.find_piece(key, expected, piece.offset).await? else {
        let is_expired = expected.expires_at_ms.is_some_and(|at| at <= clock.now_ms());
        return if is_expired {
            Ok(())
        } else {
            differs("some elements are missing or different".to_owned())
        };
    };
    if piece.is_last && length != piece.offset.saturating_add(expected.len()) {
        return differs(format!("the key has a different number of elements ({length})"));
    }
    if piece.offset == 0
        && let Some(first) = keyspace.collection_pieces(key).next().await
        && first?.expires_at_ms != expected.expires_at_ms
    {
        return differs("the key has a different expiry time".to_owned());
    }
    Ok(())
}

fn differs(reason: String) -> Result<(), Failure> {
    Err(Failure::new(FailureKind::Conflict, reason))
}

/// Checks that the key has exactly the row's value or, for a row with `versions`, exactly those of them that
/// have not expired at `now_ms`, with their expiry times. Revisions are not compared: a copy has its own.
fn compare(row: &Content, found: &[Version<Bytes>], now_ms: u64) -> Result<(), Failure> {
    match (row, found) {
        (Content::Versions(versions, _), _) if are_same(versions, found, now_ms) => Ok(()),
        (_, []) => Err(Failure::new(FailureKind::Missing, "the key does not exist")),
        (Content::Versions(..) | Content::Collection { .. }, _) => {
            differs("the key has different versions or expiry times".to_owned())
        }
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
