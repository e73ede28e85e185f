//! Loss records, which recovery writes to the commit log in place of the records that damage has destroyed.
//!
//! A loss record has an LSN like any other record, so it is relocated, dropped and flushed with its
//! neighbours. Every start therefore reports the loss, until its shard has flushed beyond it.
//!
//! Encoding: kind (1 byte: 4 if the key is known, 5 if not, 6 for an unknown end); for kind 4, the length of
//! the key's position prefix (1 byte), that prefix, and the hash of the whole key (8 bytes, little endian);
//! CRC-32C.

use crate::checksum::{checked, put_checksum};
use crate::store_key::{PREFIX_BYTES, hash_of_key};
use alloc::vec::Vec;
use anser_model::encoding::{ByteReader, put_length_prefixed};
use bytes::Bytes;

const KIND_LOST_KEY: u8 = 4;
const KIND_UNKNOWN_KEYS: u8 = 5;
const KIND_UNKNOWN_END: u8 = 6;

/// Identifies a store key without its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HashedKey {
    /// The start of the encoded key: its partition, keyspace and hash position.
    pub prefix: [u8; PREFIX_BYTES],
    /// The [hash](hash_of_key) of the whole encoded key.
    pub hash: u64,
}

impl HashedKey {
    /// Hashes an encoded store key; `None` if the key is too short.
    pub fn of(key: &[u8]) -> Option<HashedKey> {
        Some(HashedKey { prefix: *key.first_chunk()?, hash: hash_of_key(key) })
    }
}

/// What a shard has lost at one position of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossRecord {
    /// One write of this key.
    Key(HashedKey),
    /// Any number of writes, of any keys of the shard.
    UnknownKeys,
    /// Like `UnknownKeys`, but the length of the log is unknown too. Every shard gets this record.
    UnknownEnd,
}

impl LossRecord {
    /// The record, for the commit log.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            LossRecord::Key(key) => {
                out.push(KIND_LOST_KEY);
                // An ordinary record has its key here, so drop markers find the tree of both kinds.
                put_length_prefixed(&mut out, &key.prefix);
                out.extend_from_slice(&key.hash.to_le_bytes());
            }
            LossRecord::UnknownKeys => out.push(KIND_UNKNOWN_KEYS),
            LossRecord::UnknownEnd => out.push(KIND_UNKNOWN_END),
        }
        put_checksum(&mut out);
        Bytes::from(out)
    }

    /// Decodes and verifies a loss record. Returns `None` for any other bytes, such as an ordinary record.
    pub fn decode(bytes: &[u8]) -> Option<LossRecord> {
        // Replay offers every record, so the kind is tested before the checksum.
        if !matches!(bytes.first(), Some(&(KIND_LOST_KEY | KIND_UNKNOWN_KEYS | KIND_UNKNOWN_END))) {
            return None;
        }
        let mut reader = ByteReader::new(checked(bytes)?);
        let record = match reader.byte()? {
            KIND_LOST_KEY => {
                let prefix = reader.length_prefixed()?.try_into().ok()?;
                LossRecord::Key(HashedKey { prefix, hash: reader.u64()? })
            }
            KIND_UNKNOWN_END => LossRecord::UnknownEnd,
            _ => LossRecord::UnknownKeys,
        };
        reader.rest().is_empty().then_some(record)
    }
}
