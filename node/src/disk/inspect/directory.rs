//! What lies beside the store: the lock, the identity, the witness; read, and never written.

use super::copy::StoreFiles;
use super::report::{self, Damage, InspectError, Told, Whose};
use crate::disk::directory::{IDENTITY, IDENTITY_NEW, Identity, LOCK, Lock, OpenError, STORE};
use crate::disk::sled_trees::DATABASES;
use crate::disk::witness::{self, Reached};
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;

/// The folder that a node's own one has it in.
const DATA_DIRECTORY: &str = "data";

fn failed(path: &Path, error: &std::io::Error) -> InspectError {
    InspectError::Failed { path: path.to_path_buf(), what: error.to_string() }
}

/// Locks a folder; none if it has no lock, so that no node uses it.
pub(super) fn lock(dir: &Path) -> Result<Option<Lock>, InspectError> {
    let names = [IDENTITY, IDENTITY_NEW, STORE];
    if !names.iter().any(|name| dir.join(name).exists()) {
        let inner = dir.join(DATA_DIRECTORY);
        let hint = match inner.join(IDENTITY).exists() {
            true => format!("; {} is one", inner.display()),
            false => String::new(),
        };
        return Err(InspectError::NoDirectory { dir: dir.to_path_buf(), hint });
    }
    let path = dir.join(LOCK);
    // For writing, where that can be: a network file system locks no other.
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

/// Whose it is; none if that can't be read, which is told.
pub(super) fn whose(dir: &Path, tell: &mut dyn FnMut(Told)) -> Result<Option<Whose>, InspectError> {
    let path = dir.join(IDENTITY);
    let what = match fs::read(&path).map(String::from_utf8) {
        Ok(Ok(text)) => match Identity::parse(dir, &text) {
            Ok(identity) => {
                let Identity { directory, node, shards, .. } = identity;
                let whose = Whose { directory, node, shards, format: identity.format() };
                tell(Told::Whose(whose));
                return Ok(Some(whose));
            }
            Err(OpenError::Damaged { .. }) => "its checksum is wrong".into(),
            Err(error) => return Err(error.into()),
        },
        Ok(Err(_)) => "it is no text".into(),
        Err(error) if error.kind() == ErrorKind::NotFound => match dir.join(IDENTITY_NEW).exists() {
            true => "the folder's making was cut short".into(),
            false => "it is missing".into(),
        },
        Err(error) => return Err(failed(&path, &error)),
    };
    let meaning = "nobody knows whose copies these are, so no node opens it";
    tell(Told::Damage(Damage { place: "the identity", what, meaning }));
    Ok(None)
}

/// How far the store had come at least; nothing if the witness can't be read, which is told.
pub(super) fn witness(dir: &Path, tell: &mut dyn FnMut(Told)) -> Result<Reached, InspectError> {
    let path = dir.join(witness::NAME);
    let what = match fs::read(&path).map(|stored| witness::read(&stored)) {
        Ok(Some(reached)) => return Ok(reached),
        Ok(None) => "its checksum is wrong",
        Err(error) if error.kind() == ErrorKind::NotFound => "it is missing",
        Err(error) => return Err(failed(&path, &error)),
    };
    let meaning = "if the store had lost its newest writes, nothing would tell";
    tell(Told::Damage(Damage { place: "the witness", what: what.into(), meaning }));
    Ok(Reached::default())
}

/// The store's files; none if there are none, which is told.
pub(super) fn store(dir: &Path, tell: &mut dyn FnMut(Told)) -> Result<Option<StoreFiles>, InspectError> {
    let path = dir.join(STORE);
    let missing = DATABASES.iter().find(|database| !path.join(database).join("db").exists());
    let Some(database) = missing else {
        let store = StoreFiles::list(&path).map_err(|error| failed(&path, &error))?;
        if store.has_blobs {
            let what = "a value is in blobs/, which is never synced".into();
            tell(Told::Damage(Damage { place: report::STORE, what, meaning: "no node opens it" }));
        }
        return Ok(Some(store));
    };
    let meaning = "no node opens it, and the rest is nothing without it";
    tell(Told::Damage(Damage {
        place: report::STORE,
        what: format!("its part {database} is missing"),
        meaning,
    }));
    Ok(None)
}
