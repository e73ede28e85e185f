//! A key's content in the form in which a gateway evaluates commands on it: a paged collection has its root
//! and its edits, but no pages.
//!
//! Invariant (I-65): images with equal digests have equal contents. The encoding is canonical. Numbers are
//! sizes in bytes, and fields without one are varints.
//!
//! ```text
//! nothing if absent | flags 1 | revision 8 | expires? | value (see `value_codec.rs`)
//!                   | if paged: root of the tree?, length, frozen edits
//! ```

use super::{Entry, put_value};
use crate::encoding::put_varint;
use crate::types::pages::{BaseLayers, PageMap, PageRef};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(super) const FLAG_EXPIRES: u8 = 1;
pub(super) const FLAG_TREE: u8 = 2;
/// Maximum size of everything but the value's data and the frozen edits.
const HEADER_BYTES_MAX: usize = 128;

/// Identifies the content of a key. A revision would not, since undecided proposals can share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageDigest(pub [u8; 16]);

/// The encoded content of a key. The default is that of an absent key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    pub(super) encoded: Bytes,
    /// Whether a [peek](super::PieceCommand::Peek) has found an intent on the key.
    #[serde(skip)]
    pub is_locked: bool,
    /// Whether that intent is a secondary's, whose transaction may have committed already.
    #[serde(skip)]
    pub is_secondary: bool,
    /// Whether that intent has a lease that is long enough to be renewed, as a large transaction's is.
    #[serde(skip)]
    pub is_long_lock: bool,
    /// The key's pages in the cache of the local coordinator. They are shared in memory, and never encoded.
    #[serde(skip)]
    pub pages: PageMap,
}

impl Image {
    /// The image of a value that may be paged over `base`.
    pub fn of(entry: Option<&Entry>, base: &BaseLayers<'_>) -> Image {
        let Some(entry) = entry else { return Image::default() };
        let (tree, frozen) = base.layers();
        let tree = if entry.value.is_paged() { tree } else { None };
        let mut out = Vec::with_capacity(HEADER_BYTES_MAX + entry.value.stored_bytes());
        out.push(flags(entry, tree));
        out.extend_from_slice(&entry.revision.0.to_le_bytes());
        if let Some(expires_at_ms) = entry.expires_at_ms {
            put_varint(&mut out, expires_at_ms);
        }
        put_value(&mut out, &entry.value);
        if let Some(tree) = tree {
            tree.encode_into(&mut out);
        }
        if entry.value.is_paged() {
            frozen.encode_into(&mut out);
        }
        Image { encoded: out.into(), ..Image::default() }
    }

    /// The encoded size.
    pub fn bytes(&self) -> usize {
        self.encoded.len()
    }

    /// The size that counts towards the data that a transaction reads. The edits of a large transaction do
    /// not count in full, or all reads of their key would be refused until the flush ends.
    pub fn counted_bytes(&self) -> usize {
        self.bytes().min(super::EDITS_BYTES_MAX)
    }

    /// The hash of the value, its expiry time, its revision and the layers below it.
    pub fn digest(&self) -> ImageDigest {
        ImageDigest(blake3::hash(&self.encoded).as_bytes().first_chunk().copied().unwrap_or_default())
    }
}

pub(super) fn flags(entry: &Entry, tree: Option<PageRef>) -> u8 {
    entry.expires_at_ms.map_or(0, |_| FLAG_EXPIRES) | tree.map_or(0, |_| FLAG_TREE)
}
