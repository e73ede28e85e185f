//! The two [catalogues](anser_storage::catalogue) of a store, each in a small sled database.

mod database;
#[cfg(test)]
mod tests;

use crate::probes::DiskProbes;
use crate::sled_trees::database::SledDatabase;
use crate::sled_trees::errors::failed;
use anser_storage::catalogue::{CATALOGUES, CatalogueFault, CataloguePair};
use anser_storage::store::{Manifest, StoreError};
use anser_storage::volume::VolumeChange;
use database::CatalogueDatabases;
use std::path::Path;
use std::sync::Arc;

/// A [`CataloguePair`] with its databases. Call [`Catalogues::repair`] before changing anything in the store.
#[derive(Debug)]
pub(crate) struct Catalogues {
    pub pair: CataloguePair,
    databases: CatalogueDatabases,
}

impl Catalogues {
    /// The catalogues of a store without volumes. Does not access the disk.
    pub fn new(store: &Path, manifest: &Manifest, probes: &DiskProbes) -> Result<Catalogues, StoreError> {
        Ok(Catalogues {
            pair: CataloguePair::new(manifest)?,
            databases: CatalogueDatabases::new(store, probes),
        })
    }

    /// Whether a store has the file of either catalogue.
    pub fn exist(store: &Path) -> bool {
        CATALOGUES.iter().any(|name| store.join(name).join("db").exists())
    }

    /// Reads the newest valid catalogue that has at least `changes_min` commits.
    pub fn open(store: &Path, changes_min: u64, probes: &DiskProbes) -> Result<Catalogues, StoreError> {
        let mut databases = CatalogueDatabases::new(store, probes);
        let pair = CataloguePair::open(&mut databases, changes_min)?;
        Ok(Catalogues { pair, databases })
    }

    /// Writes each catalogue that does not hold the current state.
    pub fn repair(&mut self) -> Result<(), StoreError> {
        for CatalogueFault { name, error } in self.pair.faults() {
            self.databases.report_damage(name, error);
        }
        self.databases.remove_leftovers().map_err(failed)?;
        self.pair.repair(&mut self.databases)
    }

    /// Durably records a manifest and its volumes in both catalogues.
    pub fn commit(&mut self, manifest: &Manifest, change: &VolumeChange) -> Result<(), StoreError> {
        self.pair.commit(&mut self.databases, manifest, change)
    }

    /// The sled databases of the open catalogues.
    pub fn databases(&self) -> Vec<Arc<SledDatabase>> {
        self.databases.all()
    }
}
