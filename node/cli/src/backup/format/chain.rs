//! Reads a backup together with its bases, and yields the keys of a full backup.
//!
//! Invariant (I-91): the end is reported only once every file has been checked to its last byte, and is the
//! one that its dependent names. Memory is bounded by one block and one key per file.

use super::base::BaseId;
use super::blocks::BadBackup;
use super::reader::{BackupEdit, BackupEntry, BackupReader};
use super::records::{BackupHeader, BackupSummary};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Most files in a chain, including the full backup.
pub const CHAIN_FILES_MAX: usize = 32;

/// A backup that is being read, with its bases.
pub struct Chain<R> {
    reader: BackupReader<R>,
    base: Option<Box<Base<R>>>,
    /// The keys that are still to be copied from the base, and the index of their keyspace.
    copies: u64,
    copies_keyspace: usize,
}

struct Base<R> {
    id: BaseId,
    path: PathBuf,
    chain: Chain<R>,
}

impl Chain<File> {
    /// Reads the headers of `file`, which was opened from `path`, and of its bases. Each base is one of the
    /// `named` files, or lies beside its dependent.
    pub fn open(file: File, path: &Path, named: &[PathBuf]) -> Result<Chain<File>, BadBackup> {
        Chain::open_with(file, path, CHAIN_FILES_MAX, &|id, dependent| id.find(dependent, named))
    }
}

impl<R: Read> Chain<R> {
    /// Opens at most `files_max` files. `find` opens the base of the backup at a path.
    pub(super) fn open_with(
        source: R,
        path: &Path,
        files_max: usize,
        find: &impl Fn(&BaseId, &Path) -> Result<(PathBuf, R), BadBackup>,
    ) -> Result<Chain<R>, BadBackup> {
        let reader = BackupReader::open(source)?;
        let mut base = None;
        if let Some(id) = reader.header().base.clone() {
            if files_max <= 1 {
                return Err(reader.corrupt("its chain has too many files"));
            }
            let (path, source) = find(&id, path)?;
            let chain = Chain::open_with(source, &path, files_max - 1, find);
            let chain = chain.map_err(|error| in_base(&path, error))?;
            if chain.header().started_at_ms != id.started_at_ms
                || chain.header().origin_difference(reader.header()).is_some()
            {
                return Err(BadBackup::DifferentBase(path));
            }
            base = Some(Box::new(Base { id, path, chain }));
        }
        Ok(Chain { reader, base, copies: 0, copies_keyspace: 0 })
    }

    pub fn header(&self) -> &BackupHeader {
        self.reader.header()
    }

    /// The summary, once [`Self::next`] has returned `None`.
    pub fn summary(&self) -> Option<&BackupSummary> {
        self.reader.summary()
    }

    /// The bases and their paths, from the newest to the full backup.
    pub fn bases(&self) -> impl Iterator<Item = (&BaseId, &Path)> {
        let bases = std::iter::successors(self.base.as_deref(), |base| base.chain.base.as_deref());
        bases.map(|base| (&base.id, base.path.as_path()))
    }

    /// The bytes read so far, from all files.
    pub fn bytes_read(&self) -> u64 {
        self.reader.bytes_read() + self.base.as_ref().map_or(0, |base| base.chain.bytes_read())
    }

    /// The next key. `None` means that every file is complete and intact.
    pub fn next(&mut self) -> Result<Option<BackupEntry>, BadBackup> {
        while self.copies == 0 {
            match self.reader.next()? {
                Some(BackupEdit::Insert(entry)) => return Ok(Some(entry)),
                Some(BackupEdit::Copy { keyspace, count }) => {
                    self.copies = count;
                    self.copies_keyspace = keyspace;
                }
                Some(BackupEdit::Skip(count)) => {
                    (0..count).try_for_each(|_| self.next_of_base().map(drop))?
                }
                Some(BackupEdit::Feed { .. }) => {
                    return Err(self.reader.corrupt("it has a record of a repository"));
                }
                None => {
                    self.base.iter_mut().try_for_each(|base| base.finish())?;
                    return Ok(None);
                }
            }
        }
        self.copies -= 1;
        self.copy().map(Some)
    }

    fn copy(&mut self) -> Result<BackupEntry, BadBackup> {
        let BackupEntry { keyspace, saved } = self.next_of_base()?;
        let from = self.base.as_ref().and_then(|base| base.chain.header().keyspaces.get(keyspace));
        let to = self.header().keyspaces.get(self.copies_keyspace);
        let fits = from.zip(to).is_some_and(|(from, to)| from.name == to.name && from.mode() == to.mode());
        if !fits || saved.piece.is_some() {
            return Err(self.reader.corrupt("it copies a piece, or a key of another keyspace"));
        }
        Ok(BackupEntry { keyspace: self.copies_keyspace, saved })
    }

    fn next_of_base(&mut self) -> Result<BackupEntry, BadBackup> {
        let entry = self.base.as_mut().map_or(Ok(None), |base| base.next())?;
        entry.ok_or_else(|| self.reader.corrupt("it refers to more keys than its base has"))
    }
}

impl<R: Read> Base<R> {
    fn next(&mut self) -> Result<Option<BackupEntry>, BadBackup> {
        self.chain.next().map_err(|error| in_base(&self.path, error))
    }

    /// Checks the rest of the base, which may also have been rewritten since it was found.
    fn finish(&mut self) -> Result<(), BadBackup> {
        while self.next()?.is_some() {}
        let reader = &self.chain.reader;
        if reader.bytes_read() != self.id.bytes || reader.checksum() != self.id.checksum {
            return Err(BadBackup::DifferentBase(self.path.clone()));
        }
        Ok(())
    }
}

/// Names the file that has the defect, and not those that depend on it.
fn in_base(path: &Path, error: BadBackup) -> BadBackup {
    match error {
        BadBackup::InBase { .. } => error,
        _ => BadBackup::InBase { path: path.to_owned(), error: Box::new(error) },
    }
}
