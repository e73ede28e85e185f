//! One backup that is being restored: a file with its bases, or a point of a repository.

use super::point::{KeyspacePoint, OpenedPoint};
use crate::backup::contents::{self, BackupContents, KeyCounts};
use crate::backup::format::{BackupBatches, BackupHeader, BadBackup, Chain};
use crate::bulk::saved::BackupPart;
use crate::failure::Failure;
use anser_client::KeyspaceName;
use indicatif::ProgressBar;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::path::{Path, PathBuf};

enum BackupOrigin {
    File(Box<Chain<File>>),
    Repository(Box<OpenedPoint>),
}

/// A backup whose header has been read.
pub(super) struct OpenedBackup {
    pub path: PathBuf,
    origin: BackupOrigin,
    /// Another handle of the file, if it can be read twice. It shares the chain's position.
    again: Option<File>,
    /// The numbers of keys of each keyspace in the header, once the file is verified. `None` for a pipe
    /// or a repository.
    pub keys: Option<Vec<KeyCounts>>,
    /// The keyspaces that were dropped during the backup, once the file is verified.
    dropped_keyspaces: BTreeSet<KeyspaceName>,
}

impl OpenedBackup {
    /// Opens a backup and reads its header; `-` is stdin. Its bases may be among the `named` files.
    pub fn open(path: &Path, named: &[PathBuf]) -> Result<OpenedBackup, Failure> {
        let file = contents::open(path)?;
        let is_regular = file.metadata().is_ok_and(|kind| kind.is_file());
        let again = is_regular.then(|| file.try_clone()).transpose().map_err(BadBackup::Unreadable)?;
        Ok(OpenedBackup {
            path: path.to_owned(),
            origin: BackupOrigin::File(Box::new(Chain::open(file, path, named)?)),
            again,
            keys: None,
            dropped_keyspaces: BTreeSet::new(),
        })
    }

    /// A point of the repository at `url`.
    pub fn of_point(url: &str, point: OpenedPoint) -> OpenedBackup {
        let part = point.header().part;
        OpenedBackup {
            path: if part == BackupPart::ALL { url.into() } else { format!("part {part} of {url}").into() },
            origin: BackupOrigin::Repository(Box::new(point)),
            again: None,
            keys: None,
            dropped_keyspaces: BTreeSet::new(),
        }
    }

    pub fn header(&self) -> &BackupHeader {
        match &self.origin {
            BackupOrigin::File(chain) => chain.header(),
            BackupOrigin::Repository(point) => point.header(),
        }
    }

    /// Headers that give the time of each keyspace. In a repository, those times can be far apart.
    pub fn dated_headers(&self) -> Vec<BackupHeader> {
        match &self.origin {
            BackupOrigin::File(chain) => vec![chain.header().clone()],
            BackupOrigin::Repository(point) => point.dated_headers(),
        }
    }

    /// The point of each selected keyspace. A file has none.
    pub fn points(&self) -> Vec<KeyspacePoint> {
        match &self.origin {
            BackupOrigin::File(_) => Vec::new(),
            BackupOrigin::Repository(point) => point.keyspaces(),
        }
    }

    /// Whether the file at `path` is one of this backup's bases.
    pub fn depends_on(&self, path: &Path) -> bool {
        matches!(&self.origin, BackupOrigin::File(chain) if chain.bases().any(|(id, _)| id.is_at(path)))
    }

    /// Whether the backup has this keyspace, and is not known to have lost it to a drop.
    pub fn holds(&self, name: &KeyspaceName) -> bool {
        self.header().keyspaces.iter().any(|known| known.name == *name)
            && !self.dropped_keyspaces.contains(name)
    }

    /// Checks the whole chain, and counts its keys. Of a pipe, it checks only the bases.
    pub async fn verify(&mut self) -> Result<(), Failure> {
        let path = self.path.clone();
        let bases: Vec<PathBuf> = match &mut self.origin {
            BackupOrigin::File(chain) => chain.bases().map(|(_, path)| path.to_owned()).collect(),
            BackupOrigin::Repository(point) => return point.verify().await,
        };
        let Some(mut file) = self.again.take() else {
            return tokio::task::spawn_blocking(move || verify_bases(&bases)).await.map_err(Failure::bug)?;
        };
        let verify = move || {
            let position = file.stream_position().map_err(BadBackup::Unreadable)?;
            file.rewind().map_err(BadBackup::Unreadable)?;
            let contents =
                BackupContents::verify(file.try_clone().map_err(BadBackup::Unreadable)?, &path, &bases)?;
            file.seek(SeekFrom::Start(position)).map_err(BadBackup::Unreadable)?;
            Ok::<_, Failure>(contents)
        };
        let contents = tokio::task::spawn_blocking(verify).await.map_err(Failure::bug)??;
        self.keys = Some(contents.keys);
        self.dropped_keyspaces = contents.summary.dropped_keyspaces;
        Ok(())
    }

    /// Starts to read the keys.
    pub fn read(self, bar: &ProgressBar) -> Result<BackupBatches, Failure> {
        match self.origin {
            BackupOrigin::File(chain) => Ok(BackupBatches::start(*chain)),
            BackupOrigin::Repository(point) => point.read(bar),
        }
    }
}

fn verify_bases(bases: &[PathBuf]) -> Result<(), Failure> {
    let Some(newest) = bases.first() else { return Ok(()) };
    let verified = contents::open(newest).and_then(|file| BackupContents::verify(file, newest, bases));
    verified.map(drop).map_err(|failure| failure.at(format_args!("base {}", newest.display())))
}
