//! Reads the keys of a span from a source, page by page. Unlike a Merkle diff, it relies on no local data.

use super::wanted_keys::WantedKeys;
use crate::shard::Shard;
use crate::span;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_proto::replicate::{HolePage, KeySet, KeySpan, PageEntry, PageKey, ReplicaReply, ReplicaRequest};
use anser_storage::hash_of_key;

/// The progress of one full read.
#[derive(Clone, Debug)]
pub(super) struct FullRead {
    pub keys: KeySpan,
    /// The last key that the source has covered.
    pub cursor: Option<PageKey>,
    /// Whether the keys are merged. Otherwise the read only verifies that the source can read them.
    merges: bool,
    /// Set if the source counts for each key separately.
    pub wanted: Option<WantedKeys>,
    is_done: bool,
}

impl FullRead {
    pub fn new(keys: KeySpan, cursor: Option<PageKey>, merges: bool) -> FullRead {
        FullRead { keys, cursor, merges, wanted: None, is_done: false }
    }

    /// The next request, or `None` if the read is complete.
    pub fn next_request(&self, shard: &Shard) -> Option<ReplicaRequest> {
        if self.is_done {
            return None;
        }
        let partition = self.keys.partition;
        let gc_generation = shard.gc_generation();
        if self.wanted.is_none() && self.keys == span::of_partition(partition) {
            return Some(ReplicaRequest::ReadPage { partition, gc_generation, after: self.cursor.clone() });
        }
        let from = match (&self.cursor, &shard.assignment) {
            (Some(last), Some(ring)) => ring.store_key(partition, last.keyspace, &last.key).behind(),
            _ => self.keys.from.clone(),
        };
        let span = KeySpan { from, ..self.keys.clone() };
        Some(match &self.wanted {
            Some(wanted) => wanted.request(gc_generation, span),
            None => ReplicaRequest::ReadSpan { gc_generation, span: Box::new(span) },
        })
    }

    /// Consumes a reply. Returns the entries to merge, or `None` if the reply is invalid.
    pub fn on_reply(&mut self, shard: &Shard, reply: ReplicaReply) -> Option<Vec<PageEntry>> {
        let ring = shard.assignment.as_ref()?;
        let partition = self.keys.partition;
        let (mut entries, cursor) = match reply {
            ReplicaReply::HolePage(page) => {
                let HolePage { entries, more, lacking } = *page;
                let wanted = self.wanted.as_mut()?;
                let hash = |PageEntry { place, .. }: &PageEntry| {
                    hash_of_key(ring.store_key(partition, place.keyspace, &place.key).as_bytes())
                };
                let sent: KeySet = entries.iter().map(hash).collect();
                let cursor = if wanted.on_page(&sent, &lacking) { more } else { None };
                let entries: Vec<PageEntry> =
                    entries.into_iter().filter_map(|entry| wanted.prepare(entry)).collect();
                (entries, cursor)
            }
            _ if self.wanted.is_some() => return None,
            ReplicaReply::Page { entries, more } => {
                let cursor = if more { Some(entries.last()?.place.clone()) } else { None };
                (entries, cursor)
            }
            ReplicaReply::PartialPage { entries, more } => (entries, more),
            _ => return None,
        };
        self.is_done = cursor.is_none();
        self.cursor = cursor;
        // A source may also store keyspaces that this node does not.
        entries.retain(|PageEntry { place: PageKey { keyspace, key }, .. }| {
            self.merges
                && ring.accepts_writes(*keyspace, partition)
                && ring.partition_of(*keyspace, key) == partition
        });
        Some(entries)
    }
}
