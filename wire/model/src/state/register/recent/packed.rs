//! The packed form of a busy key's recent results, from data format 13. Every proposal logs and sends them
//! all, and a record that takes over 20 bytes in the plain form usually takes 3 to 8 here.
//!
//! Invariant (I-375): unpacking restores exactly the records that were packed. Not a general compressor,
//! since the records repeat differences rather than bytes.
//!
//! Numbers are sizes in bytes, and fields without one are varints. Differences are in zigzag encoding.
//!
//! ```text
//! newest timestamp 8 | (tag 1, request ID hash 8 or its difference from that of a slot,
//!                       milliseconds since the previous record, logical counter unless 0,
//!                       length and replies unless empty or repeated)*
//! ```
//!
//! A slot holds the last hash of one client, whose [hashes](crate::RequestId::sequential_hash) are close
//! together. Each whole hash takes the next slot in turn.

use super::record::{Record, records};
use crate::encoding::{ByteReader, put_length_prefixed, put_varint};
use crate::hlc::Hlc;
use alloc::vec::Vec;

/// The plain form is usually at most this many times as large.
const USUAL_EXPANSION: usize = 6;
const SLOTS: usize = 15;
/// The bits of a tag that name a slot.
const SLOT_BITS: u8 = 0x0f;
/// The value of those bits if the whole hash follows.
const NO_SLOT: u8 = SLOTS as u8;
const FLAG_RETRY: u8 = 0x10;
const FLAG_COUNTER: u8 = 0x20;
/// The replies follow.
const FLAG_REPLIES: u8 = 0x40;
/// The replies are the last ones that followed a tag.
const FLAG_REPEATED: u8 = 0x80;
/// A greater difference between two hashes means that they belong to different clients.
const DIFFERENCE_MAX: u64 = u32::MAX as u64;

/// What the earlier records tell about the next one.
#[derive(Default)]
struct History<'a> {
    hashes: [u64; SLOTS],
    /// The number of whole hashes so far.
    whole_hashes: usize,
    issued_ms: u64,
    replies: &'a [u8],
}

/// Packs records of the plain form, of which none is later than `newest`.
pub(super) fn pack(plain: &[u8], newest: Hlc) -> Vec<u8> {
    let mut out = Vec::with_capacity(plain.len());
    out.extend_from_slice(&newest.0.to_le_bytes());
    let mut history = History { issued_ms: newest.ms(), ..History::default() };
    for (record, _) in records(plain) {
        history.put(&record, &mut out);
    }
    out
}

/// The timestamp that was given to [`pack`]; `None` if the bytes are too short.
pub(super) fn newest(packed: &[u8]) -> Option<Hlc> {
    ByteReader::new(packed).u64().map(Hlc)
}

/// The records in the plain form; `None` if they are malformed, or exceed `bytes_max` in that form.
pub(super) fn unpack(packed: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
    let mut reader = ByteReader::new(packed);
    let mut history = History { issued_ms: Hlc(reader.u64()?).ms(), ..History::default() };
    let mut plain = Vec::with_capacity(packed.len().saturating_mul(USUAL_EXPANSION).min(bytes_max));
    while !reader.rest().is_empty() {
        history.read(&mut reader)?.encode_into(&mut plain);
        if plain.len() > bytes_max {
            return None;
        }
    }
    Some(plain)
}

impl<'a> History<'a> {
    fn put(&mut self, record: &Record<'a>, out: &mut Vec<u8>) {
        let counter = record.issued.0 - Hlc::from_ms(record.issued.ms()).0;
        let is_repeated = !record.replies.is_empty() && record.replies == self.replies;
        let has_replies = !record.replies.is_empty() && !is_repeated;
        let flag = |flag, is_set| if is_set { flag } else { 0 };
        let flags = flag(FLAG_RETRY, record.was_retry)
            | flag(FLAG_COUNTER, counter > 0)
            | flag(FLAG_REPLIES, has_replies)
            | flag(FLAG_REPEATED, is_repeated);
        let mut slots = (0..NO_SLOT).zip(&mut self.hashes).take(self.whole_hashes);
        match slots.find(|(_, last)| difference(**last, record.hash) <= DIFFERENCE_MAX) {
            Some((slot, last)) => {
                out.push(flags | slot);
                put_varint(out, difference(*last, record.hash));
                *last = record.hash;
            }
            None => {
                out.push(flags | NO_SLOT);
                out.extend_from_slice(&record.hash.to_le_bytes());
                self.fill_next_slot(record.hash);
            }
        }
        put_varint(out, difference(self.issued_ms, record.issued.ms()));
        self.issued_ms = record.issued.ms();
        if counter > 0 {
            put_varint(out, counter);
        }
        if has_replies {
            put_length_prefixed(out, record.replies);
            self.replies = record.replies;
        }
    }

    fn read(&mut self, reader: &mut ByteReader<'a>) -> Option<Record<'a>> {
        let tag = reader.byte()?;
        let hash = match self.hashes.get_mut(usize::from(tag & SLOT_BITS)) {
            Some(last) => {
                *last = add_difference(*last, reader.varint()?);
                *last
            }
            None => {
                let hash = reader.u64()?;
                self.fill_next_slot(hash);
                hash
            }
        };
        self.issued_ms = add_difference(self.issued_ms, reader.varint()?);
        let counter = if tag & FLAG_COUNTER == 0 { 0 } else { u16::try_from(reader.varint()?).ok()? };
        if tag & FLAG_REPLIES != 0 {
            self.replies = reader.length_prefixed()?;
        }
        Some(Record {
            hash,
            issued: Hlc(Hlc::from_ms(self.issued_ms).0 + u64::from(counter)),
            was_retry: tag & FLAG_RETRY != 0,
            replies: if tag & (FLAG_REPLIES | FLAG_REPEATED) == 0 { &[] } else { self.replies },
        })
    }

    fn fill_next_slot(&mut self, hash: u64) {
        if let Some(slot) = self.hashes.get_mut(self.whole_hashes % SLOTS) {
            *slot = hash;
        }
        self.whole_hashes += 1;
    }
}

/// The wrapping difference in zigzag encoding, which keeps it small in both directions.
fn difference(from: u64, to: u64) -> u64 {
    let signed = to.wrapping_sub(from).cast_signed();
    ((signed << 1) ^ (signed >> 63)).cast_unsigned()
}

fn add_difference(from: u64, difference: u64) -> u64 {
    from.wrapping_add((difference >> 1) ^ (difference & 1).wrapping_neg())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn plain(records: impl Iterator<Item = Record<'static>>) -> Vec<u8> {
        let mut out = Vec::new();
        records.for_each(|record| record.encode_into(&mut out));
        out
    }

    /// Numbers that form more clusters than there are slots, and include both extremes.
    fn clustered() -> impl Strategy<Value = u64> {
        let near = |(cluster, distance): (u64, i16)| (cluster << 59).wrapping_add_signed(distance.into());
        prop_oneof![(0..20_u64, any::<i16>()).prop_map(near), Just(u64::MAX), any::<u64>()]
    }

    proptest! {
        /// I-375: packing a key's recent results changes no verdict. If they cannot be unpacked, they count
        /// as evicted. Also checked by `malformed_results_count_as_evicted` and `requests_apply_once`.
        #[test]
        fn any_records_are_restored_exactly(
            drawn in vec((clustered(), clustered(), any::<bool>(), 0..3_usize), 0..100),
        ) {
            let plain = plain(drawn.into_iter().map(|(hash, issued, was_retry, length)| {
                Record { hash, issued: Hlc(issued), was_retry, replies: &b"ab"[..length] }
            }));
            let packed = pack(&plain, Hlc(u64::MAX));
            prop_assert_eq!(unpack(&packed, plain.len()), Some(plain));
        }

        #[test]
        fn any_bytes_unpack_to_whole_records_or_to_nothing(packed in vec(any::<u8>(), 0..60)) {
            let plain = unpack(&packed, 1000).unwrap_or_default();
            prop_assert_eq!(records(&plain).map(|(_, encoded)| encoded.len()).sum::<usize>(), plain.len());
        }
    }

    #[test]
    fn repeated_replies_cannot_expand_beyond_the_limit() {
        let record = |hash| Record { hash, issued: Hlc(1), was_retry: false, replies: &[7; 1000] };
        let plain = plain((0..100).map(record));
        let packed = pack(&plain, Hlc(1));
        assert!(packed.len() < 1500);
        assert_eq!(unpack(&packed, plain.len() - 1), None);
    }
}
