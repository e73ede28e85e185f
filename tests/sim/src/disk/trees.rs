//! An in-memory [`TreeStore`] with the crash semantics of a disk: synced changes survive, as does a prefix of
//! the unsynced ones. Also simulates corruption, snapshots and a full disk.

use anser_storage::store::{StoreError, TreeName, TreeStore, VALUE_BYTES_MAX, Visit};
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// One ordered tree. Log segments have dense, preallocated keys, for which a list is ten times as fast as a
/// map.
#[derive(Clone, Debug)]
pub(super) enum Tree {
    Map(BTreeMap<Vec<u8>, Bytes>),
    List(Vec<Option<Bytes>>),
}

/// The list index of a log key.
fn index(key: &[u8]) -> usize {
    let sequence = key.try_into().map(u64::from_be_bytes).expect("a log key is a sequence number");
    usize::try_from(sequence).expect("a segment is short")
}

impl Tree {
    fn new(name: TreeName) -> Tree {
        match name {
            TreeName::Log(_) => Tree::List(Vec::new()),
            TreeName::Manifest | TreeName::Slots | TreeName::Table(_) => Tree::Map(BTreeMap::new()),
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Bytes> {
        match self {
            Tree::Map(map) => map.get(key),
            Tree::List(list) => list.get(index(key))?.as_ref(),
        }
    }

    /// Sets or removes a key, and returns its previous value.
    pub(super) fn set(&mut self, key: &[u8], value: Option<Bytes>) -> Option<Bytes> {
        match (self, value) {
            (Tree::Map(map), Some(value)) => map.insert(key.to_vec(), value),
            (Tree::Map(map), None) => map.remove(key),
            (Tree::List(list), value) => {
                let index = index(key);
                if list.len() <= index {
                    list.resize(index + 1, None);
                }
                let before = std::mem::replace(&mut list[index], value);
                while list.last().is_some_and(Option::is_none) {
                    list.pop();
                }
                before
            }
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Tree::Map(map) => map.is_empty(),
            Tree::List(list) => list.is_empty(),
        }
    }

    pub(super) fn walk(&self, visit: &mut Visit<'_>) -> ControlFlow<()> {
        match self {
            Tree::Map(map) => map.iter().try_for_each(|(key, value)| visit(key, value)),
            Tree::List(list) => (0_u64..).zip(list).try_for_each(|(key, value)| match value {
                Some(value) => visit(&key.to_be_bytes(), value),
                None => ControlFlow::Continue(()),
            }),
        }
    }
}

/// The undo record of an unsynced change.
#[derive(Clone, Debug)]
enum Undo {
    Key(TreeName, Vec<u8>, Option<Bytes>),
    /// A key of a log segment.
    Sequence(u64, [u8; 8], Option<Bytes>),
    /// Consecutive preallocated keys of a new segment, starting at this index.
    LaidOut(u64, usize),
    Tree(TreeName, Tree),
}

impl Undo {
    /// The changed key, if the change affected exactly one.
    fn key(&self) -> Option<(TreeName, Vec<u8>)> {
        match self {
            Undo::Key(name, key, _) => Some((*name, key.clone())),
            Undo::Sequence(segment, key, _) => Some((TreeName::Log(*segment), key.to_vec())),
            Undo::LaidOut(..) | Undo::Tree(..) => None,
        }
    }
}

pub(super) type TreeContents = BTreeMap<TreeName, Tree>;

/// Reverts changes, newest first.
fn revert(content: &mut TreeContents, undos: impl DoubleEndedIterator<Item = Undo>) {
    for undo in undos.rev() {
        match undo {
            Undo::Key(name, key, before) => restore(content, name, &key, before),
            Undo::Sequence(segment, key, before) => restore(content, TreeName::Log(segment), &key, before),
            Undo::LaidOut(segment, from) => {
                let name = TreeName::Log(segment);
                if let Some(Tree::List(list)) = content.get_mut(&name) {
                    list.truncate(from);
                    if list.is_empty() {
                        content.remove(&name);
                    }
                }
            }
            Undo::Tree(name, tree) => {
                content.insert(name, tree);
            }
        }
    }
}

/// The simulated free space of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FreeSpace {
    /// No limit.
    #[default]
    Plenty,
    /// This many more puts succeed; later ones fail.
    Keys(u32),
    /// Puts succeed, and syncs fail.
    NoSync,
}

/// A snapshot of all trees.
#[derive(Clone, Debug)]
pub(crate) struct Image(TreeContents);

/// Restores a key's previous value, and removes the tree if it becomes empty.
fn restore(content: &mut TreeContents, name: TreeName, key: &[u8], before: Option<Bytes>) {
    let gone = before.is_none();
    let tree = content.entry(name).or_insert_with(|| Tree::new(name));
    tree.set(key, before);
    if gone && tree.is_empty() {
        content.remove(&name);
    }
}

/// The trees of one database.
#[derive(Debug, Default)]
pub(crate) struct SimTrees {
    pub(super) content: RefCell<TreeContents>,
    /// Changes since the last sync, oldest first.
    unsynced: RefCell<Vec<Undo>>,
    /// Whether syncs report success without doing anything.
    lies: Cell<bool>,
    space: Cell<FreeSpace>,
    /// The original content of each corrupted value.
    pub(super) originals: RefCell<BTreeMap<(TreeName, Vec<u8>), Bytes>>,
}

impl SimTrees {
    /// The number of changes that a crash may revert.
    pub fn unsynced(&self) -> usize {
        self.unsynced.borrow().len()
    }

    /// Simulates a crash, which the oldest `kept` unsynced changes survive.
    pub fn crash(&self, kept: usize) {
        let lost = self.unsynced.take().split_off(kept);
        let mut originals = self.originals.borrow_mut();
        for key in lost.iter().filter_map(Undo::key) {
            originals.remove(&key);
        }
        revert(&mut self.content.borrow_mut(), lost.into_iter());
    }

    /// Makes all later syncs report success without doing anything.
    pub fn lie(&self) {
        self.lies.set(true);
    }

    pub fn is_lying(&self) -> bool {
        self.lies.get()
    }

    /// All values in a row, as the file of a database holds them.
    pub fn raw_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for tree in self.content.borrow().values() {
            let _ = tree.walk(&mut |_, value| {
                bytes.extend_from_slice(value);
                ControlFlow::Continue(())
            });
        }
        bytes
    }

    pub fn set_free_space(&self, space: FreeSpace) {
        self.space.set(space);
    }

    /// Whether free space is unlimited.
    pub fn has_space(&self) -> bool {
        self.space.get() == FreeSpace::Plenty
    }

    /// Takes a snapshot of the data that would survive a power loss now.
    pub fn image(&self) -> Image {
        let mut content = self.content.borrow().clone();
        revert(&mut content, self.unsynced.borrow().iter().cloned());
        Image(content)
    }

    /// Restores a snapshot.
    pub fn restore(&self, image: Image) {
        *self.content.borrow_mut() = image.0;
        self.unsynced.borrow_mut().clear();
        self.originals.borrow_mut().clear();
    }

    fn set(&self, name: TreeName, key: &[u8], value: Option<Bytes>) {
        let mut content = self.content.borrow_mut();
        let tree = content.entry(name).or_insert_with(|| Tree::new(name));
        let mut unsynced = self.unsynced.borrow_mut();
        if let (TreeName::Log(segment), Tree::List(list), Some(value)) = (name, &mut *tree, &value)
            && value.is_empty()
            && list.len() == index(key)
        {
            match unsynced.last() {
                Some(Undo::LaidOut(last, _)) if *last == segment => {}
                Some(_) | None => unsynced.push(Undo::LaidOut(segment, list.len())),
            }
            list.push(Some(Bytes::new()));
            return;
        }
        let before = tree.set(key, value);
        let undo = match (name, key.try_into()) {
            (TreeName::Log(segment), Ok(key)) => Undo::Sequence(segment, key, before),
            _ => Undo::Key(name, key.to_vec(), before),
        };
        unsynced.push(undo);
        let mut originals = self.originals.borrow_mut();
        if !originals.is_empty() {
            originals.remove(&(name, key.to_vec()));
        }
    }

    /// Uses up the space of one put, or fails if the disk is full.
    fn use_space(&self) -> Result<(), StoreError> {
        match self.space.get() {
            FreeSpace::Plenty | FreeSpace::NoSync => Ok(()),
            FreeSpace::Keys(0) => Err(StoreError::Failed("no space left".to_owned())),
            FreeSpace::Keys(left) => {
                self.space.set(FreeSpace::Keys(left - 1));
                Ok(())
            }
        }
    }
}

impl TreeStore for SimTrees {
    fn get(&self, tree: TreeName, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.content.borrow().get(&tree).and_then(|tree| tree.get(key)).cloned())
    }

    fn put(&self, tree: TreeName, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        if value.len() > VALUE_BYTES_MAX {
            return Err(StoreError::Failed(format!("a value of {} bytes for {tree}", value.len())));
        }
        self.use_space()?;
        self.set(tree, key, Some(Bytes::copy_from_slice(value)));
        Ok(())
    }

    fn remove(&self, tree: TreeName, key: &[u8]) -> Result<(), StoreError> {
        if self.content.borrow().contains_key(&tree) {
            self.set(tree, key, None);
        }
        Ok(())
    }

    fn walk(&self, tree: TreeName, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        if let Some(tree) = self.content.borrow().get(&tree) {
            // A visitor that stops early is not an error.
            let _ = tree.walk(visit);
        }
        Ok(())
    }

    fn names(&self) -> Result<Vec<TreeName>, StoreError> {
        Ok(self.content.borrow().keys().copied().collect())
    }

    fn drop_tree(&self, tree: TreeName) -> Result<(), StoreError> {
        if let Some(before) = self.content.borrow_mut().remove(&tree) {
            self.unsynced.borrow_mut().push(Undo::Tree(tree, before));
            self.originals.borrow_mut().retain(|(name, _), _| *name != tree);
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), StoreError> {
        if self.space.get() == FreeSpace::NoSync {
            return Err(StoreError::Failed("no space left".to_owned()));
        }
        if !self.lies.get() {
            self.unsynced.borrow_mut().clear();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_storage::conformance::trees::{TreeStoreFixture, check};

    /// Counts crashes, so that each keeps a different number of changes.
    #[derive(Default)]
    struct Simulated(usize);

    impl TreeStoreFixture for Simulated {
        type Trees = SimTrees;

        fn fresh(&mut self) -> SimTrees {
            SimTrees::default()
        }

        fn reopened(&mut self, trees: SimTrees) -> SimTrees {
            assert_eq!(trees.unsynced(), 0);
            trees
        }

        fn killed(&mut self, trees: SimTrees) -> SimTrees {
            self.0 += 1;
            trees.crash(self.0 % (trees.unsynced() + 1));
            trees
        }
    }

    #[test]
    fn simulated_trees_pass_the_conformance_suite() {
        check(&mut Simulated::default());
    }

    const LOG: TreeName = TreeName::Log(1);
    const KEYS: [[u8; 8]; 2] = [[0; 8], [0, 0, 0, 0, 0, 0, 0, 1]];

    #[test]
    fn crash_keeps_synced_changes_and_a_prefix_of_the_rest() {
        let trees = SimTrees::default();
        trees.put(LOG, &KEYS[0], b"1").unwrap();
        trees.sync().unwrap();
        trees.put(LOG, &KEYS[0], b"2").unwrap();
        trees.put(LOG, &KEYS[1], b"1").unwrap();
        trees.put(TreeName::Slots, b"c", b"1").unwrap();
        trees.drop_tree(LOG).unwrap();
        trees.crash(1);
        assert_eq!(trees.get(LOG, &KEYS[0]).unwrap().unwrap(), "2");
        assert_eq!((trees.get(LOG, &KEYS[1]).unwrap(), trees.names().unwrap()), (None, vec![LOG]));
        assert_eq!(trees.unsynced(), 0);
    }

    #[test]
    fn crash_reverts_preallocation_and_snapshot_has_only_synced_changes() {
        let trees = SimTrees::default();
        trees.put(TreeName::Slots, b"c", b"1").unwrap();
        trees.sync().unwrap();
        KEYS.iter().for_each(|key| trees.put(LOG, key, b"").unwrap());
        trees.put(LOG, &KEYS[1], b"1").unwrap();
        assert_eq!(trees.unsynced(), 2);
        let image = trees.image();
        trees.crash(1);
        assert_eq!(trees.get(LOG, &KEYS[1]).unwrap().unwrap(), "");
        trees.restore(image);
        assert_eq!(trees.names().unwrap(), [TreeName::Slots]);
    }

    #[test]
    fn full_disk_refuses_writes_or_syncs() {
        let trees = SimTrees::default();
        trees.set_free_space(FreeSpace::Keys(1));
        assert!(trees.put(LOG, &KEYS[0], b"1").is_ok() && trees.put(LOG, &KEYS[1], b"1").is_err());
        trees.set_free_space(FreeSpace::NoSync);
        assert!(trees.put(LOG, &KEYS[1], b"1").is_ok() && trees.sync().is_err());
        trees.set_free_space(FreeSpace::Plenty);
        assert!(trees.sync().is_ok());
    }
}
