//! I-80: a watch reports exactly the differences between consecutive reads at its consistency level. The
//! reported revisions of a linearizable key never go back.
//!
//! Checks that every report of a watch is the result of a read at its level. In a linearizable keyspace, a
//! key's revisions never decrease.
//!
//! After each read, the reports so far must add up to its result. The read itself is checked as for a scan.

use super::scans_are_complete::PageContents;
use crate::oracle::Oracle;
use anser_proto::client::ShownVersion;
use anser_proto::drivers::watch::KeyDifference;
use std::collections::BTreeMap;

/// An application's knowledge of its watched keys, by slot.
#[derive(Debug, Default)]
pub(crate) struct Reported {
    states: BTreeMap<usize, Vec<ShownVersion>>,
    /// The last revision of each register, which outlasts its removal.
    revisions: BTreeMap<usize, u64>,
}

impl Reported {
    /// The last reported versions of a key.
    pub fn versions(&self, slot: usize) -> &[ShownVersion] {
        self.states.get(&slot).map_or(&[], Vec::as_slice)
    }
}

/// Checks and records the reports that a read has caused.
pub(crate) fn check(
    oracle: &Oracle,
    reported: &mut Reported,
    read: &PageContents,
    reports: &[KeyDifference],
) -> Result<(), String> {
    for KeyDifference { key, versions } in reports {
        let Some(&(slot, _)) = read.iter().find(|(slot, _)| oracle.slots[*slot].key == *key) else {
            return Err(format!("a watch reported {key}, which its read did not cover"));
        };
        if reported.states.insert(slot, versions.clone()).as_ref() == Some(versions) {
            return Err(format!("a watch reported the same state of {key} twice"));
        }
        if let Some(version) = versions.first()
            && oracle.slots[slot].is_register
        {
            let revision = version.dot.counter;
            let previous = reported.revisions.insert(slot, revision);
            if previous > Some(revision) {
                return Err(format!("a watch reported revision {revision} of {key} after {previous:?}"));
            }
        }
    }
    match read.iter().find(|(slot, versions)| reported.versions(*slot) != versions) {
        None => Ok(()),
        Some((slot, versions)) => {
            let last = reported.versions(*slot);
            Err(format!("a watch read {versions:?} for key {slot}, but has reported {last:?}"))
        }
    }
}
