//! The catalogue: the manifest and the row maps of the volumes. A store keeps it twice.
//!
//! Every commit is written and synced to one catalogue and then to the other. Nothing acts on a commit before
//! both have it, so either catalogue alone is enough to open the store.
//!
//! Invariant: both catalogues hold the same state before the first commit, and before any volume is deleted.
//!
//! Deliberately absent: their databases, which are a disk's [`CatalogueStore`]; and merging two damaged
//! catalogues.

mod contents;
pub(crate) mod records;
#[cfg(test)]
pub(crate) mod tests;
pub mod tree;

pub use contents::{CatalogueContents, TableSizes};

use crate::store::{Manifest, StoreError};
use crate::volume::VolumeChange;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

/// The names of the catalogues, in the order of writing.
pub const CATALOGUES: [&str; 2] = ["catalogue-a", "catalogue-b"];

/// The databases of both catalogues. Each holds the records of [`tree`].
pub trait CatalogueStore {
    /// Opens a catalogue, and reads and verifies all its records.
    fn load(&mut self, name: &'static str) -> Result<CatalogueContents, StoreError>;
    /// Durably puts a new catalogue in the place of whatever has its name.
    fn replace(&mut self, name: &'static str, contents: &CatalogueContents) -> Result<(), StoreError>;
    /// Durably changes a catalogue that holds `current`, so that it holds `next`.
    fn update(
        &mut self,
        name: &'static str,
        current: &CatalogueContents,
        next: &CatalogueContents,
    ) -> Result<(), StoreError>;
}

/// A catalogue that could not be used.
#[derive(Clone, Debug)]
pub struct CatalogueFault {
    /// One of [`CATALOGUES`].
    pub name: &'static str,
    /// The reason.
    pub error: StoreError,
}

/// The state of both catalogues of a store.
#[derive(Debug)]
pub struct CataloguePair {
    contents: CatalogueContents,
    /// The catalogues that are not known to hold `contents`.
    outdated: Vec<&'static str>,
    faults: Vec<CatalogueFault>,
}

/// The error if no catalogue is usable. It is corruption only if both are corrupt, since a retry may read
/// one otherwise.
fn unusable(faults: &[CatalogueFault]) -> StoreError {
    let described = faults.iter().map(|fault| format!("{}: {}", fault.name, fault.error));
    let reason = format!("no catalogue is usable ({})", Vec::from_iter(described).join("; "));
    let errors = || faults.iter().map(|fault| &fault.error);
    if errors().all(|error| matches!(error, StoreError::Corrupt(_))) {
        StoreError::Corrupt(reason)
    } else if errors().any(|error| matches!(error, StoreError::Unreadable(_))) {
        StoreError::Unreadable(reason)
    } else {
        StoreError::Failed(reason)
    }
}

impl CataloguePair {
    /// The catalogues of a store without volumes: any tables of the manifest await the migration. They exist
    /// only after [`CataloguePair::repair`].
    pub fn new(manifest: &Manifest) -> Result<CataloguePair, StoreError> {
        let contents = CatalogueContents::new(manifest, BTreeMap::new()).map_err(StoreError::Failed)?;
        Ok(CataloguePair { contents, outdated: CATALOGUES.into(), faults: Vec::new() })
    }

    /// Reads the newest valid catalogue that has at least `changes_min` commits. Call
    /// [`CataloguePair::repair`] before changing anything in the store.
    pub fn open(store: &mut impl CatalogueStore, changes_min: u64) -> Result<CataloguePair, StoreError> {
        let mut valid = Vec::new();
        let mut faults = Vec::new();
        for name in CATALOGUES {
            match store.load(name) {
                Ok(contents) if contents.root.changes < changes_min => {
                    let changes = contents.root.changes;
                    let reason = format!("it was rolled back from change {changes_min} to change {changes}");
                    faults.push(CatalogueFault { name, error: StoreError::Corrupt(reason) });
                }
                Ok(contents) => valid.push((name, contents)),
                Err(error) => faults.push(CatalogueFault { name, error }),
            }
        }
        // The witness may lag, so the older catalogue may lack a commit that was acted on.
        valid.sort_by_key(|(_, contents)| contents.root.changes);
        let Some((_, contents)) = valid.pop() else { return Err(unusable(&faults)) };
        let mut outdated = Vec::from_iter(faults.iter().map(|fault| fault.name));
        for (name, other) in valid {
            if other.root != contents.root {
                outdated.push(name);
            }
        }
        Ok(CataloguePair { contents, outdated, faults })
    }

    /// The catalogues that were found damaged, until they are repaired. One that a crash has left a commit
    /// behind is not damaged.
    pub fn faults(&self) -> &[CatalogueFault] {
        &self.faults
    }

    /// Whether both catalogues hold the current state.
    pub fn are_equal(&self) -> bool {
        self.outdated.is_empty()
    }

    /// Rewrites each catalogue that does not hold the current state.
    pub fn repair(&mut self, store: &mut impl CatalogueStore) -> Result<(), StoreError> {
        for &name in &self.outdated {
            store.replace(name, &self.contents)?;
        }
        self.outdated.clear();
        self.faults.clear();
        Ok(())
    }

    /// The state as of the last commit.
    pub fn contents(&self) -> &CatalogueContents {
        &self.contents
    }

    /// Durably records a manifest and its volumes in both catalogues. After a failed write, the next start
    /// may find either state, and no further commit succeeds.
    pub fn commit(
        &mut self,
        store: &mut impl CatalogueStore,
        manifest: &Manifest,
        change: &VolumeChange,
    ) -> Result<(), StoreError> {
        if !self.are_equal() {
            return Err(StoreError::Failed("an earlier write to the catalogue failed".into()));
        }
        let next = self.contents.after(manifest, change)?;
        self.outdated.extend(CATALOGUES);
        // One at a time, so that a crash can interrupt the write of only one.
        for name in CATALOGUES {
            store.update(name, &self.contents, &next)?;
        }
        self.outdated.clear();
        self.contents = next;
        Ok(())
    }
}
