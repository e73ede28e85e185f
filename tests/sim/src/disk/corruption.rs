//! Corrupts stored values by flipping a bit or zeroing a range. Keeps the original values, to detect corrupt
//! data that is accepted as valid.

use super::trees::SimTrees;
use crate::rng::SimRng;
use anser_storage::store::{StoreError, TreeName, TreeStore, Visit};
use bytes::Bytes;
use std::ops::ControlFlow;

/// Probability, per million, that corruption zeroes a range.
const ZEROES: u64 = 300_000;
/// Maximum length of a zeroed range, in bytes.
const ZEROES_MAX: usize = 64;

impl SimTrees {
    /// Corrupts a random value in the selected trees. Returns its location, or `None` if they have no value.
    pub fn corrupt(
        &self,
        rng: &mut SimRng,
        is_selected: impl Fn(TreeName) -> bool,
    ) -> Option<(TreeName, Vec<u8>)> {
        let content = self.content.borrow();
        let mut values: Vec<(TreeName, Vec<u8>)> = Vec::new();
        for (name, tree) in content.iter().filter(|(name, _)| is_selected(**name)) {
            let _ = tree.walk(&mut |key, value| {
                if !value.is_empty() {
                    values.push((*name, key.to_vec()));
                }
                ControlFlow::Continue(())
            });
        }
        if values.is_empty() {
            return None;
        }
        let (name, key) = values.swap_remove(rng.index(values.len()));
        let written = content.get(&name)?.get(&key)?.clone();
        drop(content);
        let mut value = written.to_vec();
        let from = rng.index(value.len());
        let bit = rng.below(8);
        if rng.chance(ZEROES) {
            let to = value.len().min(from + 1 + rng.index(ZEROES_MAX));
            value[from..to].fill(0);
        }
        if value == written {
            value[from] ^= 1 << bit;
        }
        self.damage(name, &key, value.into());
        Some((name, key))
    }

    /// Replaces an existing value with a damaged one.
    pub fn damage(&self, name: TreeName, key: &[u8], value: Bytes) {
        let written = self.content.borrow_mut().get_mut(&name).and_then(|tree| tree.set(key, Some(value)));
        let written = written.expect("the value exists");
        self.originals.borrow_mut().entry((name, key.to_vec())).or_insert(written);
    }

    /// Gives every damaged value its original content back.
    pub fn undo_damage(&self) {
        let mut content = self.content.borrow_mut();
        for ((name, key), written) in self.originals.take() {
            content.get_mut(&name).expect("the tree exists").set(&key, Some(written));
        }
    }

    /// A view of the trees without their corruption.
    pub fn originals(&self) -> AsWritten<'_> {
        AsWritten(self)
    }

    /// A view of the trees without their corruption, or `None` if nothing is corrupt.
    pub fn as_written(&self) -> Option<AsWritten<'_>> {
        (!self.originals.borrow().is_empty()).then_some(AsWritten(self))
    }
}

/// The trees as they were written, before any corruption.
pub(crate) struct AsWritten<'a>(&'a SimTrees);

impl AsWritten<'_> {
    fn written(&self, tree: TreeName, key: &[u8]) -> Option<Bytes> {
        self.0.originals.borrow().get(&(tree, key.to_vec())).cloned()
    }
}

impl TreeStore for AsWritten<'_> {
    fn get(&self, tree: TreeName, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.written(tree, key).map_or_else(|| self.0.get(tree, key), |value| Ok(Some(value)))
    }

    fn put(&self, tree: TreeName, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.0.put(tree, key, value)
    }

    fn remove(&self, tree: TreeName, key: &[u8]) -> Result<(), StoreError> {
        self.0.remove(tree, key)
    }

    fn walk(&self, tree: TreeName, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.0.walk(tree, &mut |key, value| match self.written(tree, key) {
            Some(written) => visit(key, &written),
            None => visit(key, value),
        })
    }

    fn names(&self) -> Result<Vec<TreeName>, StoreError> {
        self.0.names()
    }

    fn drop_tree(&self, tree: TreeName) -> Result<(), StoreError> {
        self.0.drop_tree(tree)
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.0.sync()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: TreeName = TreeName::Log(1);
    const KEY: [u8; 8] = [0; 8];

    #[test]
    fn corruption_changes_reads_but_keeps_the_original() {
        let mut rng = SimRng::new(1, "damage");
        let trees = SimTrees::default();
        trees.put(LOG, &KEY, &[0; 9]).unwrap();
        assert!(trees.as_written().is_none());
        trees.corrupt(&mut rng, |_| true).unwrap();
        assert_ne!(trees.get(LOG, &KEY).unwrap().unwrap(), [0; 9][..]);
        assert_eq!(trees.as_written().unwrap().get(LOG, &KEY).unwrap().unwrap(), [0; 9][..]);
        trees.put(LOG, &KEY, b"1").unwrap();
        assert!(trees.as_written().is_none());
        // A crash discards unsynced values, corrupt or not.
        trees.corrupt(&mut rng, |_| true).unwrap();
        trees.crash(0);
        assert!(trees.as_written().is_none());
    }
}
