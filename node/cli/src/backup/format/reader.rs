//! Reads the edits of one backup file in order, and checks its structure.
//!
//! Memory is bounded by one block, and one key or piece.

use super::blocks::{BadBackup, BlockReader};
use super::records::{BackupHeader, BackupSummary, FeedRecord, Record};
use crate::bulk::saved::TornCollections;
use crate::bulk::saved::{Piece, SavedKey};
use anser_client::access::AccessList;
use anser_client::types::StoredCollection;
use anser_client::{Key, KeyspaceName, Revision, StoredValue};
use anser_model::types::operation::{Collection, Kind, Score};
use anser_proto::frame::MERGED_FRAME_BYTES_MAX;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::io::{Read, Seek};
use std::mem;

/// Maximum number of versions of a key: 64 from each of 1,024 nodes that minted in isolation.
const VERSIONS_MAX: usize = 65_536;

/// The bytes that an element counts besides its name and content: less than it takes in any key state.
const ELEMENT_BYTES_MIN: usize = 4;

const MISSING_PIECE: &str = "a piece of a collection is missing";

/// A key of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupEntry {
    /// The index of its keyspace in the header.
    pub keyspace: usize,
    pub saved: SavedKey,
}

/// A step that builds a backup's keys from those of its base. A full backup only inserts.
#[derive(Debug)]
pub(super) enum BackupEdit {
    Insert(BackupEntry),
    Copy { keyspace: usize, count: u64 },
    Skip(u64),
    Feed { keyspace: usize, record: FeedRecord },
}

/// A collection whose elements are being read.
struct OpenCollection {
    kind: Kind,
    expires_at_ms: Option<u64>,
    elements: Vec<(Bytes, Bytes)>,
}

impl OpenCollection {
    /// `None` if it is empty, or its elements do not fit its type.
    fn finish(self) -> Option<StoredCollection> {
        let OpenCollection { kind, expires_at_ms, elements } = self;
        let is_valid = |(name, content): &(Bytes, Bytes)| {
            Collection::accepts(kind, content) && (kind != Kind::List || name.is_empty())
        };
        let count = elements.len();
        let elements = elements.into_iter().take_while(is_valid);
        let collection = match kind {
            Kind::Map => Collection::map(elements),
            Kind::Set => Collection::set(elements.map(|(member, _)| member)),
            Kind::List => Collection::list(elements.map(|(_, item)| item)),
            Kind::SortedSet => Collection::sorted_set(
                elements.filter_map(|(member, score)| Some((member, Score::from_bytes(&score)?))),
            ),
            Kind::Stream => Collection::of_stream_elements(elements)?.without_derived(),
            Kind::String => return None,
        };
        (count > 0 && collection.len() == count).then(|| StoredCollection::new(collection, expires_at_ms))
    }
}

/// A backup file that is being read.
pub struct BackupReader<R> {
    records: Records<R>,
    header: BackupHeader,
    /// Whether the file may start and end within a collection.
    pub(super) is_segment: bool,
    keyspace: Option<usize>,
    /// The latest key. It is complete once another key, a keyspace or the end follows.
    open: Option<BackupEntry>,
    open_collection: Option<OpenCollection>,
    open_bytes: usize,
    /// Another edit that follows the key which was returned last.
    pending: Option<BackupEdit>,
    keys: u64,
    /// The parts of the summary that have records of their own.
    trailer: BackupSummary,
    /// The keyspaces that end within a collection, which only a dropped one may.
    interrupted: BTreeSet<usize>,
    summary: Option<BackupSummary>,
}

impl<R: Read> BackupReader<R> {
    /// Reads the signature, and the header with its access rules.
    pub fn open(source: R) -> Result<BackupReader<R>, BadBackup> {
        let mut records = Records { blocks: BlockReader::open(source)?, content: Vec::new(), position: 0 };
        let header = match records.next()? {
            Record::Base(id) if id.is_valid() => BackupHeader::from_record(records.next()?)
                .map(|header| BackupHeader { base: Some(id), ..header }),
            record => BackupHeader::from_record(record),
        };
        let mut header = header.ok_or_else(|| records.blocks.corrupt("it has no valid header"))?;
        header.access = records.next_access().unwrap_or_default();
        Ok(BackupReader {
            records,
            header,
            is_segment: false,
            keyspace: None,
            open: None,
            open_collection: None,
            open_bytes: 0,
            pending: None,
            keys: 0,
            trailer: BackupSummary::default(),
            interrupted: BTreeSet::new(),
            summary: None,
        })
    }

    pub fn header(&self) -> &BackupHeader {
        &self.header
    }

    /// The summary, once the whole file has been checked.
    pub fn summary(&self) -> Option<&BackupSummary> {
        self.summary.as_ref()
    }

    pub(super) fn bytes_read(&self) -> u64 {
        self.records.blocks.offset
    }

    /// The checksum of the bytes read.
    pub(super) fn checksum(&self) -> u32 {
        self.records.blocks.checksum
    }

    /// The next edit. `None` means that the file is complete and intact.
    pub(super) fn next(&mut self) -> Result<Option<BackupEdit>, BadBackup> {
        while self.summary.is_none() && self.pending.is_none() {
            let record = self.records.next()?;
            if !matches!(record, Record::Element { .. }) {
                self.close_collection()?;
                self.check_continuity(&record)?;
            }
            let complete = match record {
                Record::Base(_)
                | Record::Header(_)
                | Record::HeaderWithModes { .. }
                | Record::HeaderWithFeeds { .. }
                | Record::HeaderWithOptions { .. }
                | Record::HeaderWithGroups { .. } => {
                    return Err(self.corrupt("it has a second header"));
                }
                Record::Keyspace(index) if index < self.header.keyspaces.len() => {
                    self.keyspace = Some(index);
                    self.open.take()
                }
                Record::Keyspace(_) => return Err(self.corrupt("a keyspace is not in the header")),
                Record::Key { key, value, expires_at_ms } => {
                    self.open_key(key, Some(StoredValue::new(value, expires_at_ms)), None)?
                }
                Record::Register { key, value, expires_at_ms, revision } => {
                    self.open_key(key, Some(StoredValue::new(value, expires_at_ms)), Some(revision))?
                }
                Record::Collection { .. }
                | Record::Piece { .. }
                | Record::HiddenCollection { .. }
                | Record::Stream { .. } => self.start_collection(record)?,
                Record::Element { name, content } => {
                    self.add_element(name, content)?;
                    None
                }
                Record::Sibling { value, expires_at_ms } => {
                    self.add_sibling(StoredValue::new(value, expires_at_ms))?;
                    None
                }
                Record::Copy(count) => {
                    let keyspace = self.count_keys(count)?;
                    self.pending = Some(BackupEdit::Copy { keyspace, count });
                    self.open.take()
                }
                Record::Skip(count) => {
                    self.pending = Some(BackupEdit::Skip(count));
                    self.open.take()
                }
                Record::Feed(record) => {
                    self.pending = Some(BackupEdit::Feed { keyspace: self.count_keys(0)?, record });
                    self.open.take()
                }
                Record::Access(_) => return Err(self.corrupt("its access rules are out of place")),
                Record::Dropped(_) | Record::Snapshot(_) | Record::Torn(_) | Record::Lost(_) => {
                    self.add_to_trailer(record)?;
                    self.open.take()
                }
                Record::End(summary) => {
                    self.finish(summary)?;
                    self.open.take()
                }
            };
            if let Some(entry) = complete {
                return Ok(Some(BackupEdit::Insert(entry)));
            }
        }
        Ok(self.pending.take())
    }

    /// Counts further keys, and returns the index of their keyspace.
    fn count_keys(&mut self, count: u64) -> Result<usize, BadBackup> {
        let keyspace = self.keyspace.ok_or_else(|| self.corrupt("a key has no keyspace"))?;
        if self.interrupted.contains(&keyspace) {
            return Err(self.corrupt(MISSING_PIECE));
        }
        self.keys = self.keys.saturating_add(count);
        Ok(keyspace)
    }

    fn add_to_trailer(&mut self, record: Record) -> Result<(), BadBackup> {
        let find = |name: &KeyspaceName| self.header.keyspaces.iter().find(|known| known.name == *name);
        let is_linearizable = |name| find(name).is_some_and(|known| known.is_linearizable);
        match record {
            Record::Dropped(name) if find(&name).is_some() => {
                self.trailer.dropped_keyspaces.insert(name);
            }
            Record::Dropped(_) => return Err(self.corrupt("a keyspace is not in the header")),
            Record::Snapshot(ref snapshot) if snapshot.keyspaces.iter().all(is_linearizable) => {
                self.trailer.snapshot = Some(snapshot.clone());
            }
            Record::Torn(torn) if torn.is_valid() => self.trailer.torn = torn,
            Record::Lost(lost) if lost.is_valid() => self.trailer.lost = lost,
            _ => return Err(self.corrupt("its snapshot or its torn collections are invalid")),
        }
        Ok(())
    }

    fn finish(&mut self, summary: BackupSummary) -> Result<(), BadBackup> {
        if summary.keys != self.keys {
            return Err(self.corrupt("the number of keys differs from its summary"));
        }
        let mut interrupted = self.interrupted.iter().filter_map(|index| self.header.keyspaces.get(*index));
        if interrupted.any(|keyspace| !self.trailer.dropped_keyspaces.contains(&keyspace.name)) {
            return Err(self.corrupt(MISSING_PIECE));
        }
        self.records.end()?;
        let BackupSummary { dropped_keyspaces, snapshot, torn, lost, .. } = mem::take(&mut self.trailer);
        self.summary = Some(BackupSummary { dropped_keyspaces, snapshot, torn, lost, ..summary });
        Ok(())
    }

    /// Starts the next key, and returns the previous one.
    fn open_key(
        &mut self,
        key: Key,
        version: Option<StoredValue>,
        revision: Option<u64>,
    ) -> Result<Option<BackupEntry>, BadBackup> {
        let keyspace = self.count_keys(1)?;
        if self.header.keyspaces.get(keyspace).is_none_or(|known| known.is_linearizable != revision.is_some())
        {
            return Err(self.corrupt("a key does not fit the mode of its keyspace"));
        }
        self.open_bytes = version.as_ref().map_or(0, |first| first.value.len());
        let versions = Vec::from_iter(version);
        let revision = revision.map(Revision::new);
        let saved = SavedKey { key, versions, collections: Vec::new(), revision, piece: None };
        Ok(self.open.replace(BackupEntry { keyspace, saved }))
    }

    /// Starts a collection, and returns the previous key or piece if that is complete.
    fn start_collection(&mut self, record: Record) -> Result<Option<BackupEntry>, BadBackup> {
        let empty = |kind, expires_at_ms| OpenCollection { kind, expires_at_ms, elements: Vec::new() };
        match record {
            Record::Collection { key, kind, expires_at_ms, revision } if kind != Kind::Stream => {
                self.open_collection = Some(empty(kind, expires_at_ms));
                self.open_key(key, None, revision)
            }
            Record::Piece { key, kind, expires_at_ms, revision, piece } if kind != Kind::Stream => {
                self.open_collection = Some(empty(kind, expires_at_ms));
                self.open_piece(key, revision, piece)
            }
            Record::HiddenCollection { kind, expires_at_ms } if kind != Kind::Stream => {
                self.open_hidden(empty(kind, expires_at_ms)).map(|()| None)
            }
            Record::Stream { key, expires_at_ms, revision, piece } => {
                self.open_collection = Some(empty(Kind::Stream, expires_at_ms));
                match piece {
                    Some(piece) => self.open_piece(key, Some(revision), piece),
                    None => self.open_key(key, None, Some(revision)),
                }
            }
            _ => Err(self.corrupt("a stream is out of place")),
        }
    }

    /// Starts a piece, and returns the previous key or piece.
    fn open_piece(
        &mut self,
        key: Key,
        revision: Option<u64>,
        piece: Piece,
    ) -> Result<Option<BackupEntry>, BadBackup> {
        let revision = revision.ok_or_else(|| self.corrupt("a piece has no revision"))?;
        let previous = self.open_key(key, None, Some(revision))?;
        self.keys -= u64::from(piece.offset > 0);
        if let Some(entry) = &mut self.open {
            entry.saved.piece = Some(piece);
        }
        Ok(previous)
    }

    /// Checks that a record continues a collection exactly if its last piece is still to come.
    fn check_continuity(&mut self, record: &Record) -> Result<(), BadBackup> {
        if self.is_segment {
            return Ok(());
        }
        let expected = self.open.as_ref().and_then(|BackupEntry { saved, .. }| {
            let piece = saved.piece.filter(|piece| !piece.is_last)?;
            let collection = saved.collections.first()?;
            Some((&saved.key, collection.elements().kind(), piece.offset + collection.len()))
        });
        let found = match record {
            Record::Piece { key, kind, piece, .. } if piece.offset > 0 => Some((key, *kind, piece.offset)),
            Record::Stream { key, piece: Some(piece), .. } if piece.offset > 0 => {
                Some((key, Kind::Stream, piece.offset))
            }
            Record::Keyspace(_) | Record::Dropped(_) => {
                self.interrupted.extend(expected.and(self.keyspace));
                return Ok(());
            }
            _ => None,
        };
        if found == expected { Ok(()) } else { Err(self.corrupt(MISSING_PIECE)) }
    }

    /// Commands see the first type in the order of [`Kind`], so hidden ones follow in that order.
    fn open_hidden(&mut self, hidden: OpenCollection) -> Result<(), BadBackup> {
        let saved = self.open.as_ref().map(|entry| &entry.saved).filter(|saved| saved.revision.is_none());
        let last = saved.and_then(|saved| saved.collections.last());
        if last.is_none_or(|last| last.elements().kind() >= hidden.kind) {
            return Err(self.corrupt("a hidden collection is out of place"));
        }
        self.open_collection = Some(hidden);
        Ok(())
    }

    fn add_element(&mut self, name: Bytes, content: Bytes) -> Result<(), BadBackup> {
        self.open_bytes += name.len() + content.len() + ELEMENT_BYTES_MIN;
        match &mut self.open_collection {
            None => Err(self.corrupt("an element has no collection")),
            Some(open) if self.open_bytes <= MERGED_FRAME_BYTES_MAX => {
                open.elements.push((name, content));
                Ok(())
            }
            Some(_) => Err(self.corrupt("a key is larger than any cluster can hold")),
        }
    }

    fn close_collection(&mut self) -> Result<(), BadBackup> {
        let Some(open) = self.open_collection.take() else { return Ok(()) };
        let collection = open.finish().ok_or_else(|| self.corrupt("a collection has invalid elements"))?;
        if let Some(entry) = &mut self.open {
            entry.saved.collections.push(collection);
        }
        Ok(())
    }

    fn add_sibling(&mut self, version: StoredValue) -> Result<(), BadBackup> {
        self.open_bytes += version.value.len();
        match self.open.as_mut().map(|entry| &mut entry.saved) {
            None => Err(self.corrupt("a sibling has no key")),
            Some(SavedKey { revision: Some(_), .. }) => {
                Err(self.corrupt("a key with a revision has a sibling"))
            }
            Some(saved)
                if saved.versions.len() < VERSIONS_MAX && self.open_bytes <= MERGED_FRAME_BYTES_MAX =>
            {
                saved.versions.push(version);
                Ok(())
            }
            Some(_) => Err(self.corrupt("a key is larger than any cluster can hold")),
        }
    }

    pub(super) fn corrupt(&self, reason: &'static str) -> BadBackup {
        self.records.blocks.corrupt(reason)
    }
}

impl<R: Read + Seek> BackupReader<R> {
    /// The number of keys, and the collections with lost pages. It skips the blocks before the last, so it
    /// detects an incomplete file, but not every corruption.
    pub fn skim(self) -> Result<(u64, TornCollections), BadBackup> {
        let Records { mut blocks, .. } = self.records;
        let mut records = Records { content: blocks.last()?, position: 0, blocks };
        let mut lost = TornCollections::default();
        loop {
            match records.next()? {
                Record::Lost(collections) => lost = collections,
                Record::End(summary) => return records.end().map(|()| (summary.keys, lost)),
                _ => {}
            }
        }
    }
}

/// The records of a sequence of blocks.
struct Records<R> {
    blocks: BlockReader<R>,
    content: Vec<u8>,
    position: usize,
}

impl<R: Read> Records<R> {
    fn next(&mut self) -> Result<Record, BadBackup> {
        if self.position == self.content.len() {
            // Free a large block before the next one is read.
            self.content = Vec::new();
            self.position = 0;
            self.content = self.blocks.next()?;
        }
        let unread = self.content.get(self.position..).unwrap_or_default();
        // The checksum is correct, so a newer release wrote the record.
        let (record, rest) = postcard::take_from_bytes(unread)
            .map_err(|_| BadBackup::UnknownRecord(self.blocks.block_offset))?;
        self.position = self.content.len() - rest.len();
        Ok(record)
    }

    /// Takes the next record of the current block if it holds access rules.
    fn next_access(&mut self) -> Option<AccessList> {
        let unread = self.content.get(self.position..)?;
        let (Record::Access(access), rest) = postcard::take_from_bytes(unread).ok()? else { return None };
        self.position = self.content.len() - rest.len();
        Some(access)
    }

    fn end(&mut self) -> Result<(), BadBackup> {
        if self.position < self.content.len() {
            return Err(self.blocks.corrupt("data follows its end"));
        }
        self.blocks.end()
    }
}
