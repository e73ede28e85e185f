//! The kinds of frames. A body is its kind (1 byte), followed by the fields in their declared order. Numbers
//! are LEB128 unless they have one byte, and the last field extends to the end. A new layout needs a new
//! kind.

use super::part::ValuePart;
use crate::record::{HashedKey, LossRecord};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::Lsn;
use anser_model::encoding::{ByteReader, put_varint};

const KIND_RECORD: u8 = 1;
const KIND_TRAILER: u8 = 2;
const KIND_SLOT: u8 = 3;
const KIND_KEYS: u8 = 4;
const KIND_GENERATIONS: u8 = 5;

const FLAG_UNKNOWN_KEYS: u8 = 0;
const FLAG_KEY: u8 = 1;
const FLAG_UNKNOWN_END: u8 = 2;

/// Each shard's last LSN.
pub type LogEnds = BTreeMap<u32, u64>;
/// The generation of each slot, by the name of its cell.
pub type SlotGenerations = BTreeMap<u8, u64>;

/// The last frame of a piece of the commit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PieceTrailer {
    /// The piece's segment.
    pub segment: u64,
    /// Its sequence number.
    pub number: u64,
    /// The sequence number of its group's first piece.
    pub first: u64,
    /// Whether it ends its group.
    pub is_last: bool,
    /// The position that was durable before the group was written.
    pub durable: LogEnds,
}

/// What the tail knows of a durable record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordKey {
    /// The shard that wrote the record.
    pub shard: u32,
    /// The record's position in that shard's log.
    pub lsn: Lsn,
    /// What replaces the record if it is lost. Encoded as a flag, then a key's prefix and hash (8 bytes).
    pub loss: LossRecord,
}

/// The content of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// A log record, or a part of one.
    Record {
        /// The segment to which it was appended.
        segment: u64,
        /// The shard that wrote it.
        shard: u32,
        /// Its position in that shard's log.
        lsn: Lsn,
        /// Its bytes.
        part: ValuePart<'a>,
    },
    /// The end of a piece.
    Trailer(PieceTrailer),
    /// The value of a slot, or a part of it.
    Slot {
        /// The name of the slot's cell.
        name: u8,
        /// The number of the write.
        generation: u64,
        /// XXH3 of the whole value. It separates a torn write from the next, which reuses its generation.
        hash: u64,
        /// Its bytes.
        part: ValuePart<'a>,
    },
    /// In the tail: records that are durable.
    Keys(Vec<RecordKey>),
    /// In the tail: slot writes that are durable.
    Generations(SlotGenerations),
}

impl<'a> Frame<'a> {
    pub(super) fn put_body(&self, out: &mut Vec<u8>) {
        match self {
            Frame::Record { segment, shard, lsn, part } => {
                out.push(KIND_RECORD);
                put_varint(out, *segment);
                put_varint(out, u64::from(*shard));
                put_varint(out, lsn.0);
                part.put(out);
            }
            Frame::Trailer(trailer) => {
                out.push(KIND_TRAILER);
                put_varint(out, trailer.segment);
                put_varint(out, trailer.number);
                put_varint(out, trailer.first);
                out.push(u8::from(trailer.is_last));
                put_map(out, &trailer.durable);
            }
            Frame::Slot { name, generation, hash, part } => {
                out.push(KIND_SLOT);
                out.push(*name);
                put_varint(out, *generation);
                put_varint(out, *hash);
                part.put(out);
            }
            Frame::Keys(keys) => {
                out.push(KIND_KEYS);
                keys.iter().for_each(|key| put_key(out, key));
            }
            Frame::Generations(generations) => {
                out.push(KIND_GENERATIONS);
                put_map(out, generations);
            }
        }
    }

    /// Decodes the body of a frame. Never panics.
    pub fn decode_body(body: &'a [u8]) -> Option<Frame<'a>> {
        let mut reader = ByteReader::new(body);
        match reader.byte()? {
            KIND_RECORD => Some(Frame::Record {
                segment: reader.varint()?,
                shard: u32::try_from(reader.varint()?).ok()?,
                lsn: Lsn(reader.varint()?),
                part: ValuePart::read(reader)?,
            }),
            KIND_TRAILER => Some(Frame::Trailer(PieceTrailer {
                segment: reader.varint()?,
                number: reader.varint()?,
                first: reader.varint()?,
                is_last: reader.byte()? != 0,
                durable: read_map(reader)?,
            })),
            KIND_SLOT => Some(Frame::Slot {
                name: reader.byte()?,
                generation: reader.varint()?,
                hash: reader.varint()?,
                part: ValuePart::read(reader)?,
            }),
            KIND_KEYS => read_keys(reader).map(Frame::Keys),
            KIND_GENERATIONS => read_map(reader).map(Frame::Generations),
            _ => None,
        }
    }
}

fn put_map<K: Copy + Into<u64>>(out: &mut Vec<u8>, map: &BTreeMap<K, u64>) {
    for (key, value) in map {
        put_varint(out, (*key).into());
        put_varint(out, *value);
    }
}

fn read_map<K: Ord + TryFrom<u64>>(mut reader: ByteReader<'_>) -> Option<BTreeMap<K, u64>> {
    let mut map = BTreeMap::new();
    while !reader.rest().is_empty() {
        let key = K::try_from(reader.varint()?).ok()?;
        map.insert(key, reader.varint()?);
    }
    Some(map)
}

fn put_key(out: &mut Vec<u8>, record: &RecordKey) {
    put_varint(out, u64::from(record.shard));
    put_varint(out, record.lsn.0);
    match &record.loss {
        LossRecord::UnknownKeys => out.push(FLAG_UNKNOWN_KEYS),
        LossRecord::UnknownEnd => out.push(FLAG_UNKNOWN_END),
        LossRecord::Key(key) => {
            out.push(FLAG_KEY);
            out.extend_from_slice(&key.prefix);
            out.extend_from_slice(&key.hash.to_le_bytes());
        }
    }
}

fn read_keys(mut reader: ByteReader<'_>) -> Option<Vec<RecordKey>> {
    let mut keys = Vec::new();
    while !reader.rest().is_empty() {
        let shard = u32::try_from(reader.varint()?).ok()?;
        let lsn = Lsn(reader.varint()?);
        let loss = match reader.byte()? {
            FLAG_UNKNOWN_KEYS => LossRecord::UnknownKeys,
            FLAG_KEY => LossRecord::Key(HashedKey { prefix: reader.array()?, hash: reader.u64()? }),
            FLAG_UNKNOWN_END => LossRecord::UnknownEnd,
            _ => return None,
        };
        keys.push(RecordKey { shard, lsn, loss });
    }
    Some(keys)
}
