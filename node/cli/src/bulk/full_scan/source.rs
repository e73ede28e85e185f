//! The keys of one keyspace and the pieces of its large collections: from a snapshot while that lasts, and
//! otherwise from a scan.
//!
//! Invariant: each key is returned once, even if the snapshot is lost within the keyspace or a collection.

use super::snapshots::Snapshots;
use crate::failure::Failure;
use anser_client::scan::snapshot::{Remainder, SnapshotPieces, SnapshotScan};
use anser_client::scan::{Scan, ScanEntry};
use anser_client::types::{Pieces, StoredCollection};
use anser_client::{Error, ErrorKind, Key, KeyspaceHandle};

/// The pieces of one large collection.
pub(super) trait PieceSource {
    /// The next piece. The inner error is a lost page, or that of a read of the current collection.
    async fn next_piece(&mut self, key: &Key) -> Result<Result<Option<StoredCollection>, Error>, Failure>;

    /// After a piece, skips the remaining elements, except for the header of a stream.
    fn skip_to_header(&mut self);

    /// The value of another type that has replaced the collection.
    async fn replacement(&self, key: &Key) -> Result<Option<ScanEntry>, Failure>;

    /// After a lost page, the stream's header, so that its copy reuses no ID. `None` if that is lost too.
    async fn stream_header(&mut self, key: &Key) -> Result<Option<StoredCollection>, Failure> {
        self.skip_to_header();
        match self.next_piece(key).await? {
            Err(error) if error.kind() == ErrorKind::DataLost => Ok(None),
            header => Ok(header?),
        }
    }
}

/// Where the next key comes from.
pub(super) enum KeyStream {
    Scan(Box<Scan>),
    Snapshot(Box<SnapshotScan>),
    Remainder(Box<Remainder>),
}

/// Where the next piece of the latest key comes from.
enum KeyPieces {
    Snapshot(Box<SnapshotPieces>),
    Current(Pieces),
    Unread,
}

/// A keyspace that is being read.
pub(super) struct KeySource<'a> {
    keyspace: KeyspaceHandle,
    pub keys: KeyStream,
    pieces: KeyPieces,
    snapshots: &'a mut Snapshots,
}

impl<'a> KeySource<'a> {
    pub fn new(keyspace: KeyspaceHandle, keys: KeyStream, snapshots: &'a mut Snapshots) -> KeySource<'a> {
        KeySource { keyspace, keys, pieces: KeyPieces::Unread, snapshots }
    }

    pub async fn next_key(&mut self) -> Result<Option<ScanEntry>, Failure> {
        self.pieces = KeyPieces::Unread;
        if let KeyStream::Snapshot(scan) = &mut self.keys {
            match scan.next().await {
                Ok(None) => return Ok(None),
                Ok(Some((entry, pieces))) => {
                    if entry.large.is_some() || !entry.collections.is_empty() {
                        self.pieces = KeyPieces::Snapshot(Box::new(pieces));
                    }
                    return Ok(Some(entry));
                }
                Err(error) => self.leave_snapshot(error).await?,
            }
        }
        match &mut self.keys {
            KeyStream::Scan(scan) => Ok(scan.next().await.transpose()?),
            KeyStream::Remainder(remainder) => Ok(remainder.next().await?),
            KeyStream::Snapshot(_) => unreachable!("a snapshot that fails is left"),
        }
    }

    /// Whether the pieces of the latest key may be of several states.
    pub fn is_torn(&self) -> bool {
        matches!(&self.pieces, KeyPieces::Current(pieces) if pieces.has_changed())
    }

    /// The fraction of the keyspace that has been read: from 0 to 1.
    pub fn progress(&self) -> f64 {
        match &self.keys {
            KeyStream::Scan(scan) => scan.progress(),
            KeyStream::Snapshot(scan) => scan.progress(),
            KeyStream::Remainder(remainder) => remainder.progress(),
        }
    }

    async fn leave_snapshot(&mut self, error: Error) -> Result<(), Failure> {
        self.snapshots.on_read_failure(error).await?;
        if let KeyStream::Snapshot(scan) = &self.keys {
            self.keys = KeyStream::Remainder(Box::new(scan.remainder()));
        }
        Ok(())
    }
}

impl PieceSource for KeySource<'_> {
    async fn next_piece(&mut self, key: &Key) -> Result<Result<Option<StoredCollection>, Error>, Failure> {
        if let KeyPieces::Snapshot(pieces) = &mut self.pieces {
            let error = match pieces.next().await {
                Ok(piece) => return Ok(Ok(piece)),
                // The snapshot still holds the other keys.
                Err(error) if error.kind() == ErrorKind::DataLost => return Ok(Err(error)),
                Err(error) => error,
            };
            self.pieces = KeyPieces::Current(pieces.remainder(&self.keyspace));
            self.leave_snapshot(error).await?;
        }
        if matches!(self.pieces, KeyPieces::Unread) {
            self.pieces = KeyPieces::Current(self.keyspace.collection_pieces(key));
        }
        match &mut self.pieces {
            KeyPieces::Current(pieces) => Ok(pieces.next().await.transpose()),
            KeyPieces::Snapshot(_) | KeyPieces::Unread => unreachable!("the current pieces were selected"),
        }
    }

    fn skip_to_header(&mut self) {
        match &mut self.pieces {
            KeyPieces::Snapshot(pieces) => pieces.skip_to_header(),
            KeyPieces::Current(pieces) => pieces.skip_to_header(),
            KeyPieces::Unread => {}
        }
    }

    async fn replacement(&self, key: &Key) -> Result<Option<ScanEntry>, Failure> {
        Ok(self.keyspace.scan_entry(key).await?)
    }
}
