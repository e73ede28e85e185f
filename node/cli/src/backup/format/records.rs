//! The upper layer of a backup file: its records, encoded with postcard. No record spans blocks.
//!
//! postcard is positional, so fields never change. New content is an appended variant of [`Record`] or a new
//! keyspace option. Older releases refuse both instead of dropping them.

use super::base::BaseId;
use crate::bulk::saved::{BackupPart, Piece, SavedKeyspace, SavedSnapshot, TornCollections};
use anser_client::access::AccessList;
use anser_client::{Key, KeyspaceName};
use anser_model::ring::KeyspaceOptions;
use anser_model::types::operation::Kind;
use anser_proto::feed::read::FeedPosition;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// One record of a backup. Its encoding starts with its number, which is its position here, from 0.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Record {
    /// The first record, if every keyspace is available.
    Header(BackupHeader),
    /// The following keys belong to the keyspace with this index in the header.
    Keyspace(usize),
    /// A key and its oldest version.
    Key { key: Key, value: Bytes, expires_at_ms: Option<u64> },
    /// Another version of the preceding key.
    Sibling { value: Bytes, expires_at_ms: Option<u64> },
    /// The last record.
    End(BackupSummary),
    /// The first record, if the keyspaces with these indexes in the header are linearizable.
    HeaderWithModes { header: BackupHeader, linearizable: Vec<usize> },
    /// A key of a linearizable keyspace.
    Register { key: Key, value: Bytes, expires_at_ms: Option<u64>, revision: u64 },
    /// A key that holds a map, set, sorted set or list, with a revision in a linearizable keyspace. Its
    /// elements follow, each in a record of its own, since merges can grow a collection beyond a block.
    Collection { key: Key, kind: Kind, expires_at_ms: Option<u64>, revision: Option<u64> },
    /// A collection of another type that the preceding key's collection hides. Hidden strings are siblings.
    HiddenCollection { kind: Kind, expires_at_ms: Option<u64> },
    /// An element of the preceding collection. The items of a list have empty names, and the members of a
    /// set have empty contents. A score is a big-endian IEEE 754 double.
    Element { name: Bytes, content: Bytes },
    /// The cluster's grants and revocations, if it has any. It directly follows the header in its block, so
    /// that a restore from a pipe can enforce them before it writes a key. The protocol's released
    /// `AccessDescription` fixes this encoding.
    Access(AccessList),
    /// This keyspace was dropped during the backup, so the file has at most some of its keys.
    Dropped(KeyspaceName),
    /// Like `HeaderWithModes`, if any keyspace is grouped.
    HeaderWithGroups { header: BackupHeader, linearizable: Vec<usize>, grouped: Vec<usize> },
    /// Like `Collection`, for a part of a large one. Only its first piece counts as a key.
    Piece { key: Key, kind: Kind, expires_at_ms: Option<u64>, revision: Option<u64>, piece: Piece },
    /// The base of an incremental backup. It precedes the header, so that older releases refuse the file
    /// before they change anything.
    Base(BaseId),
    /// This many next keys of the base are unchanged. None is in pieces.
    Copy(u64),
    /// This many next keys or pieces of the base are left out, as are all that remain at the end.
    Skip(u64),
    /// The keyspaces that are a snapshot. It precedes the summary, since a snapshot can be lost.
    Snapshot(SavedSnapshot),
    /// The collections that changed between their pieces, if there are any.
    Torn(TornCollections),
    /// The collections with lost pages, if there are any.
    Lost(TornCollections),
    /// A stream, or a piece of one. Each of its records follows as an element, encoded as the nodes store it.
    /// The index is left out and the length is 0, since a restore rebuilds both.
    Stream { key: Key, expires_at_ms: Option<u64>, revision: u64, piece: Option<Piece> },
    /// Like `HeaderWithGroups`, if any keyspace has a change feed. Each index comes with the retention in
    /// milliseconds.
    HeaderWithFeeds {
        header: BackupHeader,
        linearizable: Vec<usize>,
        grouped: Vec<usize>,
        feeds: Vec<(usize, u64)>,
    },
    /// Only in the segments of a repository.
    Feed(FeedRecord),
    /// Like `HeaderWithFeeds`, if any keyspace has an option that differs from its default. The ring record
    /// fixes the encoding of each index's list.
    HeaderWithOptions {
        header: BackupHeader,
        linearizable: Vec<usize>,
        grouped: Vec<usize>,
        feeds: Vec<(usize, u64)>,
        options: Vec<(usize, KeyspaceOptions)>,
    },
}

/// The records that a segment has besides those of its keys.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FeedRecord {
    /// The position of the following key or piece.
    Position(FeedPosition),
    /// A key that is absent.
    Deleted { position: FeedPosition, key: Key },
    /// A range of which this batch has every key.
    Resync { from: FeedPosition, to: FeedPosition },
    /// The end of a batch.
    BatchEnd,
}

/// The origin and scope of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHeader {
    /// When the backup started, as Unix time in milliseconds.
    pub started_at_ms: u64,
    pub cluster_name: String,
    /// The cluster's ID, in hexadecimal.
    pub cluster_id: String,
    pub part: BackupPart,
    pub keyspaces: Vec<SavedKeyspace>,
    /// The grants and revocations. Encoded apart, in [`Record::Access`].
    #[serde(skip)]
    pub access: AccessList,
    /// The base, if the backup is incremental. Encoded apart, in [`Record::Base`].
    #[serde(skip)]
    pub base: Option<BaseId>,
}

/// The outcome of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSummary {
    /// The number of keys, including those that an incremental backup takes from its base.
    pub keys: u64,
    /// The nodes with replicas that were not read.
    pub unread_nodes: Vec<String>,
    /// The hints that no live replica had fetched when the backup stopped waiting.
    pub undelivered_hints: u64,
    /// The keyspaces that were dropped before all their keys were read. Encoded apart, in
    /// [`Record::Dropped`].
    #[serde(skip)]
    pub dropped_keyspaces: BTreeSet<KeyspaceName>,
    /// `None` if no keyspace is a snapshot. Encoded apart, in [`Record::Snapshot`].
    #[serde(skip)]
    pub snapshot: Option<SavedSnapshot>,
    /// Encoded apart, in [`Record::Torn`].
    #[serde(skip)]
    pub torn: TornCollections,
    /// The collections with lost pages. Encoded apart, in [`Record::Lost`].
    #[serde(skip)]
    pub lost: TornCollections,
}

impl BackupHeader {
    /// How this backup differs from `other` in its cluster or part, if it does.
    pub fn origin_difference(&self, other: &BackupHeader) -> Option<String> {
        if self.cluster_id != other.cluster_id {
            let name = self.cluster_name.escape_debug();
            let id = self.cluster_id.escape_debug();
            return Some(format!("it is a backup of another cluster, {name} with ID {id}"));
        }
        (self.part != other.part).then(|| format!("it holds part {} instead of {}", self.part, other.part))
    }

    /// The first record of a file.
    pub(super) fn into_record(self) -> Record {
        let indexes = |is_selected: fn(&SavedKeyspace) -> bool| -> Vec<usize> {
            let keyspaces = self.keyspaces.iter().enumerate();
            keyspaces.filter(|(_, keyspace)| is_selected(keyspace)).map(|(index, _)| index).collect()
        };
        let linearizable = indexes(|keyspace| keyspace.is_linearizable);
        let grouped = indexes(|keyspace| keyspace.is_grouped);
        let keyspaces = self.keyspaces.iter().enumerate();
        let feeds: Vec<(usize, u64)> =
            keyspaces.filter_map(|(index, keyspace)| Some((index, keyspace.feed_ms?))).collect();
        let lists = self.keyspaces.iter().map(|keyspace| keyspace.options.clone()).enumerate();
        let options: Vec<(usize, KeyspaceOptions)> = lists.filter(|(_, list)| !list.is_empty()).collect();
        match linearizable.is_empty() {
            _ if !options.is_empty() => {
                Record::HeaderWithOptions { header: self, linearizable, grouped, feeds, options }
            }
            _ if !feeds.is_empty() => Record::HeaderWithFeeds { header: self, linearizable, grouped, feeds },
            _ if !grouped.is_empty() => Record::HeaderWithGroups { header: self, linearizable, grouped },
            true => Record::Header(self),
            false => Record::HeaderWithModes { header: self, linearizable },
        }
    }

    /// The header in a file's first record; `None` if that is not a valid header.
    pub(super) fn from_record(record: Record) -> Option<BackupHeader> {
        let (mut header, linearizable) = match record {
            Record::Header(header) => (header, Vec::new()),
            Record::HeaderWithModes { header, linearizable } => (header, linearizable),
            Record::HeaderWithOptions { mut header, linearizable, grouped, feeds, options } => {
                for (index, list) in options {
                    header.keyspaces.get_mut(index)?.options = list;
                }
                let record = Record::HeaderWithFeeds { header, linearizable, grouped, feeds };
                return BackupHeader::from_record(record);
            }
            Record::HeaderWithFeeds { mut header, linearizable, grouped, feeds } => {
                for (index, retention_ms) in feeds {
                    header.keyspaces.get_mut(index)?.feed_ms = Some(retention_ms);
                }
                return BackupHeader::from_record(Record::HeaderWithGroups { header, linearizable, grouped });
            }
            Record::HeaderWithGroups { mut header, linearizable, grouped } => {
                for index in grouped {
                    header.keyspaces.get_mut(index)?.is_grouped = true;
                }
                (header, linearizable)
            }
            _ => return None,
        };
        for index in linearizable {
            header.keyspaces.get_mut(index)?.is_linearizable = true;
        }
        header.part.is_valid().then_some(header)
    }
}

impl BackupSummary {
    /// Whether a keyspace is a snapshot.
    pub fn is_snapshot(&self, keyspace: &KeyspaceName) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| snapshot.keyspaces.contains(keyspace))
    }
}
