//! Heads: the SSTable entries of states that are stored in value tables.
//!
//! A head is the state with empty values, which suffices for digests, fingerprints and expiry. States with
//! cells or a register have none, since nearly every operation on them needs their content.
//!
//! Encoding: kind (1 byte: 128); the value table's ID, the block's position, number and size on disk, and the
//! length of the complete state (LEB128 each); the state with empty values.
//!
//! Invariant (I-104): a head is never taken for a state. Readers receive it as [`Stored::Head`], and no key
//! state has its kind.

use super::block::{self, BadBlock};
use alloc::vec::Vec;
use anser_machine::{DamagedPart, TableId};
use anser_model::encoding::{ByteReader, put_length, put_varint};
use anser_model::merkle::Fingerprint;
use anser_model::state::{BadState, Outline};
use anser_model::{Hlc, KeyState, RequestId};
use bytes::Bytes;

/// The purge marker: the empty state with which tombstone GC overwrites a key.
pub(crate) const PURGED_STATE: &[u8] = &[1, 0, 0, 0];

const KIND: u8 = 128;
/// The largest encoded size of the kind, the location and the length.
const FIELD_BYTES_MAX: usize = 1 + 10 + 4 * 5;

/// The block of a value table that holds one state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueLocation {
    /// The value table.
    pub table: TableId,
    /// The number of blocks before it. Blocks with consecutive positions can be fetched together.
    pub position: u32,
    /// The block number.
    pub block: u32,
    /// The block's size on disk.
    pub bytes: u32,
}

/// A state without its values, and the location of the complete state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    pub(crate) location: ValueLocation,
    /// The length of the complete encoded state.
    pub(crate) state_bytes: usize,
    /// The encoded state with empty values.
    pub(crate) metadata: Bytes,
}

impl Head {
    /// The metadata for the head of a state, or `None` if the state stays in its SSTable.
    pub(crate) fn metadata_of(state: &[u8], inline_bytes_max: usize) -> Option<Bytes> {
        if state.len() <= inline_bytes_max || KeyState::encoded_has_cells(state) {
            return None;
        }
        let decoded = KeyState::decode_without_values(state).ok()?;
        let metadata = decoded.register().is_none().then(|| decoded.encode())?;
        (state.len().saturating_sub(metadata.len()) > inline_bytes_max).then_some(metadata)
    }

    /// The block that holds the complete state.
    pub fn location(&self) -> ValueLocation {
        self.location
    }

    /// Encodes the head as an SSTable entry.
    pub fn encode(&self) -> Vec<u8> {
        let ValueLocation { table, position, block, bytes } = self.location;
        let mut out = Vec::with_capacity(FIELD_BYTES_MAX + self.metadata.len());
        out.push(KIND);
        put_varint(&mut out, table.0);
        for field in [position, block, bytes] {
            put_varint(&mut out, u64::from(field));
        }
        put_length(&mut out, self.state_bytes);
        out.extend_from_slice(&self.metadata);
        out
    }

    /// Decodes an SSTable entry as a head. Never panics.
    pub fn decode(entry: &Bytes) -> Option<Head> {
        let mut reader = ByteReader::new(entry.strip_prefix(&[KIND])?);
        let table = TableId(reader.varint()?);
        let mut field = || u32::try_from(reader.varint()?).ok();
        let location = ValueLocation { table, position: field()?, block: field()?, bytes: field()? };
        let state_bytes = usize::try_from(field()?).ok()?;
        Some(Head { location, state_bytes, metadata: entry.slice_ref(reader.rest()) })
    }

    /// The head's block, as the part of an SSTable that has the head under `key`.
    pub(crate) fn part(&self, key: &[u8]) -> DamagedPart {
        let ValueLocation { table, block, .. } = self.location;
        DamagedPart::Value { table, block, key: Bytes::copy_from_slice(key) }
    }

    /// The complete state in the block at the head's location.
    pub(crate) fn state_in(&self, content: &Bytes, key: &[u8]) -> Result<Bytes, BadBlock> {
        block::search(content, key)?.filter(|state| state.len() == self.state_bytes).ok_or(BadBlock)
    }
}

/// A key's entry in a memtable or an SSTable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stored {
    /// The complete encoded state.
    State(Bytes),
    /// The head of a state in a value table.
    Head(Head),
}

impl Stored {
    /// Decodes an entry of an SSTable that may have heads.
    pub(super) fn decode(entry: Bytes) -> Result<Stored, BadBlock> {
        if entry.first() == Some(&KIND) {
            Head::decode(&entry).map(Stored::Head).ok_or(BadBlock)
        } else {
            Ok(Stored::State(entry))
        }
    }

    /// The complete encoded state; `None` for a head.
    pub fn state(&self) -> Option<&Bytes> {
        match self {
            Stored::State(state) => Some(state),
            Stored::Head(_) => None,
        }
    }

    /// Whether this is the marker of a key that tombstone GC has erased.
    pub fn is_purge_marker(&self) -> bool {
        self.state().is_some_and(|state| state == PURGED_STATE)
    }

    /// The length of the complete encoded state.
    pub fn state_bytes(&self) -> usize {
        match self {
            Stored::State(state) => state.len(),
            Stored::Head(head) => head.state_bytes,
        }
    }

    /// An encoded state that is exact apart from its values.
    pub(crate) fn metadata(&self) -> &Bytes {
        match self {
            Stored::State(state) => state,
            Stored::Head(head) => &head.metadata,
        }
    }

    /// The state with empty values, which is the same for a head and its complete state.
    pub fn without_values(&self) -> Result<KeyState, BadState> {
        KeyState::decode_without_values(self.metadata())
    }

    /// The state's greatest timestamp.
    pub fn newest(&self) -> Result<Hlc, BadState> {
        match self.outline() {
            Some(outline) => Ok(outline.newest()),
            None => Ok(KeyState::decode_shared(self.metadata())?.newest()),
        }
    }

    /// The state's digest.
    pub fn digest(&self) -> Result<u64, BadState> {
        match self.outline() {
            Some(outline) => Ok(outline.digest()),
            None => Ok(KeyState::decode_shared(self.metadata())?.digest()),
        }
    }

    /// Whether `newer` is certainly its merge with this state. The values are not needed.
    pub fn is_replaced_by(&self, newer: &Outline<'_>) -> bool {
        self.outline().is_some_and(|older| newer.replaces(&older))
    }

    fn outline(&self) -> Option<Outline<'_>> {
        Outline::read(self.metadata())
    }

    /// The state's fingerprint under an encoded store key.
    pub fn fingerprint(&self, key: &[u8]) -> Result<Fingerprint, BadState> {
        match self.outline() {
            Some(outline) => Ok(Fingerprint::of_outline(key, &outline)),
            None => Ok(Fingerprint::of(key, &self.without_values()?)),
        }
    }

    /// The complete encoded state after [shrinking](KeyState::shrink), for which a head suffices. `None` if
    /// the state has no value that was due by `due_by_ms`.
    pub fn shrunk(&self, due_by_ms: u64) -> Option<Bytes> {
        KeyState::encoded_shrunk(self.metadata(), due_by_ms)
    }

    /// Applies `change` to the state, and returns the new, complete state with the result of `change`.
    ///
    /// Returns `None` if this is a head and one of its values survives, other than as a stub. The caller must
    /// then repeat the change on the complete state, so `change` must have no other effect.
    pub fn update<T>(
        &self,
        change: impl FnOnce(&mut KeyState) -> T,
    ) -> Result<Option<(KeyState, T)>, BadState> {
        let mut state = KeyState::decode_shared(self.metadata())?;
        let unread: Vec<RequestId> = match self {
            Stored::State(_) => Vec::new(),
            Stored::Head(_) => {
                let values = state.live().iter().filter(|(_, version)| version.value().is_some());
                values.map(|(rid, _)| *rid).collect()
            }
        };
        let result = change(&mut state);
        let is_complete = state.live().iter().all(|(rid, version)| version.is_stub || !unread.contains(rid));
        Ok(is_complete.then_some((state, result)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::shard::state;

    #[test]
    fn head_matches_golden_bytes_and_is_no_key_state() {
        let location = ValueLocation { table: TableId(300), position: 2, block: 7, bytes: 5100 };
        let head = Head { location, state_bytes: 5000, metadata: Bytes::from_static(b"state") };
        let golden = Bytes::from_static(b"\x80\xac\x02\x02\x07\xec\x27\x88\x27state");
        assert_eq!(head.encode(), golden);
        assert_eq!(Stored::decode(golden.clone()), Ok(Stored::Head(head)));
        assert_eq!(KeyState::decode(&golden), Err(BadState::UnknownKind(KIND)));
        for length in 1..9 {
            assert_eq!(Stored::decode(golden.slice(..length)), Err(BadBlock), "cut at {length}");
        }
    }

    #[test]
    fn only_states_with_large_values_have_a_head() {
        assert_eq!(Head::metadata_of(&state(1, 4096), 4096), Some(state(1, 0)));
        assert_eq!(Head::metadata_of(&state(1, 4095), 4096), None);
        assert_eq!(Head::metadata_of(&state(1, 0), 0), None);
    }
}
