//! The body of a repository's segment: a backup file that holds the events of change feeds.
//!
//! A collection's pieces may span segments, so their continuity is not checked here.

use super::blocks::BadBackup;
use super::encoder::BackupEncoder;
use super::reader::{BackupEdit, BackupReader};
use super::records::{BackupHeader, BackupSummary, FeedRecord};
use crate::bulk::saved::SavedKey;
use anser_client::Key;
use anser_proto::feed::read::FeedPosition;
use std::io::Read;

/// An event of one keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SegmentItem {
    /// The state of a key, or one piece of it.
    Key { position: FeedPosition, saved: SavedKey },
    /// The key is absent.
    Deleted { position: FeedPosition, key: Key },
    /// Deletes the keys of earlier batches with `from` ≤ position < `to`.
    Resync { from: FeedPosition, to: FeedPosition },
    /// Completes a batch. A batch without it is ignored.
    BatchEnd,
}

impl SegmentItem {
    /// Whether it counts as a changed key. Of a collection's pieces, only the first does.
    pub fn is_change(&self) -> bool {
        match self {
            SegmentItem::Key { saved, .. } => !saved.is_continuation(),
            SegmentItem::Deleted { .. } => true,
            SegmentItem::Resync { .. } | SegmentItem::BatchEnd => false,
        }
    }
}

impl BackupEncoder {
    /// Adds an item of the selected keyspace.
    #[must_use]
    pub fn item(&mut self, item: SegmentItem) -> Vec<u8> {
        match item {
            SegmentItem::Key { position, saved } => {
                let mut bytes = self.feed_record(FeedRecord::Position(position));
                bytes.append(&mut self.key(saved));
                bytes
            }
            SegmentItem::Deleted { position, key } => self.feed_record(FeedRecord::Deleted { position, key }),
            SegmentItem::Resync { from, to } => self.feed_record(FeedRecord::Resync { from, to }),
            SegmentItem::BatchEnd => self.feed_record(FeedRecord::BatchEnd),
        }
    }
}

/// The decrypted body of a segment that is being read.
pub struct SegmentReader<R>(BackupReader<R>);

impl<R: Read> SegmentReader<R> {
    /// Reads the header, with its access rules.
    pub fn open(source: R) -> Result<SegmentReader<R>, BadBackup> {
        let mut reader = BackupReader::open(source)?;
        reader.is_segment = true;
        Ok(SegmentReader(reader))
    }

    pub fn header(&self) -> &BackupHeader {
        self.0.header()
    }

    /// The summary, once [`Self::next`] has returned `None`.
    pub fn summary(&self) -> Option<&BackupSummary> {
        self.0.summary()
    }

    /// The next item, and the index of its keyspace in the header. `None` means that the body is intact.
    pub fn next(&mut self) -> Result<Option<(usize, SegmentItem)>, BadBackup> {
        let Some(edit) = self.0.next()? else { return Ok(None) };
        let BackupEdit::Feed { keyspace, record } = edit else {
            return Err(self.0.corrupt("a key has no position"));
        };
        let item = match record {
            FeedRecord::Position(position) => match self.0.next()? {
                Some(BackupEdit::Insert(entry)) if entry.keyspace == keyspace => {
                    SegmentItem::Key { position, saved: entry.saved }
                }
                _ => return Err(self.0.corrupt("a position has no key")),
            },
            FeedRecord::Deleted { position, key } => SegmentItem::Deleted { position, key },
            FeedRecord::Resync { from, to } => SegmentItem::Resync { from, to },
            FeedRecord::BatchEnd => SegmentItem::BatchEnd,
        };
        Ok(Some((keyspace, item)))
    }
}
