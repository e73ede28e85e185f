//! I-72: once faults stop, the stored pages are exactly those of the current trees.

use super::trees_are_complete;
use crate::oracle::collections::Collections;
use anser_model::Key;
use anser_model::ring::Record;
use std::collections::BTreeSet;

/// Checks that no flush or sweep is pending, and that every page outside a tree is known to be deleted.
pub(crate) fn check(history: &Collections, record: &Record) -> Result<(), String> {
    let mut used = BTreeSet::new();
    for key in &history.keys {
        let Some(root) = history.decided.get(key) else { continue };
        let is_paged = root.entry().is_some_and(|entry| entry.value.is_paged());
        if let Some(backing) =
            root.backing().filter(|backing| backing.pending_since_ms().is_some() || !is_paged)
        {
            return Err(format!("{key} still has {backing:?}"));
        }
        used.append(&mut trees_are_complete::check(history, record, key)?);
    }
    let is_stored = |page: &&Key| history.decided.get(page).is_none_or(|register| register.entry().is_some());
    match history.written.difference(&used).filter(is_stored).count() {
        0 => Ok(()),
        leaked => Err(format!("{leaked} pages belong to no tree")),
    }
}
