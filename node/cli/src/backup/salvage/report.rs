//! The report of a salvage: what it has saved, what it could not read, and which keys are in doubt.

use crate::backup::contents::BackupContents;
use crate::output;
use anser_model::{Key, KeyspaceName};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Most keys of each kind that the JSON document names. Further ones are only counted.
const NAMED_MAX: usize = 10_000;
/// Most problems, and keys of each kind, in the text.
const PRINTED_MAX: usize = 20;

/// The reason why the backup may not have a key's latest value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Doubt {
    Unreadable,
    Truncated,
    Stale,
    Partial,
    Undecided,
}

/// Each kind, with its field in the JSON document and its description.
const DOUBTS: [(Doubt, &str, &str); 5] = [
    (Doubt::Unreadable, "unreadable", "are left out, because their values are unreadable"),
    (Doubt::Truncated, "truncated", "are collections that end at a missing page"),
    (Doubt::Stale, "stale", "may be stale, because a later write or delete may be lost"),
    (Doubt::Partial, "partial", "are from hints or incomplete replicas, and may be stale or lack elements"),
    (Doubt::Undecided, "undecided", "lack the write of a transaction whose outcome this node did not know"),
];

#[derive(Debug, Default)]
struct KeyList {
    count: usize,
    named: Vec<(KeyspaceName, Key)>,
}

/// The keys in doubt, by their reason.
#[derive(Debug, Default)]
pub(super) struct DoubtfulKeys(BTreeMap<Doubt, KeyList>);

impl DoubtfulKeys {
    pub fn add(&mut self, doubt: Doubt, keyspace: &KeyspaceName, key: &Key) {
        let list = self.0.entry(doubt).or_default();
        list.count += 1;
        if list.named.len() < NAMED_MAX {
            list.named.push((keyspace.clone(), key.clone()));
        }
    }

    /// Whether damage affects any key. An intact directory can have hints and unfinished transactions.
    pub fn has_losses(&self) -> bool {
        self.0.keys().any(|doubt| !matches!(doubt, Doubt::Partial | Doubt::Undecided))
    }
}

/// The outcome of a salvage that has written a backup.
pub(super) struct SalvageReport {
    pub contents: BackupContents,
    /// One line for each part of the directory that could not be used.
    pub problems: Vec<String>,
    pub doubtful: DoubtfulKeys,
}

impl SalvageReport {
    fn is_complete(&self) -> bool {
        self.problems.is_empty() && !self.doubtful.has_losses()
    }

    /// The document of `backup --json`, with further fields.
    pub fn json(&self, file: &Path, took: Duration) -> Value {
        let mut document = self.contents.json(file, took);
        if let Value::Object(fields) = &mut document {
            fields.insert("complete".to_owned(), self.is_complete().into());
            fields.insert("problems".to_owned(), json!(self.problems));
            let none = KeyList::default();
            for (doubt, field, _) in DOUBTS {
                let list = self.doubtful.0.get(&doubt).unwrap_or(&none);
                let keys: Vec<String> =
                    list.named.iter().map(|(keyspace, key)| format!("{keyspace}/{key}")).collect();
                fields.insert(field.to_owned(), json!({ "count": list.count, "keys": keys }));
            }
        }
        document
    }

    pub fn text(&self, took: Duration) -> String {
        let contents = &self.contents;
        let mut lines = vec![format!(
            "salvaged {} in {:.2} s{}",
            contents.totals(),
            took.as_secs_f64(),
            contents.details()
        )];
        if self.is_complete() {
            lines.push("all data in the directory was readable".to_owned());
        }
        if !self.problems.is_empty() {
            lines.push("problems:".to_owned());
            push_items(&mut lines, self.problems.iter().cloned(), self.problems.len());
        }
        for (doubt, _, description) in DOUBTS {
            let Some(list) = self.doubtful.0.get(&doubt) else { continue };
            lines.push(format!("{} keys {description}:", list.count));
            let keys = list.named.iter().map(|(keyspace, key)| format!("{keyspace}/{}", output::key(key)));
            push_items(&mut lines, keys, list.count);
        }
        if !contents.summary.unread_nodes.is_empty() {
            lines.push(
                "this is the data of one node; other members may have further keys and newer values"
                    .to_owned(),
            );
        }
        lines.join("\n")
    }
}

fn push_items(lines: &mut Vec<String>, items: impl Iterator<Item = String>, count: usize) {
    lines.extend(items.take(PRINTED_MAX).map(|item| format!("  {item}")));
    if count > PRINTED_MAX {
        lines.push(format!("  and {} more; see --json", count - PRINTED_MAX));
    }
}
