//! The catalogue: the manifest and the row maps of the volumes, kept twice, in two small sled databases.
//!
//! Every commit is written and synced to one catalogue and then to the other. Nothing acts on a commit before
//! both have it, so either catalogue alone is enough to open the store.
//!
//! Invariant: both catalogues hold the same state before the first commit, and before any volume is deleted.
//!
//! Deliberately absent: merging two damaged catalogues.

mod contents;
mod database;
pub(crate) mod records;
#[cfg(test)]
mod tests;

pub(crate) use contents::{Contents, TableSizes};

use crate::durable::{remove_dir_if_exists, sync_dir};
use crate::probes::Probes;
use crate::sled_trees::database::Database;
use crate::sled_trees::errors::failed;
use crate::volumes::VolumeChange;
use anser_storage::store::{Manifest, StoreError};
use database::Catalogue;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

const LOG_TARGET: &str = "anser_node::disk::catalogue";
/// The subdirectories of the catalogues within the store, in the order of writing.
pub(crate) const CATALOGUES: [&str; 2] = ["catalogue-a", "catalogue-b"];
/// A catalogue is rewritten once its file exceeds this multiple of its records, plus [`SPARE_BYTES`]. sled
/// keeps a record of every leaf that it has freed, and a start may have to read the whole file.
const GROWTH_FACTOR_MAX: u64 = 8;
const SPARE_BYTES: u64 = 16 << 20;
/// The time allowed for loading a catalogue, plus one second per [`LOAD_BYTES_A_SECOND_MIN`] of its file.
const LOAD_TIMEOUT_MIN: Duration = Duration::from_secs(60);
const LOAD_BYTES_A_SECOND_MIN: u64 = 1 << 20;

/// A catalogue that could not be used.
#[derive(Clone, Debug)]
pub(crate) struct CatalogueFault {
    pub name: &'static str,
    pub error: StoreError,
}

/// Both catalogues of a store.
#[derive(Debug)]
pub(crate) struct Catalogues {
    store: PathBuf,
    probes: Probes,
    /// A catalogue is absent unless it is known to hold `contents`.
    open: BTreeMap<&'static str, Catalogue>,
    contents: Contents,
    faults: Vec<CatalogueFault>,
}

/// Loads a catalogue on a thread that is abandoned after a timeout, because corruption can make sled hang.
fn load(dir: PathBuf, probes: Probes) -> Result<(Catalogue, Contents), StoreError> {
    let file_bytes = std::fs::metadata(dir.join("db")).map_or(0, |file| file.len());
    let timeout = LOAD_TIMEOUT_MIN + Duration::from_secs(file_bytes / LOAD_BYTES_A_SECOND_MIN);
    let (sender, loaded) = mpsc::channel();
    let body = move || drop(sender.send(Catalogue::load(&dir, &probes)));
    std::thread::Builder::new().name("anser-catalogue".into()).spawn(body).map_err(failed)?;
    let timed_out = |_| StoreError::Unreadable(format!("no response for {} s", timeout.as_secs()));
    loaded.recv_timeout(timeout).map_err(timed_out)?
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

impl Catalogues {
    /// Durably creates both catalogues, with a manifest whose tables all await the migration.
    pub fn create(store: &Path, manifest: &Manifest, probes: &Probes) -> Result<Catalogues, StoreError> {
        let mut catalogues = Catalogues {
            store: store.to_path_buf(),
            probes: probes.clone(),
            open: BTreeMap::new(),
            contents: Contents::new(manifest, BTreeMap::new()).map_err(failed)?,
            faults: Vec::new(),
        };
        catalogues.repair()?;
        Ok(catalogues)
    }

    /// Reads the newest valid catalogue that has at least `changes_min` commits. Call
    /// [`Catalogues::repair`] before changing anything in the store.
    pub fn open(store: &Path, changes_min: u64, probes: &Probes) -> Result<Catalogues, StoreError> {
        let mut valid = Vec::new();
        let mut faults = Vec::new();
        for name in CATALOGUES {
            match load(store.join(name), probes.clone()) {
                Ok((_, contents)) if contents.root.changes < changes_min => {
                    let changes = contents.root.changes;
                    let reason = format!("it was rolled back from change {changes_min} to change {changes}");
                    faults.push(CatalogueFault { name, error: StoreError::Corrupt(reason) });
                }
                Ok((catalogue, contents)) => valid.push((name, catalogue, contents)),
                Err(error) => faults.push(CatalogueFault { name, error }),
            }
        }
        valid.sort_by_key(|(_, _, contents)| contents.root.changes);
        let Some((name, newest, contents)) = valid.pop() else { return Err(unusable(&faults)) };
        let mut open = BTreeMap::from([(name, newest)]);
        for (name, catalogue, other) in valid {
            if other.root == contents.root {
                open.insert(name, catalogue);
            }
        }
        Ok(Catalogues { store: store.to_path_buf(), probes: probes.clone(), open, contents, faults })
    }

    /// The catalogues that were found damaged. One that a crash has left a commit behind is not.
    pub fn faults(&self) -> &[CatalogueFault] {
        &self.faults
    }

    /// Rewrites each catalogue that does not hold the current state.
    pub fn repair(&mut self) -> Result<(), StoreError> {
        for CatalogueFault { name, error } in self.faults.drain(..) {
            tracing::warn!(
                target: LOG_TARGET,
                "{name} is unusable ({error}); rewriting it from the other catalogue; check the disk if this recurs"
            );
        }
        // A killed process may have left a rename that is not durable yet.
        sync_dir(&self.store).map_err(failed)?;
        for name in CATALOGUES {
            let dir = self.store.join(name);
            remove_dir_if_exists(&dir.with_extension("new")).map_err(failed)?;
            if !self.open.contains_key(name) {
                self.open.insert(name, Catalogue::create(&dir, &self.contents, &self.probes)?);
            }
        }
        Ok(())
    }

    /// The state as of the last commit.
    pub fn contents(&self) -> &Contents {
        &self.contents
    }

    /// Durably records a manifest and its volumes in both catalogues. After an error, the next start may find
    /// either state, and no further commit succeeds.
    pub fn commit(&mut self, manifest: &Manifest, change: &VolumeChange) -> Result<(), StoreError> {
        if self.open.len() < CATALOGUES.len() {
            return Err(failed("an earlier write to the catalogue failed"));
        }
        let next = self.contents.after(manifest, change)?;
        let file_bytes_max = next.bytes() * GROWTH_FACTOR_MAX + SPARE_BYTES;
        for (name, catalogue) in std::mem::take(&mut self.open) {
            let committed = if catalogue.trees.database().bytes_on_disk() > file_bytes_max {
                drop(catalogue);
                Catalogue::create(&self.store.join(name), &next, &self.probes)?
            } else {
                let written = catalogue.commit(&self.contents.volumes, &next);
                written.inspect_err(|_| catalogue.trees.database().disable_writes())?;
                catalogue
            };
            self.open.insert(name, committed);
        }
        self.contents = next;
        Ok(())
    }

    /// The sled databases of the open catalogues.
    pub fn databases(&self) -> impl Iterator<Item = Arc<Database>> {
        self.open.values().map(|catalogue| catalogue.trees.database())
    }
}
