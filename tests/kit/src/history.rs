//! Records the writes to numbered keys, and decides which versions a read of each key may return.
//!
//! Invariant: a read passes only if every version that it returns was written and did not fail, and the
//! newest of them was not overwritten before the read began. Concurrent writes of a key may take effect in
//! any order. It stores no values: a workload derives each value from its key and version.

use std::collections::BTreeSet;

/// The writes to keys that are numbered from 0.
#[derive(Debug, Default)]
pub struct History {
    keys: Vec<Versions>,
    failed: BTreeSet<Write>,
}

/// The writes to one key. Versions count from 1; version 0 is the absent key.
#[derive(Clone, Copy, Debug, Default)]
struct Versions {
    newest: u32,
    /// Writes that have begun and have no recorded outcome. They may take effect at any time.
    pending: u32,
    /// The first of the latest series of overlapping writes.
    series: u32,
    /// The oldest version that may still be read.
    floor: u32,
}

/// A write that has begun.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Write {
    key: u64,
    pub version: u32,
}

/// A read that has begun.
pub struct Read {
    pub key: u64,
    floor: u32,
}

/// The outcome of a write.
#[derive(Clone, Copy, Debug)]
pub enum Outcome {
    /// It has taken effect.
    Acknowledged,
    /// It may take effect, but must not replace a later write.
    Unknown,
    /// It must never take effect.
    Failed,
}

impl History {
    /// The number of keys, which is also the next unused key.
    pub fn keys(&self) -> u64 {
        self.keys.len() as u64
    }

    /// Whether any write of a key has been acknowledged.
    pub fn is_acknowledged(&self, key: u64) -> bool {
        self.keys[key as usize].floor > 0
    }

    /// Begins a write of a key's next version.
    pub fn write(&mut self, key: u64) -> Write {
        if self.keys() <= key {
            self.keys.resize(key as usize + 1, Versions::default());
        }
        let versions = &mut self.keys[key as usize];
        versions.newest += 1;
        if versions.pending == 0 {
            versions.series = versions.newest;
        }
        versions.pending += 1;
        Write { key, version: versions.newest }
    }

    /// Records the outcome of a write.
    pub fn finish(&mut self, write: Write, outcome: Outcome) {
        let versions = &mut self.keys[write.key as usize];
        versions.pending -= 1;
        match outcome {
            Outcome::Acknowledged => versions.floor = versions.series,
            Outcome::Unknown => {}
            Outcome::Failed => _ = self.failed.insert(write),
        }
    }

    /// Begins a read.
    pub fn read(&self, key: u64) -> Read {
        Read { key, floor: self.keys[key as usize].floor }
    }

    /// Checks the versions that a read has returned: none for an absent key, and several for siblings.
    pub fn check(&self, Read { key, floor }: Read, found: &[u32]) -> Result<(), String> {
        let newest = self.keys[key as usize].newest;
        let may_exist =
            |version| (1..=newest).contains(&version) && !self.failed.contains(&Write { key, version });
        if let Some(version) = found.iter().find(|version| !may_exist(**version)) {
            Err(format!("key {key} has version {version}, whose write failed or never began"))
        } else if found.len() > newest as usize {
            Err(format!("key {key} has versions {found:?} after {newest} writes"))
        } else if found.iter().copied().max().unwrap_or(0) < floor {
            Err(format!("key {key} has versions {found:?} instead of {floor} to {newest}"))
        } else {
            Ok(())
        }
    }
}
