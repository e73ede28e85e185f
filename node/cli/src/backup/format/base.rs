//! How an incremental backup names its base, and where that file is found.

use super::blocks::BadBackup;
use crate::files::directory_of;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Identifies a complete backup file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseId {
    /// The file name, without a directory. It only helps to find the file.
    pub name: String,
    pub started_at_ms: u64,
    pub bytes: u64,
    /// The last checksum, which covers the whole file.
    pub checksum: u32,
}

impl BaseId {
    /// Identifies the backup in `file`, which was opened from `path`. A symbolic link stands for its target.
    pub fn of(file: &File, path: &Path, started_at_ms: u64) -> io::Result<BaseId> {
        let path = fs::canonicalize(path)?;
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
        let (bytes, checksum) = length_and_checksum(file)?;
        let id = BaseId { name, started_at_ms, bytes, checksum };
        if !id.is_valid() {
            return Err(io::Error::other("the name of a base must be UTF-8 without control characters"));
        }
        Ok(id)
    }

    /// Whether the name is safe to print, and cannot lead out of a directory.
    pub(super) fn is_valid(&self) -> bool {
        Path::new(&self.name).file_name().is_some_and(|name| *name == *self.name)
            && !self.name.contains(char::is_control)
    }

    /// Opens the base of the backup at `dependent`: one of the `named` files, or the file beside it.
    pub(super) fn find(&self, dependent: &Path, named: &[PathBuf]) -> Result<(PathBuf, File), BadBackup> {
        let target = fs::canonicalize(dependent).unwrap_or_else(|_| dependent.to_owned());
        let beside = [dependent, &target].map(|path| directory_of(path).join(&self.name));
        let mut first_error = None;
        for path in named.iter().chain(&beside) {
            let error = match self.open_if_same(path) {
                Ok(Some(file)) => return Ok((path.clone(), file)),
                Ok(None) if path.ends_with(&self.name) => BadBackup::DifferentBase(path.clone()),
                Ok(None) => continue,
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) => {
                    BadBackup::InBase { path: path.clone(), error: Box::new(BadBackup::Unreadable(error)) }
                }
            };
            first_error.get_or_insert(error);
        }
        Err(first_error.unwrap_or_else(|| BadBackup::MissingBase(self.name.clone())))
    }

    /// Whether the file at `path` has the length and the last checksum of this base.
    pub fn is_at(&self, path: &Path) -> bool {
        matches!(self.open_if_same(path), Ok(Some(_)))
    }

    fn open_if_same(&self, path: &Path) -> io::Result<Option<File>> {
        // Opening a pipe could block.
        let metadata = fs::metadata(path)?;
        if !metadata.is_file() || metadata.len() != self.bytes {
            return Ok(None);
        }
        let file = File::open(path)?;
        Ok((length_and_checksum(&file)? == (self.bytes, self.checksum)).then_some(file))
    }
}

fn length_and_checksum(file: &File) -> io::Result<(u64, u32)> {
    let length = file.metadata()?.len();
    let mut checksum = [0; 4];
    file.read_exact_at(&mut checksum, length.saturating_sub(4))?;
    Ok((length, u32::from_le_bytes(checksum)))
}
