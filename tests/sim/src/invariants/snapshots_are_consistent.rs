//! I-162: a snapshot has whole transactions and collections, every write that was acknowledged or read before
//! its cut, and none that began afterwards.
//!
//! Each key must have the content of a proposal that existed at the cut, and is not below the last decided
//! one. The ledgers are checked on the clients' view alone, as if the run had ended at the cut.

use super::guesses_are_confirmed;
use super::paging_is_invisible::ENVIRONMENT;
use crate::oracle::ledgers::{LEDGERS, Ledgers, ledger_key};
use crate::oracle::snapshots::{Allowed, ContentOrigin, CutHistory, SnapshotContents};
use anser_model::types::operation::{Command, Entry, ListCommand, Reply, apply};

/// Checks a snapshot that was read completely. Returns the origin of each key's content.
pub(crate) fn check(history: &CutHistory, contents: &SnapshotContents) -> Result<Vec<ContentOrigin>, String> {
    let is_known = |(keyspace, _): &&(_, _)| *keyspace == history.ledgers;
    if let Some(unknown) = contents.keys().find(|key| !is_known(key) && !history.allowed.contains_key(key)) {
        return Err(format!("no client has written {unknown:?}"));
    }
    check_ledgers(history, contents)?;
    let mut origins = Vec::new();
    for (key, allowed) in &history.allowed {
        let found = contents.get(key);
        let Some(explanation) = allowed.iter().find(|allowed| explains(allowed, found)) else {
            return Err(format!("{key:?} has {found:?}, but at the cut it had one of {allowed:?}"));
        };
        origins.push(explanation.origin);
    }
    Ok(origins)
}

fn explains(allowed: &Allowed, found: Option<&Entry>) -> bool {
    match (&allowed.entry, found) {
        (Some(twin), Some(found)) if allowed.origin == ContentOrigin::Twin => {
            twin.value.render() == found.value.render()
        }
        (entry, found) => entry.as_ref() == found,
    }
}

fn check_ledgers(history: &CutHistory, contents: &SnapshotContents) -> Result<(), String> {
    let ledger = |number| numbers_in(contents.get(&(history.ledgers, ledger_key(number))));
    let ledgers: Ledgers = (0..LEDGERS).map(ledger).collect::<Option<_>>().ok_or("a ledger is malformed")?;
    if let Some(late) = ledgers.iter().flatten().find(|number| **number >= history.calls.len()) {
        return Err(format!("the snapshot has call {late}, which began after the cut"));
    }
    guesses_are_confirmed::check(&history.calls, &ledgers).map_err(|why| format!("in the snapshot, {why}"))
}

/// The numbers of the calls in a ledger.
fn numbers_in(ledger: Option<&Entry>) -> Option<Vec<usize>> {
    let (reply, _) = apply(&Command::List(ListCommand::Range(0, -1)), ledger, &ENVIRONMENT);
    let Reply::Items(items) = reply else { return None };
    items.iter().map(|item| str::from_utf8(item).ok()?.parse().ok()).collect()
}
