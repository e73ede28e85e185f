//! Opens a damaged data directory for a [salvage](anser_storage::store::salvage).
//!
//! Invariant (I-209): the directory is only read. Damage is never an error, but a line in the report.

use super::directory;
use super::report::InspectError;
use super::verify::{CACHE_BYTES, OPEN_VOLUMES_MAX};
use crate::directory::{IdentityFiles, Lock, STORE};
use crate::probes::DiskProbes;
use crate::sled_trees::LOG;
use crate::sled_trees::errors::guarded;
use crate::table_store::{TABLE_DATABASES, TableStore, TableStoreConfig, VOLUMES};
use crate::volumes::UnmappedVolume;
use crate::{log_salvage, witness};
use anser_machine::{SlotName, TableId};
use anser_model::NodeId;
use anser_storage::record::LossRecord;
use anser_storage::store::salvage::{SalvageSource, StoreSalvage, VolumeSpan};
use anser_storage::store::{ChunkSource, Manifest, StoreError};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// Files are copied in steps of this size, which is also the cost of one read error.
const STEP_BYTES: usize = 16 << 10;

/// The readable contents of a data directory, which stays locked.
#[derive(Debug)]
pub struct SalvagedDirectory {
    /// The owner, if an identity file is intact.
    pub node: Option<NodeId>,
    /// The readable slots, by name and shard.
    pub slots: BTreeMap<(SlotName, u32), Bytes>,
    /// The keys, which are read from `tables`.
    pub store: StoreSalvage,
    /// The tables.
    pub tables: SalvagedTables,
    /// One line for each file that could not be used.
    pub problems: Vec<String>,
    _lock: Option<Lock>,
}

/// The tables that a catalogue lists, or else the volumes as they were found.
#[derive(Debug, Default)]
pub struct SalvagedTables {
    listed: Option<TableStore>,
    unmapped: BTreeMap<u64, UnmappedVolume>,
}

impl ChunkSource for SalvagedTables {
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError> {
        let Some(listed) = &self.listed else { return Ok(Vec::new()) };
        guarded(|| listed.chunks_from(table, first))
    }
}

impl SalvageSource for SalvagedTables {
    fn volume_data(&self, span: &VolumeSpan) -> Option<Vec<u8>> {
        self.unmapped.get(&span.volume)?.read(span.bytes.clone())
    }
}

impl SalvagedDirectory {
    /// Locks and opens `dir`. `scratch` is an empty directory for the copies that sled opens, and must
    /// outlive the result. `on_searched` gets the size of each volume that is searched without a catalogue.
    pub fn open(
        dir: &Path,
        scratch: &Path,
        on_searched: &dyn Fn(u64),
    ) -> Result<SalvagedDirectory, InspectError> {
        let lock = directory::lock(dir)?;
        let identity_files = IdentityFiles::read(dir);
        let node = match identity_files.identity() {
            Ok(identity) => identity.map(|identity| identity.node),
            Err(error) if identity_files.proves_unknown_format() => return Err(error.into()),
            Err(_) => None,
        };
        let mut problems = Vec::new();
        let store_dir = dir.join(STORE);
        copy_databases(&store_dir, scratch, &mut problems).map_err(|error| InspectError::CopyFailed {
            scratch: scratch.to_path_buf(),
            description: error.to_string(),
        })?;
        let changes_min = witnessed_changes(dir).unwrap_or_else(|| {
            problems
                .push("the witness is corrupt or missing, so a loss of recent data may go unnoticed".into());
            0
        });
        let mut tables = SalvagedTables::default();
        let mut manifest = Manifest::default();
        match guarded(|| open_tables(&store_dir, scratch, changes_min)) {
            Ok((listed, found)) => {
                if found.changes < changes_min {
                    problems.push("the manifest is outdated, so the newest tables are missing".into());
                }
                tables.listed = Some(listed);
                manifest = found;
            }
            Err(error) => problems.push(format!(
                "the list of tables is lost ({error}); any volumes were searched instead, so keys may be \
                 missing, and deleted keys may return"
            )),
        }
        let is_current = tables.listed.is_some() && manifest.changes >= changes_min;
        let log = guarded(|| log_salvage::read(dir, &scratch.join(LOG), is_current.then_some(&manifest)));
        let mut store = StoreSalvage::new(&tables, manifest, is_current);
        let mut slots = BTreeMap::new();
        match log {
            Ok(log) => {
                // Before format 12, the lost end of a log leaves no loss record.
                let names_losses =
                    log.records.values().flatten().any(|record| LossRecord::decode(&record.bytes).is_some());
                if !log.problems.is_empty() && !names_losses {
                    store.lose_unknown_keys();
                }
                log.records.into_values().for_each(|records| store.add_log(records));
                problems.extend(log.problems);
                slots = log.slots;
            }
            Err(error) => {
                store.lose_unknown_keys();
                problems.push(format!("the commit log is unreadable: {error}"));
            }
        }
        let mut salvaged = SalvagedDirectory { node, slots, store, tables, problems, _lock: lock };
        if salvaged.tables.listed.is_none() {
            salvaged.search_volumes(&store_dir.join(VOLUMES), on_searched);
        }
        Ok(salvaged)
    }

    /// Finds the blocks of every volume. One volume at a time is in memory.
    fn search_volumes(&mut self, volumes: &Path, on_searched: &dyn Fn(u64)) {
        let numbered = |dir: PathBuf| Some((dir.file_name()?.to_str()?.parse::<u64>().ok()?, dir));
        let by_number: BTreeMap<u64, PathBuf> =
            list(volumes, &mut self.problems).into_iter().filter_map(numbered).collect();
        for (number, dir) in by_number {
            let file = UnmappedVolume::file_in(&dir);
            let mut content = Vec::new();
            // Writing to memory cannot fail.
            let _ = copy_readable(&file, &mut content, &mut self.problems);
            on_searched(content.len() as u64);
            let Some(volume) = UnmappedVolume::find(file, &content) else {
                self.problems.push(format!("volume {number}: no row was found"));
                continue;
            };
            let gap_bytes = self.store.add_volume(number, &volume.data(&content));
            if gap_bytes > 0 {
                self.problems
                    .push(format!("volume {number}: at least {gap_bytes} bytes could not be verified"));
            }
            self.tables.unmapped.insert(number, volume);
        }
    }
}

/// The number of manifest changes that the witness has seen.
fn witnessed_changes(dir: &Path) -> Option<u64> {
    Some(witness::decode(&fs::read(dir.join(witness::NAME)).ok()?)?.changes)
}

/// Opens the copies of the databases, with the original volumes.
fn open_tables(store: &Path, copy: &Path, changes_min: u64) -> Result<(TableStore, Manifest), StoreError> {
    if !TableStore::exists(store).unwrap_or(false) {
        return Err(StoreError::Corrupt("the tables are missing".into()));
    }
    let config = TableStoreConfig {
        volumes: store.join(VOLUMES),
        cache_bytes: CACHE_BYTES,
        open_volumes_max: OPEN_VOLUMES_MAX,
        changes_min,
        probes: DiskProbes::default(),
    };
    let tables = TableStore::open(copy, config)?;
    let manifest = tables.manifest()?;
    Ok((tables, manifest))
}

/// The entries of a directory, up to the first error.
fn list(dir: &Path, problems: &mut Vec<String>) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    let listed = fs::read_dir(dir).and_then(|entries| {
        for entry in entries {
            paths.push(entry?.path());
        }
        Ok(())
    });
    if let Err(error) = listed
        && error.kind() != io::ErrorKind::NotFound
    {
        problems.push(format!("{}: {error}", dir.display()));
    }
    paths
}

/// Copies the catalogues and any table database. The copies are writable, even if the originals are not.
fn copy_databases(store: &Path, scratch: &Path, problems: &mut Vec<String>) -> io::Result<()> {
    for database in TABLE_DATABASES {
        let target = scratch.join(database);
        fs::create_dir(&target)?;
        for file in list(&store.join(database), problems) {
            if file.is_file()
                && let Some(name) = file.file_name()
            {
                copy_readable(&file, &mut File::create(target.join(name))?, problems)?;
            }
        }
    }
    Ok(())
}

/// Copies a file, with zeros for its unreadable parts. Only a failed write is an error.
fn copy_readable(path: &Path, target: &mut impl Write, problems: &mut Vec<String>) -> io::Result<()> {
    let mut read_error = None;
    match File::open(path).and_then(|file| Ok((file.metadata()?.len(), file))) {
        Ok((length, file)) => {
            let mut buffer = vec![0; STEP_BYTES];
            for offset in (0..length).step_by(STEP_BYTES) {
                buffer.truncate(usize::try_from(length - offset).unwrap_or(STEP_BYTES));
                if let Err(error) = file.read_exact_at(&mut buffer, offset) {
                    buffer.fill(0);
                    read_error = Some(error);
                }
                target.write_all(&buffer)?;
            }
        }
        Err(error) => read_error = Some(error),
    }
    problems.extend(read_error.map(|error| format!("{}: {error}", path.display())));
    Ok(())
}
