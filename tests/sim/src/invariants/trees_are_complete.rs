//! I-71: a tree is installed only after all its pages are decided, and none of them is deleted while it is
//! current. Every page is in the partition of its collection.

use crate::oracle::collections::Collections;
use anser_model::Key;
use anser_model::ring::Record;
use anser_model::state::register::Register;
use anser_model::types::pages::{Page, PageKeys};
use std::collections::BTreeSet;

/// Checks the newest decided tree of a collection, and returns the keys of its pages.
pub(crate) fn check(history: &Collections, record: &Record, key: &Key) -> Result<BTreeSet<Key>, String> {
    let partition = record.partition_of(history.keyspace, key);
    let keys = PageKeys::new(key, partition);
    let mut unvisited = Vec::from_iter(history.decided.get(key).and_then(|root| root.backing()?.tree));
    let mut used = BTreeSet::new();
    while let Some(reference) = unvisited.pop() {
        let page_key = keys.key(reference.id);
        let stored = history.decided.get(&page_key).and_then(Register::entry);
        let page = stored.and_then(|entry| Page::decode(reference.id.flush, entry.value.render()));
        let page = page.filter(|page| page.reference() == reference);
        unvisited.extend(
            page.ok_or_else(|| format!("the decided tree of {key} lacks {reference:?}"))?.references(),
        );
        if record.partition_of(history.keyspace, &page_key) != partition {
            return Err(format!("a page of {key} is in another partition"));
        }
        used.insert(page_key);
    }
    Ok(used)
}

/// Checks a page that a replica is about to delete.
pub(crate) fn check_delete<'a>(
    page: &Key,
    mut trees: impl Iterator<Item = (&'a Key, &'a BTreeSet<Key>)>,
) -> Result<(), String> {
    match trees.find(|(_, used)| used.contains(page)) {
        Some((key, _)) => Err(format!("a page of the decided tree of {key} is deleted")),
        None => Ok(()),
    }
}
