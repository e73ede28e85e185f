//! One backup that is being restored, and the thread that reads its keys.

use crate::data::backup::contents::{self, Contents, KeyCounts};
use crate::data::backup_file::{BadBackup, Entry, Header, Reader, Summary};
use crate::failure::Failure;
use anser_client::KeyspaceName;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::mem;
use std::path::{Path, PathBuf};
use tokio::sync::mpsc;

/// A batch ends at this many keys, or at [`BATCH_BYTES`].
const BATCH_KEYS_MAX: usize = 256;
const BATCH_BYTES: usize = 256 * 1024;
/// Number of batches that wait for the writers.
const QUEUED_BATCHES_MAX: usize = 1;

/// A backup whose header has been read.
pub(super) struct Source {
    pub path: PathBuf,
    reader: Reader<File>,
    /// Another handle of the file, if it can be read twice. It shares the reader's position.
    again: Option<File>,
    /// The numbers of keys of each keyspace in the header, once the file is verified. `None` for a pipe.
    pub keys: Option<Vec<KeyCounts>>,
    /// The keyspaces that were dropped during the backup, once the file is verified.
    dropped_keyspaces: BTreeSet<KeyspaceName>,
}

/// A message from the reader thread. After `End` or an error, none follows.
pub(super) enum Batch {
    Entries(Vec<Entry>),
    End(Summary),
}

impl Source {
    /// Opens a backup and reads its header; `-` is stdin.
    pub fn open(path: &Path) -> Result<Source, Failure> {
        let file = contents::open(path)?;
        let is_regular = file.metadata().is_ok_and(|kind| kind.is_file());
        let again = is_regular.then(|| file.try_clone()).transpose().map_err(BadBackup::Unreadable)?;
        Ok(Source {
            path: path.to_owned(),
            reader: Reader::open(file)?,
            again,
            keys: None,
            dropped_keyspaces: BTreeSet::new(),
        })
    }

    pub fn header(&self) -> &Header {
        self.reader.header()
    }

    /// Whether the backup has this keyspace, and is not known to have lost it to a drop.
    pub fn holds(&self, name: &KeyspaceName) -> bool {
        self.header().keyspaces.iter().any(|known| known.name == *name)
            && !self.dropped_keyspaces.contains(name)
    }

    /// Checks the whole file, and counts its keys. Does nothing for a pipe.
    pub async fn verify(&mut self) -> Result<(), Failure> {
        let Some(mut file) = self.again.take() else { return Ok(()) };
        let verify = move || {
            let position = file.stream_position().map_err(BadBackup::Unreadable)?;
            file.rewind().map_err(BadBackup::Unreadable)?;
            let contents = Contents::verify(&file)?;
            file.seek(SeekFrom::Start(position)).map_err(BadBackup::Unreadable)?;
            Ok::<_, Failure>(contents)
        };
        let contents = tokio::task::spawn_blocking(verify).await.map_err(Failure::bug)??;
        self.keys = Some(contents.keys);
        self.dropped_keyspaces = contents.summary.dropped_keyspaces;
        Ok(())
    }

    /// Starts the reader thread. It ends when the receiver is dropped.
    pub fn read(self) -> mpsc::Receiver<Result<Batch, BadBackup>> {
        let (sender, batches) = mpsc::channel(QUEUED_BATCHES_MAX);
        std::thread::spawn(move || {
            let end = send_entries(self.reader, |entries| {
                sender.blocking_send(Ok(Batch::Entries(entries))).is_ok()
            });
            let _receiver_is_gone = sender.blocking_send(end.map(Batch::End));
        });
        batches
    }
}

/// Passes the keys to `send` in batches, until it returns false.
fn send_entries(mut reader: Reader<File>, send: impl Fn(Vec<Entry>) -> bool) -> Result<Summary, BadBackup> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    while let Some(entry) = reader.next()? {
        bytes += entry.saved.bytes();
        entries.push(entry);
        if entries.len() >= BATCH_KEYS_MAX || bytes >= BATCH_BYTES {
            bytes = 0;
            if !send(mem::take(&mut entries)) {
                break;
            }
        }
    }
    send(entries);
    Ok(reader.summary().cloned().unwrap_or_default())
}
