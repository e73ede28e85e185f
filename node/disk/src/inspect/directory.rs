//! Read-only checks of a data directory's lock, identity file, witness and store files.

use super::copy::StoreFiles;
use super::report::{self, CorruptPart, DirectoryInfo, InspectError, InspectEvent};
use crate::directory::{IDENTITY, IDENTITY_NEW, Identity, IdentityFiles, LOCK, Lock, OpenError, STORE};
use crate::log_files;
use crate::sled_trees::LOG;
use crate::table_database::TABLES;
use crate::table_store::TableStore;
use crate::witness::{self, SyncedPositions};
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;

/// The usual name of the data directory within a node's directory.
const DATA_DIRECTORY: &str = "data";

fn failed(path: &Path, error: &std::io::Error) -> InspectError {
    InspectError::Failed { path: path.to_path_buf(), description: error.to_string() }
}

/// Locks `dir`. Returns `None` if it has no lock file, in which case no node is using it.
pub(super) fn lock(dir: &Path) -> Result<Option<Lock>, InspectError> {
    let names = [IDENTITY, IDENTITY_NEW, STORE];
    if !names.iter().any(|name| dir.join(name).exists()) {
        let inner = dir.join(DATA_DIRECTORY);
        let hint = match inner.join(IDENTITY).exists() {
            true => format!("; did you mean {}?", inner.display()),
            false => String::new(),
        };
        return Err(InspectError::NoDirectory { dir: dir.to_path_buf(), hint });
    }
    let path = dir.join(LOCK);
    // Open for writing if possible: network file systems require that for an exclusive lock.
    let file = match File::options().write(true).open(&path).or_else(|_| File::open(&path)) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(&path, &error)),
    };
    match Lock::take(file) {
        Ok(lock) => Ok(Some(lock)),
        Err(TryLockError::WouldBlock) => Err(OpenError::InUse { dir: dir.to_path_buf() }.into()),
        Err(TryLockError::Error(error)) => Err(failed(&path, &error)),
    }
}

/// Reads and reports the identity and its damage. Returns `None` if no copy is intact.
pub(super) fn identity_info(
    dir: &Path,
    report: &mut dyn FnMut(InspectEvent),
) -> Result<Option<DirectoryInfo>, InspectError> {
    let files = IdentityFiles::read(dir);
    if let Some(fault) = files.fault() {
        report(InspectEvent::Corruption(CorruptPart {
            place: "the identity",
            description: format!("{} ({})", fault.description, fault.file),
            meaning: "nothing is lost; at its next start the node rewrites it from the other copy",
        }));
    }
    let description = match files.identity() {
        Ok(Some(identity)) => {
            let Identity { directory, node, shards, .. } = identity;
            let identity_info = DirectoryInfo { directory, node, shards, format: identity.format() };
            report(InspectEvent::DirectoryInfo(identity_info));
            return Ok(Some(identity_info));
        }
        Ok(None) if dir.join(IDENTITY_NEW).exists() => "creation of the directory was interrupted".into(),
        Ok(None) => "the file is missing".into(),
        Err(OpenError::Corrupt { .. }) => "checksum mismatch".into(),
        Err(OpenError::NotWritable { reason, .. } | OpenError::Failed { reason, .. }) => {
            return Err(InspectError::Failed { path: dir.join(IDENTITY), description: reason });
        }
        Err(error) => return Err(error.into()),
    };
    let meaning = "the owner of the data is unknown, so no node will open it";
    report(InspectEvent::Corruption(CorruptPart { place: "the identity", description, meaning }));
    Ok(None)
}

/// Reads the witness. If it is corrupt or missing, reports that and returns zero positions.
pub(super) fn witness(
    dir: &Path,
    report: &mut dyn FnMut(InspectEvent),
) -> Result<SyncedPositions, InspectError> {
    let path = dir.join(witness::NAME);
    let description = match fs::read(&path).map(|stored| witness::decode(&stored)) {
        Ok(Some(positions)) => return Ok(positions),
        Ok(None) => "checksum mismatch",
        Err(error) if error.kind() == ErrorKind::NotFound => "the file is missing",
        Err(error) => return Err(failed(&path, &error)),
    };
    let meaning = "the next start recreates it, but may not notice that other files were rolled back";
    report(InspectEvent::Corruption(CorruptPart {
        place: "the witness",
        description: description.into(),
        meaning,
    }));
    Ok(SyncedPositions::default())
}

/// Lists the store's files. If a database is missing, reports that and returns `None`.
pub(super) fn store(
    dir: &Path,
    report: &mut dyn FnMut(InspectEvent),
) -> Result<Option<StoreFiles>, InspectError> {
    let path = dir.join(STORE);
    let has_log = log_files::has_log(&path).map_err(|error| failed(&path, &error))?;
    let has_tables = TableStore::exists(&path).map_err(|error| failed(&path, &error))?;
    let missing = if has_log { (!has_tables).then_some(TABLES) } else { Some(LOG) };
    let Some(database) = missing else {
        let store = StoreFiles::list(&path).map_err(|error| failed(&path, &error))?;
        if store.has_blobs {
            let description = "a value is in blobs/, which is never synced".into();
            report(InspectEvent::Corruption(CorruptPart {
                place: report::STORE,
                description,
                meaning: "no node will open it",
            }));
        }
        return Ok(Some(store));
    };
    let meaning = "no node will open it; try `anser store salvage` before you delete the remaining files";
    report(InspectEvent::Corruption(CorruptPart {
        place: report::STORE,
        description: format!("the {database} database is missing"),
        meaning,
    }));
    Ok(None)
}
