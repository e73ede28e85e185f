//! Temporary files of keys, and the difference of two sets of keys that need not fit in memory.
//!
//! A file that is too large is divided by the hashes of its keys, as in a Grace hash join.

use crate::backup::restore::scratch::{ScratchReader, ScratchWriter, encode};
use anser_client::Key;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Most memory for the keys that are compared at once.
pub(super) const MEMORY_BYTES_MAX: u64 = 16 << 20;
/// The memory of a key, beyond its encoding.
const OVERHEAD_BYTES: u64 = 128;
/// The number of files into which a file is divided.
const SHARES: u64 = 16;
/// Most divisions in a row. The copies of one key can never be divided.
const DEPTH_MAX: u64 = 8;

/// A key of a backup, or of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SpooledKey {
    /// The index of its target keyspace.
    pub target: usize,
    pub key: Key,
    pub is_saved: bool,
}

/// A file of keys that is being written.
pub(super) struct KeySpool {
    file: ScratchWriter,
    memory_bytes: u64,
}

impl KeySpool {
    pub fn new(scratch: &Path) -> io::Result<KeySpool> {
        Ok(KeySpool { file: ScratchWriter::new(scratch)?, memory_bytes: 0 })
    }

    pub fn add(&mut self, key: &SpooledKey) -> io::Result<()> {
        let encoded = encode(key)?;
        self.memory_bytes += OVERHEAD_BYTES + encoded.len() as u64;
        self.file.append(&encoded)
    }

    pub fn read(self) -> io::Result<ScratchReader<SpooledKey>> {
        self.file.finish()
    }

    /// Passes each key that is never marked as saved to `each`, once.
    pub fn unsaved(
        self,
        scratch: &Path,
        memory_bytes_max: u64,
        mut each: impl FnMut(SpooledKey) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut pending = vec![(self, 0)];
        while let Some((spool, depth)) = pending.pop() {
            if spool.memory_bytes > memory_bytes_max && depth < DEPTH_MAX {
                pending.extend(spool.divide(scratch, depth)?.into_iter().map(|share| (share, depth + 1)));
                continue;
            }
            let mut all: BTreeMap<(usize, Key), bool> = BTreeMap::new();
            let mut keys = spool.read()?;
            while let Some(SpooledKey { target, key, is_saved }) = keys.next()? {
                *all.entry((target, key)).or_default() |= is_saved;
            }
            for ((target, key), is_saved) in all {
                if !is_saved {
                    each(SpooledKey { target, key, is_saved })?;
                }
            }
        }
        Ok(())
    }

    fn divide(self, scratch: &Path, seed: u64) -> io::Result<Vec<KeySpool>> {
        let mut shares = (0..SHARES).map(|_| KeySpool::new(scratch)).collect::<io::Result<Vec<_>>>()?;
        let mut keys = self.read()?;
        while let Some(spooled) = keys.next()? {
            let index = xxh3_64_with_seed(spooled.key.as_bytes(), seed) % SHARES;
            let share = shares.get_mut(index as usize).ok_or_else(|| io::Error::other("no such share"))?;
            share.add(&spooled)?;
        }
        Ok(shares)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn difference_is_the_same_however_often_the_keys_are_divided() {
        let scratch = tempfile::tempdir().unwrap();
        for memory_bytes_max in [MEMORY_BYTES_MAX, 2000] {
            let mut random = fastrand::Rng::with_seed(1);
            let mut spool = KeySpool::new(scratch.path()).unwrap();
            let mut saved = BTreeSet::new();
            let mut present = BTreeSet::new();
            for _ in 0..2000 {
                let target = random.usize(..2);
                let key = Key::new(format!("key{}", random.u32(..500))).unwrap();
                let is_saved = random.bool();
                let set = if is_saved { &mut saved } else { &mut present };
                set.insert((target, key.clone()));
                spool.add(&SpooledKey { target, key, is_saved }).unwrap();
            }
            let mut found = Vec::new();
            let collect = |SpooledKey { target, key, .. }| {
                found.push((target, key));
                Ok(())
            };
            spool.unsaved(scratch.path(), memory_bytes_max, collect).unwrap();
            found.sort();
            assert!(found.len() > 100);
            assert!(found.iter().eq(present.difference(&saved)));
        }
    }
}
