//! Raw access to the files of a protected commit log. A read error that persists costs only its pages.

use super::durable::{drop_page_cache, sync_dir};
use super::retry::retry_transient;
use super::sled_trees::LOG;
use super::store_trees::SEGMENTS;
use anser_storage::store::StoreError;
use anser_storage::store::log_files::{LogFile, LogFiles};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// The subdirectory with the second copies of the slots.
pub(super) const SLOTS: &str = "slots";
/// The subdirectory with the tail files.
pub(super) const TAIL: &str = "tail";
/// All subdirectories of the store that belong to the log.
pub(super) const LOG_DIRECTORIES: [&str; 4] = [LOG, SEGMENTS, SLOTS, TAIL];
/// A file's name until it is complete. A leftover is ignored.
const UNFINISHED: &str = "next";
/// The unit in which a disk loses data.
const PAGE_BYTES: u64 = 4096;

/// Whether a store has a log database, or the files from which a start replaces it.
pub(super) fn has_log(store: &Path) -> io::Result<bool> {
    Ok(store.join(LOG).join("db").try_exists()? || store.join(SLOTS).try_exists()?)
}

fn read_error(path: &Path, error: &io::Error) -> StoreError {
    let message = format!("cannot read {}: {error}", path.display());
    if error.raw_os_error() == Some(Errno::IO.raw_os_error()) {
        StoreError::Unreadable(message)
    } else {
        StoreError::Failed(message)
    }
}

/// The log's files in one store.
#[derive(Debug)]
pub(super) struct LogDirectory<'a> {
    pub store: &'a Path,
    /// The files of which a part was unreadable.
    pub unreadable: BTreeSet<LogFile>,
}

impl<'a> LogDirectory<'a> {
    pub fn of(store: &'a Path) -> LogDirectory<'a> {
        LogDirectory { store, unreadable: BTreeSet::new() }
    }

    fn path_of(&self, file: LogFile) -> PathBuf {
        self.store.join(file.to_string())
    }

    /// Makes the writes of a killed process to the log database durable, so that a scan can rely on them.
    pub fn sync_database(&self) -> Result<(), StoreError> {
        // The scan reports a file that cannot be opened.
        let Ok(database) = File::open(self.path_of(LogFile::Database)) else { return Ok(()) };
        self.change(LogFile::Database, |dir, _| {
            database.sync_all().inspect_err(|_| drop_page_cache(&database))?;
            sync_dir(dir)
        })
    }

    /// Durably appends to a file, which is created if necessary.
    pub fn append(&self, file: LogFile, content: &[u8]) -> Result<(), StoreError> {
        self.change(file, |dir, path| {
            let mut opened = File::options().create(true).append(true).open(path)?;
            let is_new = opened.metadata()?.len() == 0;
            opened.write_all(content)?;
            opened.sync_data()?;
            if is_new { sync_dir(dir) } else { Ok(()) }
        })
    }

    /// Calls `change` with a file's directory, which it creates if necessary, and with the file's path.
    fn change(
        &self,
        file: LogFile,
        change: impl FnOnce(&Path, &Path) -> io::Result<()>,
    ) -> Result<(), StoreError> {
        let path = self.path_of(file);
        let dir = path.parent().unwrap_or(self.store);
        let created = match fs::create_dir(dir) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            created => created.and_then(|()| sync_dir(self.store)),
        };
        let changed = created.and_then(|()| change(dir, &path));
        changed.map_err(|error| StoreError::Failed(format!("cannot write {}: {error}", path.display())))
    }

    /// Runs a read, and returns `None` if it keeps giving an I/O error. Only a file's first such read waits
    /// for retries, since thousands of its pages may fail.
    fn try_read<T>(
        &mut self,
        file: LogFile,
        mut read: impl FnMut() -> io::Result<T>,
    ) -> Result<Option<T>, StoreError> {
        let path = self.path_of(file);
        let mut attempt = || read().map_err(|error| read_error(&path, &error));
        let result = if self.unreadable.contains(&file) { attempt() } else { retry_transient(attempt) };
        if matches!(result, Err(StoreError::Unreadable(_))) {
            self.unreadable.insert(file);
            return Ok(None);
        }
        result.map(Some)
    }

    /// Fills `content` from `offset`, with zeros for the unreadable pages.
    fn read_pages(
        &mut self,
        file: LogFile,
        mut offset: u64,
        mut content: &mut [u8],
        read_at: impl Fn(&mut [u8], u64) -> io::Result<()>,
    ) -> Result<(), StoreError> {
        if self.try_read(file, || read_at(content, offset))?.is_some() {
            return Ok(());
        }
        while !content.is_empty() {
            let in_page = content.len().min((PAGE_BYTES - offset % PAGE_BYTES) as usize);
            let (page, rest) = std::mem::take(&mut content).split_at_mut(in_page);
            if self.try_read(file, || read_at(page, offset))?.is_none() {
                page.fill(0);
            }
            content = rest;
            offset += in_page as u64;
        }
        Ok(())
    }
}

impl LogFiles for LogDirectory<'_> {
    fn list(&self) -> Result<Vec<LogFile>, StoreError> {
        let mut files = Vec::new();
        for directory in LOG_DIRECTORIES {
            let dir = self.store.join(directory);
            let entries = match fs::read_dir(&dir) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                entries => entries.map_err(|error| read_error(&dir, &error))?,
            };
            for entry in entries {
                let name = entry.map_err(|error| read_error(&dir, &error))?.file_name();
                files.extend(LogFile::parse(directory, &name.to_string_lossy()));
            }
        }
        Ok(files)
    }

    fn read(&mut self, file: LogFile, offset: u64, bytes_max: usize) -> Result<Vec<u8>, StoreError> {
        let path = self.path_of(file);
        let open = || -> io::Result<(File, u64)> { Ok((File::open(&path)?, fs::metadata(&path)?.len())) };
        let Some((opened, length)) = self.try_read(file, open)? else { return Ok(Vec::new()) };
        let left = usize::try_from(length.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut content = vec![0; left.min(bytes_max)];
        self.read_pages(file, offset, &mut content, |to, at| opened.read_exact_at(to, at))?;
        Ok(content)
    }

    fn replace(&mut self, file: LogFile, content: &[u8]) -> Result<(), StoreError> {
        self.change(file, |dir, path| {
            let unfinished = dir.join(UNFINISHED);
            let mut created = File::create(&unfinished)?;
            created.write_all(content)?;
            created.sync_all()?;
            fs::rename(unfinished, path)?;
            sync_dir(dir)
        })
    }

    fn delete(&mut self, file: LogFile) -> Result<(), StoreError> {
        let path = self.path_of(file);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(StoreError::Failed(format!("cannot delete {}: {error}", path.display())))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_error_costs_only_its_page() {
        let mut files = LogDirectory::of(Path::new("store"));
        let mut content = vec![0; 10_000];
        let read_at = |to: &mut [u8], at: u64| -> io::Result<()> {
            to.fill(1);
            if (at..at + to.len() as u64).contains(&5000) { Err(Errno::IO.into()) } else { Ok(()) }
        };
        files.read_pages(LogFile::Database, 96, &mut content, read_at).unwrap();
        assert_eq!(content, [vec![1_u8; 4000], vec![0; 4096], vec![1; 1904]].concat());
        assert!(files.unreadable.contains(&LogFile::Database));
    }
}
