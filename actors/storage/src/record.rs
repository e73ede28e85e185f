//! The format of a commit log record: a key's complete state after a write. Only a key's last record matters.
//!
//! Encoding: kind (1 byte: 2 if the key had no fingerprint before, 3 if it had; 4 to 6 are loss records);
//! length of the store key (LEB128); store key; for kind 3, the previous state's fingerprint (16 bytes) and
//! length (LEB128); encoded state; CRC-32C of all preceding bytes (4 bytes).

mod loss;

pub use loss::{HashedKey, LossRecord};

use crate::checksum::{checked, put_checksum};
use crate::merkle_deltas::tree_of;
use crate::store_key::StoreKey;
use alloc::vec::Vec;
use anser_machine::Superseded;
use anser_model::encoding::{ByteReader, put_length_prefixed, put_varint};
use anser_model::merkle::{Fingerprint, TreeId};
use anser_model::state::BadState;
use bytes::Bytes;

/// Record kind for a key whose previous fingerprint is `Fingerprint::NONE`.
const KIND_FIRST: u8 = 2;
/// Record kind that includes the previous state's fingerprint and length.
const KIND_NEXT: u8 = 3;
/// Maximum size of a record beyond its key and state.
pub const RECORD_OVERHEAD_BYTES: usize = 1 + 3 + 16 + 5 + 4;

/// An encoded record, and the state inside it. Both share one allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encoded {
    /// The record, for the commit log.
    pub bytes: Bytes,
    /// The state, for the memtable.
    pub state: Bytes,
}

/// A decoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodedRecord {
    /// The key that was written.
    pub key: StoreKey,
    /// The key's complete encoded state, sharing the input's allocation.
    pub state: Bytes,
    /// The state that the write superseded.
    pub replaces: Superseded,
}

/// Why a log record could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadLogRecord {
    /// The checksum is wrong or missing.
    #[error("checksum mismatch in a log record")]
    Checksum,
    /// The record kind is unknown to this release.
    #[error("unknown log record kind {0}")]
    UnknownKind(u8),
    /// The record's key state is invalid.
    #[error("invalid state in a log record: {0}")]
    State(BadState),
    /// Any other violation of the format.
    #[error("malformed log record")]
    Malformed,
}

/// Encodes a record. `replaces` describes the key's previous state.
pub fn encode(key: &StoreKey, state: &[u8], replaces: Superseded) -> Encoded {
    let key = key.as_bytes();
    let mut out = Vec::with_capacity(key.len() + state.len() + RECORD_OVERHEAD_BYTES);
    let first = replaces.fingerprint == Fingerprint::NONE;
    out.push(if first { KIND_FIRST } else { KIND_NEXT });
    put_length_prefixed(&mut out, key);
    if !first {
        out.extend_from_slice(&replaces.fingerprint.0.to_le_bytes());
        put_varint(&mut out, u64::from(replaces.bytes));
    }
    let from = out.len();
    out.extend_from_slice(state);
    let to = out.len();
    put_checksum(&mut out);
    let bytes = Bytes::from(out);
    Encoded { state: bytes.slice(from..to), bytes }
}

/// Decodes and verifies a record. Never panics.
pub fn decode(bytes: &Bytes) -> Result<DecodedRecord, BadLogRecord> {
    let mut reader = ByteReader::new(checked(bytes).ok_or(BadLogRecord::Checksum)?);
    let first = match reader.byte() {
        Some(KIND_FIRST) => true,
        Some(KIND_NEXT) => false,
        Some(kind) => return Err(BadLogRecord::UnknownKind(kind)),
        None => return Err(BadLogRecord::Malformed),
    };
    // Copy the key, so that the memtable's key does not pin the record of a state that was since overwritten.
    let key = reader.length_prefixed().map(Bytes::copy_from_slice).ok_or(BadLogRecord::Malformed)?;
    let key = StoreKey::parse(key).ok_or(BadLogRecord::Malformed)?;
    let replaces = match first {
        true => Superseded::NOTHING,
        false => superseded(&mut reader).ok_or(BadLogRecord::Malformed)?,
    };
    if !first && replaces.fingerprint == Fingerprint::NONE {
        return Err(BadLogRecord::Malformed);
    }
    Ok(DecodedRecord { key, state: bytes.slice_ref(reader.rest()), replaces })
}

/// The Merkle tree of a record's key, without decoding or verifying the rest.
pub(crate) fn tree_in(bytes: &[u8]) -> Option<TreeId> {
    let mut reader = ByteReader::new(bytes);
    reader.byte()?;
    tree_of(reader.length_prefixed()?).map(|(tree, _)| tree)
}

/// The loss record that would replace a record, which is not verified. A loss record replaces itself.
pub(crate) fn loss_of(bytes: &[u8]) -> LossRecord {
    let mut reader = ByteReader::new(bytes);
    let loss = match reader.byte() {
        Some(KIND_FIRST | KIND_NEXT) => reader.length_prefixed().and_then(HashedKey::of).map(LossRecord::Key),
        _ => LossRecord::decode(bytes),
    };
    loss.unwrap_or(LossRecord::UnknownKeys)
}

/// A record's encoded state, without verifying the checksum. It suits only records that were never stored.
pub fn state_in(bytes: &[u8]) -> Option<&[u8]> {
    let (content, _checksum) = bytes.split_last_chunk::<4>()?;
    let mut reader = ByteReader::new(content);
    let kind = reader.byte()?;
    reader.length_prefixed()?;
    if kind == KIND_NEXT {
        superseded(&mut reader)?;
    }
    Some(reader.rest())
}

fn superseded(reader: &mut ByteReader<'_>) -> Option<Superseded> {
    let fingerprint = Fingerprint(reader.array().map(u128::from_le_bytes)?);
    Some(Superseded { fingerprint, bytes: u32::try_from(reader.varint()?).ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::ring::KeyPosition;
    use anser_model::{Key, KeyspaceId, PartitionId};

    fn key() -> StoreKey {
        StoreKey::new(
            PartitionId(0x0102),
            KeyspaceId(3),
            KeyPosition(0x0405_0607),
            &Key::new("key".as_bytes()).unwrap(),
        )
    }

    #[test]
    fn record_matches_golden_bytes() {
        let encoded = encode(&key(), b"state", Superseded::NOTHING);
        assert_eq!(encoded.state.as_ref(), b"state");
        assert_eq!(
            encoded.bytes.as_ref(),
            b"\x02\x0d\x01\x02\x00\x00\x00\x03\x04\x05\x06\x07keystate\x59\xec\xea\x2e",
            "{}",
            encoded.bytes.escape_ascii()
        );
        let next =
            encode(&key(), b"state", Superseded { fingerprint: Fingerprint(0x0807), bytes: 300 }).bytes;
        assert_eq!(
            next.as_ref(),
            b"\x03\x0d\x01\x02\x00\x00\x00\x03\x04\x05\x06\x07key\x07\x08\0\0\0\0\0\0\0\0\0\0\0\0\0\0\xac\x02state\xee\x9d\x28\x98",
            "{}",
            next.escape_ascii()
        );
    }

    #[test]
    fn unknown_end_matches_golden_bytes() {
        let golden = b"\x06\xb9\xb4\xdc\x74";
        assert_eq!(LossRecord::UnknownEnd.encode().as_ref(), golden);
        assert_eq!(LossRecord::decode(golden), Some(LossRecord::UnknownEnd));
    }

    #[test]
    fn record_round_trips_and_corruption_is_detected() {
        let replaces = Superseded { fingerprint: Fingerprint(5), bytes: 6 };
        let bytes = encode(&key(), b"state", replaces).bytes;
        assert_eq!(
            decode(&bytes),
            Ok(DecodedRecord { key: key(), state: Bytes::from_static(b"state"), replaces })
        );
        for at in 0..bytes.len() {
            for bit in 0..8 {
                let mut flipped = bytes.to_vec();
                flipped[at] ^= 1 << bit;
                assert_eq!(decode(&flipped.into()), Err(BadLogRecord::Checksum), "bit {bit} of byte {at}");
            }
            assert!(decode(&bytes.slice(..at)).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn unknown_and_malformed_records_are_rejected() {
        let with_checksum = |body: &[u8]| {
            let mut out = body.to_vec();
            put_checksum(&mut out);
            decode(&out.into())
        };
        assert_eq!(with_checksum(b"\x01anything"), Err(BadLogRecord::UnknownKind(1)));
        assert_eq!(with_checksum(b""), Err(BadLogRecord::Malformed));
        assert_eq!(with_checksum(b"\x02\x02ab"), Err(BadLogRecord::Malformed), "the store key is too short");
        let nothing = [&b"\x03\x0b0123456789k"[..], &[0; 16], b"state"].concat();
        assert_eq!(
            with_checksum(&nothing),
            Err(BadLogRecord::Malformed),
            "kind 3 requires a previous fingerprint"
        );
    }
}
