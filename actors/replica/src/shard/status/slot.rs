//! The formats of the status slot: a format byte, followed by postcard.
//!
//! A slot is written in the oldest format that can hold it, which is also the shortest.

use super::feed::StoredFeeds;
use super::holes::{StoredAcceptances, StoredHoles, StoredKeys};
use super::sole_replicas::StoredTrees;
use super::writers::StoredWriters;
use crate::shard::fence::Fence;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::PartitionGroup;
use anser_model::{DirectoryId, NodeId, PartitionId};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// From data format 13. Written only while a rebuild or a hole follows an accepted loss.
const FORMAT_WITH_SOURCES: u8 = 7;
/// From data format 12. Written only while a keyspace has a change feed.
const FORMAT_WITH_FEEDS: u8 = 6;
/// From data format 12. Written only while a hole needs it, or once the end of the log was lost.
const FORMAT_WITH_KEYS: u8 = 5;
/// Written only while there are holes.
const FORMAT_WITH_HOLES: u8 = 4;
/// Written only while there are writer IDs.
const FORMAT_WITH_WRITERS: u8 = 3;
/// The format of protocol version 2.
const FORMAT_FENCED: u8 = 2;
/// The format of protocol version 1. It is still written while there is no fence and no lost sole replica.
const FORMAT_UNFENCED: u8 = 1;

/// The slot in format 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SlotV1 {
    pub ring_directory: Option<DirectoryId>,
    pub lost: BTreeSet<PartitionId>,
    pub wiping: BTreeSet<PartitionGroup>,
}

/// The slot in format 2.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SlotV2 {
    pub content: SlotV1,
    pub fence: Option<Fence>,
    pub lost_sole: StoredTrees,
}

/// The slot in format 7. Format 6 ends with the feeds, format 5 before them, format 4 with the holes, and
/// format 3 before them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Slot {
    pub replicas: SlotV2,
    pub writers: StoredWriters,
    pub holes: StoredHoles,
    pub keys: StoredKeys,
    pub lost_log_ends: u32,
    pub feeds: StoredFeeds,
    pub intact_sources: BTreeMap<PartitionId, BTreeSet<NodeId>>,
    pub accepted: StoredAcceptances,
}

impl Slot {
    /// Returns `None` if the slot is corrupt or of an unknown format.
    pub fn decode(bytes: &[u8]) -> Option<Slot> {
        let (format, rest) = bytes.split_first()?;
        let (replicas, writers) = match *format {
            FORMAT_WITH_SOURCES => return read(rest),
            FORMAT_WITH_FEEDS => {
                let (replicas, writers, holes, keys, lost_log_ends, feeds) = read(rest)?;
                return Some(Slot {
                    replicas,
                    writers,
                    holes,
                    keys,
                    lost_log_ends,
                    feeds,
                    ..Slot::default()
                });
            }
            FORMAT_WITH_KEYS => {
                let (replicas, writers, holes, keys, lost_log_ends) = read(rest)?;
                return Some(Slot { replicas, writers, holes, keys, lost_log_ends, ..Slot::default() });
            }
            FORMAT_WITH_HOLES => {
                let (replicas, writers, holes) = read(rest)?;
                return Some(Slot { replicas, writers, holes, ..Slot::default() });
            }
            FORMAT_WITH_WRITERS => read(rest)?,
            FORMAT_FENCED => (read(rest)?, StoredWriters::new()),
            FORMAT_UNFENCED => {
                let fence = Some(Fence::default());
                let lost_sole = StoredTrees::new();
                (SlotV2 { content: read(rest)?, fence, lost_sole }, StoredWriters::new())
            }
            _ => return None,
        };
        Some(Slot { replicas, writers, ..Slot::default() })
    }

    pub fn encode(&self) -> Bytes {
        let Slot { replicas, writers, holes, keys, lost_log_ends, feeds, intact_sources, accepted } = self;
        let written = if !intact_sources.is_empty() || !accepted.is_empty() {
            postcard::to_extend(self, Vec::from([FORMAT_WITH_SOURCES]))
        } else if !feeds.is_empty() {
            let fields = (replicas, writers, holes, keys, lost_log_ends, feeds);
            postcard::to_extend(&fields, Vec::from([FORMAT_WITH_FEEDS]))
        } else if !keys.is_empty() || *lost_log_ends > 0 {
            let fields = (replicas, writers, holes, keys, lost_log_ends);
            postcard::to_extend(&fields, Vec::from([FORMAT_WITH_KEYS]))
        } else if !holes.is_empty() {
            postcard::to_extend(&(replicas, writers, holes), Vec::from([FORMAT_WITH_HOLES]))
        } else if !writers.is_empty() {
            postcard::to_extend(&(replicas, writers), Vec::from([FORMAT_WITH_WRITERS]))
        } else if replicas.fence == Some(Fence::default()) && replicas.lost_sole.is_empty() {
            postcard::to_extend(&replicas.content, Vec::from([FORMAT_UNFENCED]))
        } else {
            postcard::to_extend(replicas, Vec::from([FORMAT_FENCED]))
        };
        // Encoding into memory cannot fail. An empty slot would be rejected when it is loaded.
        written.unwrap_or_default().into()
    }
}

/// Decodes a value that must fill `bytes` exactly.
fn read<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(bytes).ok()?;
    rest.is_empty().then_some(value)
}
