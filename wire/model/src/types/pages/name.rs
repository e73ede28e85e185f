//! The names of pages, and the keys under which they are stored.
//!
//! ```text
//! key       = prefix 16 | partition 2 | hash of the collection's key 16 | flush ID 24 | content hash 16
//! reference = flush ID 24 | content hash 16 | height 1 | tuples 4 | bytes 4
//! ```
//!
//! Invariant: no two collections or flushes share a key, so a deleted page is never needed again.

use crate::encoding::ByteReader;
use crate::id::PartitionId;
use crate::key::Key;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The start of every page's key. It is random, so that no key of an application starts with it,
/// and must never change.
pub const PAGE_KEY_PREFIX: [u8; 16] = *b"\xf7\x1c\x9b\x42\xe0\x6d\xa5\x38\xc1\x8e\x57\xfa\x03\xb9\x64\xd2";

/// Identifies a flush among those of one key. A later flush has a greater ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FlushId(pub [u64; 3]);

/// Identifies a page among those of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PageId {
    /// The flush that wrote the page.
    pub flush: FlushId,
    /// The hash of its content, which makes any replica's copy valid.
    pub hash: [u8; 16],
}

/// A reference to a page, and so to the tree below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PageRef {
    /// The page.
    pub id: PageId,
    /// 0 for a leaf.
    pub height: u8,
    /// The number of tuples in the tree.
    pub tuples: u32,
    /// The encoded size of the page itself.
    pub bytes: u32,
}

/// Derives the keys of one collection's pages.
#[derive(Clone, Copy, Debug)]
pub struct PageKeys {
    partition: PartitionId,
    collection: [u8; 16],
}

impl PageKeys {
    /// The pages are placed in `partition`, which must be that of `key`, and so share its availability.
    pub fn new(key: &Key, partition: PartitionId) -> PageKeys {
        PageKeys { partition, collection: hash(key.as_bytes()) }
    }

    /// The key of a page.
    pub fn key(&self, page: PageId) -> Key {
        let mut key = [&PAGE_KEY_PREFIX[..], &self.partition.0.to_be_bytes(), &self.collection].concat();
        page.flush.encode_into(&mut key);
        key.extend_from_slice(&page.hash);
        Key::new(key).unwrap_or_else(|_| unreachable!("a page's key has a fixed length"))
    }
}

/// Whether a key is reserved for pages.
#[inline]
pub fn is_page_key(key: &[u8]) -> bool {
    key.first_chunk() == Some(&PAGE_KEY_PREFIX)
}

/// The partition that a page's key names; `None` for any other key.
#[inline]
pub fn page_partition(key: &[u8]) -> Option<PartitionId> {
    Some(PartitionId(u16::from_be_bytes(*key.strip_prefix(&PAGE_KEY_PREFIX)?.first_chunk()?)))
}

pub(super) fn hash(bytes: &[u8]) -> [u8; 16] {
    blake3::hash(bytes).as_bytes().first_chunk().copied().unwrap_or_default()
}

impl FlushId {
    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.0.map(u64::to_le_bytes).as_flattened());
    }

    pub(crate) fn read(reader: &mut ByteReader<'_>) -> Option<FlushId> {
        Some(FlushId([reader.u64()?, reader.u64()?, reader.u64()?]))
    }
}

impl PageRef {
    pub(crate) const ENCODED_BYTES: usize = 24 + 16 + 1 + 4 + 4;

    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) {
        self.id.flush.encode_into(out);
        out.extend_from_slice(&self.id.hash);
        out.push(self.height);
        out.extend_from_slice(&self.tuples.to_le_bytes());
        out.extend_from_slice(&self.bytes.to_le_bytes());
    }

    pub(crate) fn read(reader: &mut ByteReader<'_>) -> Option<PageRef> {
        let id = PageId { flush: FlushId::read(reader)?, hash: reader.array()? };
        Some(PageRef { id, height: reader.byte()?, tuples: reader.u32()?, bytes: reader.u32()? })
    }
}
