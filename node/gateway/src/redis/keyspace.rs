//! The commands on all keys of a keyspace, built on the quorum scan.
//!
//! None of them is atomic: a key that is written or deleted meanwhile may or may not be seen. Each page has
//! its own deadline.

pub(crate) mod counts;
mod slices;
#[cfg(test)]
mod tests;

use crate::auth::Caller;
use crate::cause::Cause;
use crate::redis::outcome::COMMAND_KEYS_MAX;
use crate::store::{Keyspace, Scope, Store, StoreError, Walk, Walked};
use crate::time_slice::TimeSlice;
use anser_model::Key;
use anser_model::ring::Permission;
use anser_model::types::operation::{Command, KeyCommand, Kind};
use anser_proto::queries::scan::KeyContent;
use anser_resp::{Frame, KeyspaceAction, Pattern, Scan};
use bytes::Bytes;
use futures_util::future::join_all;
use slices::{SliceCursor, Slices};
use std::cell::Cell;

/// `SCAN` returns, and `DBSIZE` estimates, once it has examined this number of keys.
const KEYS_MAX: usize = 10_000;
/// `KEYS` fails, and `SCAN` returns early, beyond this size of the matches.
pub(super) const REPLY_BYTES_MAX: usize = 16 << 20;
/// `SCAN` returns after this many pages. One call thus covers a small keyspace of 1,024 partitions, as in
/// Redis.
const SCAN_PAGES_MAX: usize = 2048;
/// Most concurrent deletes of a flush.
const DELETES_MAX: usize = 256;

/// Whether a command may change data.
pub(crate) fn is_write(action: &KeyspaceAction) -> bool {
    match action {
        KeyspaceAction::Flush | KeyspaceAction::FlushAll => true,
        KeyspaceAction::Scan(_)
        | KeyspaceAction::Keys(_)
        | KeyspaceAction::Size
        | KeyspaceAction::RandomKey => false,
    }
}

/// Runs a command on the keyspace of a `SELECT` index. Meanwhile, `listed_bytes` is the size of the keys that
/// it holds for its reply.
pub async fn run(
    store: &Store,
    caller: &Caller,
    index: u32,
    action: KeyspaceAction,
    listed_bytes: &Cell<usize>,
) -> Frame {
    let result = async {
        let scope = Scope::new(store, caller, &store.keyspace(index)?);
        match action {
            KeyspaceAction::Scan(scan) => scope.scan(&scan, listed_bytes).await,
            KeyspaceAction::Keys(pattern) => scope.keys(&pattern, listed_bytes).await,
            KeyspaceAction::Size => scope.size().await.map(Frame::count),
            KeyspaceAction::RandomKey => scope.random_key().await,
            KeyspaceAction::Flush => flush(store, caller, std::slice::from_ref(&scope.keyspace)).await,
            KeyspaceAction::FlushAll => flush(store, caller, &store.keyspaces()?).await,
        }
    };
    let frame = result.await.unwrap_or_else(|error| error.frame());
    listed_bytes.set(0);
    frame
}

/// Deletes every key of the keyspaces, if the caller may write to all of them.
async fn flush(store: &Store, caller: &Caller, keyspaces: &[Keyspace]) -> Result<Frame, StoreError> {
    keyspaces.iter().try_for_each(|keyspace| store.authorize(caller, &keyspace.name, Permission::Write))?;
    if !store.config().flush {
        let remedy = "FLUSHDB and FLUSHALL are disabled; allow them with `[redis] flush = true`";
        return Err(StoreError::Refused(Cause::InvalidRequest, remedy.to_owned()));
    }
    let mut has_deleted = false;
    for keyspace in keyspaces {
        match Scope::new(store, caller, keyspace).delete_all(&mut has_deleted).await {
            Ok(()) => {}
            Err(error) if has_deleted && !error.is_unknown() => {
                let why = format!("only some keys were deleted, so run it again (its last request: {error})");
                return Err(StoreError::Unknown(why));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(Frame::OK)
}

/// A copy of a key, which does not keep the key's whole page in memory.
fn detached(key: &[u8]) -> Bytes {
    Bytes::copy_from_slice(key)
}

impl Scope {
    fn walk(&self, cursor: u64) -> Walk<'_> {
        Walk::new(self, cursor)
    }

    /// Returns whole pages until `COUNT` keys were examined. Not exactly `COUNT` keys, since the next call
    /// would read the rest of the page again.
    async fn scan(&self, scan: &Scan, listed_bytes: &Cell<usize>) -> Result<Frame, StoreError> {
        let prefix = scan.pattern.as_ref().map(Pattern::prefix).unwrap_or_default();
        let start = SliceCursor::decode(scan.cursor);
        let mut walk = self.walk(start.offset).with_prefix(prefix).with_types(scan.type_name.is_some());
        let count = usize::try_from(scan.count).unwrap_or(usize::MAX).min(KEYS_MAX);
        let mut first = Slices::new(start);
        let mut later = Vec::new();
        let mut later_bytes = 0;
        let mut examined = 0;
        while let Some(entries) = walk.step().await? {
            examined += entries.len();
            let mut slice = TimeSlice::start();
            for Walked { offset, entry } in entries {
                slice.yield_if_spent().await;
                let key = entry.key.as_bytes();
                // Without `TYPE`, the page has no types, and any one passes.
                let kind = if let KeyContent::Kind(kind) = entry.content { kind } else { Kind::String };
                if !scan.accepts(key, kind) {
                    continue;
                }
                if offset == start.offset {
                    first.add(key)?;
                } else {
                    later_bytes += key.len();
                    later.push((offset, detached(key)));
                }
                listed_bytes.set(first.bytes() + later_bytes);
            }
            if walk.cursor() == Some(start.offset) {
                continue;
            }
            if let Some(rest) = first.rest() {
                return Ok(Scan::frame(rest.encode(), first.into_keys()));
            }
            let bytes = first.bytes() + later_bytes;
            if examined >= count || bytes >= REPLY_BYTES_MAX || walk.pages() >= SCAN_PAGES_MAX {
                break;
            }
        }
        // The next call begins the group at its cursor again.
        let complete = later.into_iter().filter(|(offset, _)| Some(*offset) != walk.cursor());
        let keys = first.into_keys().into_iter().chain(complete.map(|(_, key)| key));
        Ok(Scan::frame(walk.cursor().unwrap_or(0), keys))
    }

    async fn keys(&self, pattern: &Pattern, listed_bytes: &Cell<usize>) -> Result<Frame, StoreError> {
        let mut walk = self.walk(0).with_prefix(pattern.prefix());
        let mut found = Vec::new();
        let mut bytes = 0;
        while let Some(entries) = walk.step().await? {
            let mut slice = TimeSlice::start();
            for key in entries.iter().map(|walked| walked.entry.key.as_bytes()) {
                slice.yield_if_spent().await;
                if pattern.matches(key) {
                    bytes += key.len();
                    listed_bytes.set(bytes + size_of_val(found.as_slice()));
                    found.push(Frame::Bulk(detached(key)));
                }
            }
            if found.len() > COMMAND_KEYS_MAX || bytes > REPLY_BYTES_MAX {
                return Err(StoreError::Refused(
                    Cause::Limit,
                    format!(
                        "more than {COMMAND_KEYS_MAX} keys, or {} MiB of them, match the pattern; use SCAN",
                        REPLY_BYTES_MAX >> 20
                    ),
                ));
            }
        }
        Ok(Frame::Array(found))
    }

    /// Counts the keys. Hashes are uniform, so a part of the hash space is a fair sample if it has enough
    /// groups.
    async fn size(&self) -> Result<u64, StoreError> {
        let mut walk = self.walk(0);
        let mut count = 0;
        let mut groups = 0;
        while let Some(entries) = walk.step().await? {
            count += entries.len();
            groups += entries.chunk_by(|a, b| self.keyspace.is_grouped && a.offset == b.offset).count();
            if groups > KEYS_MAX
                && let Some(covered) = walk.cursor()
            {
                let estimate =
                    count as u128 * u128::from(Walk::end(&self.keyspace)) / u128::from(covered.max(1));
                return Ok(u64::try_from(estimate).unwrap_or(u64::MAX));
            }
        }
        Ok(count as u64)
    }

    /// Picks one of the first keys after a random position, wrapping around at the end.
    async fn random_key(&self) -> Result<Frame, StoreError> {
        let start = self.store.random() % Walk::end(&self.keyspace).max(1);
        for (from, until) in [(start, u64::MAX), (0, start)] {
            let mut walk = self.walk(from);
            while walk.cursor().is_some_and(|cursor| cursor < until) {
                let entries = walk.step().await?.unwrap_or_default();
                if let Some(Walked { entry, .. }) =
                    entries.get(self.store.random() as usize % entries.len().max(1))
                {
                    return Ok(Frame::Bulk(entry.key.as_bytes().clone()));
                }
            }
        }
        Ok(Frame::Null)
    }

    /// Deletes every key. Sets `has_deleted` once any delete may have been applied.
    async fn delete_all(&self, has_deleted: &mut bool) -> Result<(), StoreError> {
        let mut walk = self.walk(0);
        let mut keys = Vec::<Key>::new();
        while let Some(entries) = walk.step().await? {
            keys.extend(entries.into_iter().map(|walked| walked.entry.key));
            // The keys of a small keyspace are deleted together, so that they share one fsync.
            if keys.len() < DELETES_MAX && walk.cursor().is_some() {
                continue;
            }
            for keys in std::mem::take(&mut keys).chunks(DELETES_MAX) {
                let start_by = self.start_by();
                let deletes = keys.iter().map(|key| {
                    let commands = vec![Command::Key(KeyCommand::Delete)];
                    self.store.execute(&self.caller, &self.keyspace, key.clone(), commands, start_by)
                });
                let results = join_all(deletes).await;
                *has_deleted |=
                    results.iter().any(|result| result.as_ref().err().is_none_or(StoreError::is_unknown));
                results.into_iter().try_for_each(|result| result.map(drop))?;
            }
        }
        Ok(())
    }
}
