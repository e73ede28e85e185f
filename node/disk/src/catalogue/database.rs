//! The sled databases of the catalogues. Each is the subdirectory of the store with the catalogue's name.

use crate::durable::{remove_dir_if_exists, sync_dir};
use crate::probes::DiskProbes;
use crate::sled_trees::database::SledDatabase;
use crate::sled_trees::errors::{failed, guarded};
use crate::sled_trees::{SledConfig, SledTrees};
use anser_storage::catalogue::{CATALOGUES, CatalogueContents, CatalogueStore, tree};
use anser_storage::store::StoreError;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{fs, io};

const LOG_TARGET: &str = "anser_node::disk::catalogue";
const SEGMENT_BYTES: usize = 1 << 20;
/// sled's cache can be small, since the records are read only at startup.
const CACHE_BYTES: u64 = 2 << 20;
/// A catalogue is rewritten once its file exceeds this multiple of its records, plus [`SPARE_BYTES`]. sled
/// keeps a record of every leaf that it has freed, and a start may have to read the whole file.
const GROWTH_FACTOR_MAX: u64 = 8;
pub(super) const SPARE_BYTES: u64 = 16 << 20;
/// The time allowed for loading a catalogue, plus one second per [`LOAD_BYTES_A_SECOND_MIN`] of its file.
const LOAD_TIMEOUT_MIN: Duration = Duration::from_secs(60);
const LOAD_BYTES_A_SECOND_MIN: u64 = 1 << 20;

fn open(dir: &Path, probes: &DiskProbes) -> Result<SledTrees, StoreError> {
    let config =
        SledConfig { dir: dir.to_path_buf(), segment_bytes: SEGMENT_BYTES, cache_bytes: CACHE_BYTES };
    config.read_ahead()?;
    SledTrees::open(config, probes.clone())
}

fn read(dir: &Path, probes: &DiskProbes) -> Result<(SledTrees, CatalogueContents), StoreError> {
    if !dir.join("db").try_exists().map_err(failed)? {
        return Err(StoreError::Corrupt("it is missing".into()));
    }
    guarded(|| {
        let trees = open(dir, probes)?;
        let contents = tree::read(&trees)?;
        Ok((trees, contents))
    })
}

/// Reads a catalogue on a thread that is abandoned after a timeout, because corruption can make sled hang.
fn read_in_time(dir: PathBuf, probes: DiskProbes) -> Result<(SledTrees, CatalogueContents), StoreError> {
    let file_bytes = std::fs::metadata(dir.join("db")).map_or(0, |file| file.len());
    let timeout = LOAD_TIMEOUT_MIN + Duration::from_secs(file_bytes / LOAD_BYTES_A_SECOND_MIN);
    let (sender, loaded) = mpsc::channel();
    let body = move || drop(sender.send(read(&dir, &probes)));
    std::thread::Builder::new().name("anser-catalogue".into()).spawn(body).map_err(failed)?;
    let timed_out = |_| StoreError::Unreadable(format!("no response for {} s", timeout.as_secs()));
    loaded.recv_timeout(timeout).map_err(timed_out)?
}

/// The databases of both catalogues.
#[derive(Debug)]
pub(super) struct CatalogueDatabases {
    store: PathBuf,
    probes: DiskProbes,
    open: BTreeMap<&'static str, SledTrees>,
}

impl CatalogueDatabases {
    /// Does not access the disk.
    pub fn new(store: &Path, probes: &DiskProbes) -> CatalogueDatabases {
        CatalogueDatabases { store: store.to_path_buf(), probes: probes.clone(), open: BTreeMap::new() }
    }

    /// The open databases.
    pub fn all(&self) -> Vec<Arc<SledDatabase>> {
        self.open.values().map(SledTrees::database).collect()
    }

    /// Logs and counts a damaged catalogue, which is about to be replaced.
    pub fn report_damage(&self, name: &str, error: &StoreError) {
        metrics::counter!("anser_damaged_files_total", "kind" => "catalogue").increment(1);
        tracing::warn!(
            target: LOG_TARGET,
            "{} is corrupt or missing ({error}); nothing is lost, and it is written again; check the disk if \
             this recurs",
            self.store.join(name).display()
        );
    }

    /// Removes the catalogues whose creation was interrupted.
    pub fn remove_leftovers(&self) -> io::Result<()> {
        // A killed process may have left a rename that is not durable yet.
        sync_dir(&self.store)?;
        CATALOGUES
            .iter()
            .try_for_each(|name| remove_dir_if_exists(&self.store.join(name).with_extension("new")))
    }
}

impl CatalogueStore for CatalogueDatabases {
    fn load(&mut self, name: &'static str) -> Result<CatalogueContents, StoreError> {
        let (trees, contents) = read_in_time(self.store.join(name), self.probes.clone())?;
        self.open.insert(name, trees);
        Ok(contents)
    }

    /// The old database is removed only once the new one is durable.
    fn replace(&mut self, name: &'static str, contents: &CatalogueContents) -> Result<(), StoreError> {
        // sled may panic when it closes a damaged database.
        let _ignored = guarded(|| {
            self.open.remove(name);
            Ok(())
        });
        let dir = self.store.join(name);
        let new = dir.with_extension("new");
        remove_dir_if_exists(&new).map_err(failed)?;
        let created = guarded(|| {
            tree::write(&open(&new, &self.probes)?, None, contents)?;
            sync_dir(&new).map_err(failed)?;
            remove_dir_if_exists(&dir).map_err(failed)?;
            fs::rename(&new, &dir).map_err(failed)?;
            sync_dir(&self.store).map_err(failed)?;
            open(&dir, &self.probes)
        });
        // Not `Corrupt`, which would refer to the stored data.
        let trees = created.map_err(|error| failed(format!("cannot write {}: {error}", dir.display())))?;
        self.open.insert(name, trees);
        Ok(())
    }

    fn update(
        &mut self,
        name: &'static str,
        current: &CatalogueContents,
        next: &CatalogueContents,
    ) -> Result<(), StoreError> {
        let trees = self.open.get(name).ok_or_else(|| failed(format!("{name} is not open")))?;
        if trees.database().bytes_on_disk() > next.bytes() * GROWTH_FACTOR_MAX + SPARE_BYTES {
            return self.replace(name, next);
        }
        let Err(error) = guarded(|| tree::write(trees, Some(current), next)) else { return Ok(()) };
        // A write reads leaves that the start did not need, such as those of the previous listing. Damage
        // there would fail this commit again after every restart.
        let cause = match &error {
            StoreError::Failed(_) => guarded(|| tree::read_all_pieces(trees)).err(),
            StoreError::Corrupt(_) | StoreError::Unreadable(_) => Some(error.clone()),
        };
        trees.database().disable_writes();
        let Some(damage @ (StoreError::Corrupt(_) | StoreError::Unreadable(_))) = cause else {
            return Err(error);
        };
        self.report_damage(name, &damage);
        self.replace(name, next)
    }
}
