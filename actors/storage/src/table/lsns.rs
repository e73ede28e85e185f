//! The LSNs of SSTable entries, by which a change feed tells new entries from old ones.
//!
//! An entry's prefix: kind (1 byte: 129), and the LSN (LEB128). The state or head follows.
//!
//! The index in the metadata (LEB128): the number of trees; for each in order, its partition, its keyspace,
//! its highest LSN, the highest LSN of its purge markers, and their size.
//!
//! Invariant (I-283): an SSTable without LSNs has neither prefixes nor an index.

use super::block::BadBlock;
use super::head::Stored;
use crate::merkle_deltas::{end_of_tree, prefix_of, tree_of};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{FeedHorizons, Lsn};
use anser_model::encoding::{ByteReader, put_length, put_varint};
use anser_model::merkle::TreeId;
use anser_model::{KeyspaceId, PartitionId};
use bytes::{Buf, Bytes};

const KIND: u8 = 129;

/// Appends the prefix of an entry.
pub(super) fn put_lsn(out: &mut Vec<u8>, lsn: Lsn) {
    out.push(KIND);
    put_varint(out, lsn.0);
}

/// Splits an SSTable entry into its encoded state or head, and its LSN or [`Lsn::NONE`]. Never panics.
pub fn split_lsn(mut entry: Bytes) -> Result<(Bytes, Lsn), BadBlock> {
    let Some(rest) = entry.strip_prefix(&[KIND]) else { return Ok((entry, Lsn::NONE)) };
    let mut reader = ByteReader::new(rest);
    let lsn = Lsn(reader.varint().ok_or(BadBlock)?);
    let prefix_bytes = entry.len() - reader.rest().len();
    entry.advance(prefix_bytes);
    Ok((entry, lsn))
}

/// A summary of those entries of one tree that have an LSN.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct TreeLsns {
    highest: Lsn,
    highest_marker: Lsn,
    /// The uncompressed size of the purge markers, with their keys.
    marker_bytes: u64,
}

/// The LSNs of one SSTable. They are kept by tree, so that a write does not make the other partitions of its
/// group look changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LsnIndex {
    trees: BTreeMap<TreeId, TreeLsns>,
}

impl LsnIndex {
    /// Whether no entry has an LSN.
    pub fn is_empty(&self) -> bool {
        self.trees.is_empty()
    }

    /// The highest LSN in a tree.
    pub fn highest_of(&self, tree: TreeId) -> Lsn {
        self.trees.get(&tree).map_or(Lsn::NONE, |lsns| lsns.highest)
    }

    /// The trees that have LSNs, each with its highest.
    pub fn highest(&self) -> impl Iterator<Item = (TreeId, Lsn)> + '_ {
        self.trees.iter().map(|(tree, lsns)| (*tree, lsns.highest))
    }

    /// Whether a key in `from..to` may have an LSN above `after`.
    pub fn may_exceed(&self, after: Lsn, from: &[u8], to: Option<&[u8]>) -> bool {
        let is_in_range = |tree: TreeId| {
            from < end_of_tree(tree).as_slice() && to.is_none_or(|to| prefix_of(tree).as_slice() < to)
        };
        self.highest().any(|(tree, highest)| highest > after && is_in_range(tree))
    }

    /// The size of the purge markers in those trees that have none above their horizon.
    pub fn released_marker_bytes(&self, horizons: &FeedHorizons) -> u64 {
        let mut bytes: u64 = 0;
        for (tree, lsns) in &self.trees {
            if horizons.get(&tree.keyspace).is_some_and(|horizon| lsns.highest_marker <= *horizon) {
                bytes = bytes.saturating_add(lsns.marker_bytes);
            }
        }
        bytes
    }

    /// Adds an entry that has an LSN.
    pub(super) fn add(&mut self, key: &[u8], stored: &Stored, lsn: Lsn) {
        let Some((tree, _)) = tree_of(key) else { return };
        let lsns = self.trees.entry(tree).or_default();
        lsns.highest = lsns.highest.max(lsn);
        if stored.is_purge_marker() {
            lsns.highest_marker = lsns.highest_marker.max(lsn);
            lsns.marker_bytes += (key.len() + stored.state_bytes()) as u64;
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.trees.len() * size_of::<(TreeId, TreeLsns)>()
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_length(out, self.trees.len());
        for (tree, lsns) in &self.trees {
            put_varint(out, u64::from(tree.partition.0));
            put_varint(out, u64::from(tree.keyspace.0));
            put_varint(out, lsns.highest.0);
            put_varint(out, lsns.highest_marker.0);
            put_varint(out, lsns.marker_bytes);
        }
    }

    /// Decodes an index of at least one tree, in memory bounded by the size of the input.
    pub(super) fn read(reader: &mut ByteReader<'_>) -> Option<LsnIndex> {
        let mut trees = BTreeMap::new();
        for _ in 0..reader.varint()? {
            let partition = PartitionId(u16::try_from(reader.varint()?).ok()?);
            let keyspace = KeyspaceId(u32::try_from(reader.varint()?).ok()?);
            let highest = Lsn(reader.varint()?);
            let highest_marker = Lsn(reader.varint()?);
            let marker_bytes = reader.varint()?;
            trees.insert(TreeId { partition, keyspace }, TreeLsns { highest, highest_marker, marker_bytes });
        }
        (!trees.is_empty()).then_some(LsnIndex { trees })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::KeyState;
    use anser_model::state::BadState;

    #[test]
    fn prefix_matches_golden_bytes_and_is_no_key_state() {
        let golden = Bytes::from_static(b"\x81\xac\x02state");
        let mut entry = Vec::new();
        put_lsn(&mut entry, Lsn(300));
        entry.extend_from_slice(b"state");
        assert_eq!(entry, golden);
        assert_eq!(split_lsn(golden.clone()), Ok((golden.slice(3..), Lsn(300))));
        assert_eq!(split_lsn(golden.slice(3..)), Ok((golden.slice(3..), Lsn::NONE)));
        assert_eq!(split_lsn(golden.slice(..2)), Err(BadBlock));
        assert_eq!(KeyState::decode(&golden), Err(BadState::UnknownKind(KIND)));
    }

    #[test]
    fn index_matches_golden_bytes() {
        let golden: &[u8] = b"\x01\x02\x01\xac\x02\x07\x0f";
        let mut index = LsnIndex::default();
        index.add(b"\0\x02\0\0\0\x01hasha", &Stored::State(Bytes::from_static(b"state")), Lsn(300));
        index.add(b"\0\x02\0\0\0\x01hashb", &Stored::State(KeyState::default().encode()), Lsn(7));
        let mut encoded = Vec::new();
        index.encode(&mut encoded);
        assert_eq!(encoded, golden);
        assert_eq!(LsnIndex::read(&mut ByteReader::new(golden)), Some(index));
        for length in 0..golden.len() {
            assert_eq!(LsnIndex::read(&mut ByteReader::new(&golden[..length])), None, "cut at {length}");
        }
    }
}
