//! One backup that is being restored: a file with its bases, or a point of a repository.

use super::access::SavedRules;
use super::point::{KeyspacePoint, OpenedPoint};
use crate::backup::contents::{self, BackupContents, KeyCounts};
use crate::backup::format::{BackupBatches, BackupHeader, BadBackup, Chain};
use crate::bulk::saved::{BackupPart, SavedKeyspace};
use crate::failure::Failure;
use crate::output;
use anser_client::KeyspaceName;
use indicatif::ProgressBar;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::path::{Path, PathBuf};

enum BackupOrigin {
    File(Box<BackupFile>),
    Repository(Box<OpenedPoint>),
}

struct BackupFile {
    header: BackupHeader,
    /// `None` once it has been read.
    chain: Option<Chain<File>>,
    /// The paths of the chain's other files, from its base to the full backup.
    bases: Vec<PathBuf>,
    /// Another handle of the file, unless that is a pipe. It shares the chain's position.
    again: Option<File>,
}

/// A backup whose header has been read.
pub(super) struct OpenedBackup {
    pub path: PathBuf,
    origin: BackupOrigin,
    /// The numbers of keys of each keyspace in the header, once it is verified. `None` for a pipe. Those of a
    /// repository are upper bounds, until a survey replaces them.
    pub keys: Option<Vec<KeyCounts>>,
    /// The keyspaces that were dropped during the backup, once the file is verified.
    dropped_keyspaces: BTreeSet<KeyspaceName>,
}

/// Opens the files, except the bases of others: restoring those too would bring deleted keys back.
pub(super) fn open_files(
    paths: &[PathBuf],
    named_bases: &[PathBuf],
    is_selected: impl Fn(&KeyspaceName) -> bool,
) -> Result<Vec<OpenedBackup>, Failure> {
    if paths.iter().collect::<BTreeSet<_>>().len() < paths.len() {
        return Err(Failure::usage("a file is named twice"));
    }
    let named = [named_bases, paths].concat();
    let open =
        |path: &PathBuf| OpenedBackup::open(path, &named).map_err(|failure| failure.at(path.display()));
    let mut sources = paths.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    let mut bases = Vec::new();
    for path in paths {
        if let Some(dependent) = sources.iter().find(|source| source.depends_on(path)) {
            let dependent = dependent.path.display();
            output::note(&format!("{} is read only as a base of {dependent}", path.display()));
            bases.extend(sources.extract_if(.., |source| source.path == *path));
        }
    }
    for base in &bases {
        for SavedKeyspace { name, .. } in &base.header().keyspaces {
            if is_selected(name) && !sources.iter().any(|source| source.holds(name)) {
                output::note(&format!(
                    "warning: {} is a base, so its keyspace {name} is not restored; restore that file alone \
                     with --keyspace {name} if you need it",
                    base.path.display()
                ));
            }
        }
    }
    Ok(sources)
}

impl OpenedBackup {
    /// Opens a backup and reads its header; `-` is stdin. Its bases may be among the `named` files.
    fn open(path: &Path, named: &[PathBuf]) -> Result<OpenedBackup, Failure> {
        let file = contents::open(path)?;
        let is_regular = file.metadata().is_ok_and(|kind| kind.is_file());
        let again = is_regular.then(|| file.try_clone()).transpose().map_err(BadBackup::Unreadable)?;
        let chain = Chain::open(file, path, named)?;
        let file = BackupFile {
            header: chain.header().clone(),
            bases: chain.bases().map(|(_, path)| path.to_owned()).collect(),
            chain: Some(chain),
            again,
        };
        Ok(OpenedBackup {
            path: path.to_owned(),
            origin: BackupOrigin::File(Box::new(file)),
            keys: None,
            dropped_keyspaces: BTreeSet::new(),
        })
    }

    /// A verified point of the repository at `url`.
    pub fn of_point(url: &str, point: OpenedPoint) -> OpenedBackup {
        let part = point.header().part;
        OpenedBackup {
            path: if part == BackupPart::ALL { url.into() } else { format!("part {part} of {url}").into() },
            keys: Some(point.key_bounds()),
            origin: BackupOrigin::Repository(Box::new(point)),
            dropped_keyspaces: BTreeSet::new(),
        }
    }

    pub fn header(&self) -> &BackupHeader {
        match &self.origin {
            BackupOrigin::File(file) => &file.header,
            BackupOrigin::Repository(point) => point.header(),
        }
    }

    /// Headers that give the time of each keyspace. In a repository, those times can be far apart.
    pub fn dated_headers(&self) -> Vec<BackupHeader> {
        match &self.origin {
            BackupOrigin::File(file) => vec![file.header.clone()],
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

    /// The saved grants and revocations.
    pub fn rules(&self) -> SavedRules {
        match &self.origin {
            BackupOrigin::File(file) => SavedRules::of_header(&file.header),
            BackupOrigin::Repository(point) => point.rules(),
        }
    }

    /// A text that differs between backups, but not between two restores of the same one.
    pub fn identity(&self) -> String {
        match &self.origin {
            BackupOrigin::File(file) => {
                let BackupHeader { cluster_id, part, started_at_ms, .. } = &file.header;
                format!("{cluster_id} {part} {started_at_ms}")
            }
            BackupOrigin::Repository(point) => {
                point.keyspaces().iter().map(KeyspacePoint::identity).collect::<Vec<_>>().join("\n")
            }
        }
    }

    pub fn is_file(&self) -> bool {
        matches!(self.origin, BackupOrigin::File(_))
    }

    /// Whether it can be read only once.
    pub fn is_pipe(&self) -> bool {
        matches!(&self.origin, BackupOrigin::File(file) if file.again.is_none())
    }

    /// Whether the file at `path` is one of this backup's bases.
    fn depends_on(&self, path: &Path) -> bool {
        let BackupOrigin::File(file) = &self.origin else { return false };
        file.chain.iter().flat_map(Chain::bases).any(|(id, _)| id.is_at(path))
    }

    /// Whether the backup has this keyspace, and is not known to have lost it to a drop.
    pub fn holds(&self, name: &KeyspaceName) -> bool {
        self.header().keyspaces.iter().any(|known| known.name == *name)
            && !self.dropped_keyspaces.contains(name)
    }

    /// Checks the whole chain of a file, and counts its keys. Of a pipe, it checks only the bases.
    pub async fn verify(&mut self) -> Result<(), Failure> {
        let BackupOrigin::File(file) = &self.origin else { return Ok(()) };
        let path = self.path.clone();
        let bases = file.bases.clone();
        let Some(file) = &file.again else {
            return tokio::task::spawn_blocking(move || verify_bases(&bases)).await.map_err(Failure::bug)?;
        };
        let mut file = file.try_clone().map_err(BadBackup::Unreadable)?;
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

    /// Starts to read the keys. Unless it is a pipe, it can be read again once a read has finished.
    pub fn read(&mut self, bar: &ProgressBar) -> Result<BackupBatches, Failure> {
        match &mut self.origin {
            BackupOrigin::File(file) => match file.chain.take() {
                Some(chain) => Ok(BackupBatches::start(chain)),
                None => Ok(BackupBatches::start(file.reopen(&self.path)?)),
            },
            BackupOrigin::Repository(point) => point.read(bar),
        }
    }
}

impl BackupFile {
    fn reopen(&self, path: &Path) -> Result<Chain<File>, Failure> {
        let again = self.again.as_ref().ok_or_else(|| Failure::bug("a pipe cannot be read twice"))?;
        let mut file = again.try_clone().map_err(BadBackup::Unreadable)?;
        file.rewind().map_err(BadBackup::Unreadable)?;
        let chain = Chain::open(file, path, &self.bases)?;
        if *chain.header() != self.header {
            return Err(Failure::usage("the file was overwritten during the restore"));
        }
        Ok(chain)
    }
}

fn verify_bases(bases: &[PathBuf]) -> Result<(), Failure> {
    let Some(newest) = bases.first() else { return Ok(()) };
    let verified = contents::open(newest).and_then(|file| BackupContents::verify(file, newest, bases));
    verified.map(drop).map_err(|failure| failure.at(format_args!("base {}", newest.display())))
}
