//! The results of a key's recent writes, with which a proposer answers a retry instead of applying it again.
//!
//! Invariant I-33: a request that was applied is either listed, or refused by a horizon. The list stays
//! encoded, because most registers are only stored, merged and sent.
//!
//! ```text
//! horizon 8 | retry horizon 8 | length | records (see `record.rs`), or their packed form (see `packed.rs`)
//! ```

mod packed;
mod record;

pub(super) use record::Record;

use super::Request;
use crate::encoding::{ByteReader, put_length_prefixed};
use crate::hlc::Hlc;
use crate::types::operation::Reply;
use alloc::vec::Vec;
use record::records;

/// How long a write's result is kept after the client's first attempt, in milliseconds.
pub const RECENT_MS: u64 = 10_000;
/// That time in a batch with a retry or without a write, and while a paged collection has a flush or a sweep
/// pending. A write may have waited until its timeout, which is at most this long.
const RECENT_DURING_DELAYS_MS: u64 = 300_000;
/// Maximum number of results kept for a key.
pub const RECENT_MAX: usize = 128;
/// Maximum encoded size of the results kept for a key.
pub const RECENT_BYTES_MAX: usize = 64 << 10;
/// A shorter list is not worth packing.
const PACKED_BYTES_MIN: usize = 128;
/// The room that an eviction leaves for the small result that usually follows it.
const SPARE_BYTES: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RecentRequests {
    /// The newest timestamp of an evicted request. A retry up to it may have been applied.
    horizon: Hlc,
    /// The newest timestamp of an evicted request that was applied as a retry. A first attempt up to it may
    /// have been overtaken. A single horizon would refuse ordinary writes to hot keys.
    retry_horizon: Hlc,
    /// The records, in the order in which they were applied.
    records: Vec<u8>,
    /// Whether they are packed. A proposer [unpacks](RecentRequests::unpack) them before any other use.
    is_packed: bool,
}

impl RecentRequests {
    /// The recorded result of a request. The inner `None` is a confirmed result, or one that this build
    /// cannot decode.
    pub(super) fn find(&self, request: &Request) -> Option<Option<Vec<Reply>>> {
        if self.records.is_empty() {
            return None;
        }
        // Results from before protocol 7 are listed under the other hash (I-376).
        let hashes = [request.rid.sequential_hash(), request.rid.hash64()];
        let (record, _) = records(&self.records).find(|(record, _)| hashes.contains(&record.hash))?;
        Some(postcard::from_bytes(record.replies).ok())
    }

    /// Whether the request ID with this hash is listed.
    pub(super) fn contains(&self, hash: u64) -> bool {
        records(&self.records).any(|(record, _)| record.hash == hash)
    }

    /// The timestamp up to which an attempt of this kind may repeat an evicted request.
    pub(super) fn horizon(&self, is_retry: bool) -> Hlc {
        if is_retry { self.horizon } else { self.retry_horizon }
    }

    /// The number of listed results.
    pub(super) fn len(&self) -> usize {
        records(&self.records).count()
    }

    /// Lists a result, under the hash that packs well if every member looks for that one. No attempt of the
    /// request may have a timestamp after `issued`.
    pub(super) fn record(&mut self, request: &Request, issued: Hlc, replies: &[Reply], may_pack: bool) {
        let value_bytes: usize = replies.iter().map(Reply::payload_bytes).sum();
        let encoded =
            if value_bytes <= RECENT_BYTES_MAX { postcard::to_allocvec(replies).ok() } else { None };
        let Some(encoded) = encoded else {
            return self.raise_horizons(issued, request.retry);
        };
        let hash = if may_pack { request.rid.sequential_hash() } else { request.rid.hash64() };
        self.add(Record { hash, issued, was_retry: request.retry, replies: &encoded });
    }

    /// Lists a record. One that would evict all others is evicted at once.
    pub(super) fn add(&mut self, record: Record<'_>) {
        if record.replies.len() > RECENT_BYTES_MAX {
            return self.raise_horizons(record.issued, record.was_retry);
        }
        record.encode_into(&mut self.records);
    }

    /// Evicts the results that are older than [`RECENT_MS`], or than [`RECENT_DURING_DELAYS_MS`].
    pub(super) fn evict_old(&mut self, now_ms: u64, allows_for_delays: bool) {
        let kept_ms = if allows_for_delays { RECENT_DURING_DELAYS_MS } else { RECENT_MS };
        let oldest = Hlc::from_ms(now_ms.saturating_sub(kept_ms));
        self.evict(|record, _| record.issued < oldest);
    }

    /// Evicts the earliest results until the list respects its limits.
    pub(super) fn evict_excess(&mut self) {
        let mut bytes = self.records.len();
        // Most lists are too short to need counting.
        if bytes <= RECENT_MAX * record::ENCODED_BYTES_MIN {
            return;
        }
        let mut count = self.len();
        if count <= RECENT_MAX && bytes <= RECENT_BYTES_MAX {
            return;
        }
        self.evict(|_, encoded| {
            let is_excess = count > RECENT_MAX || bytes > RECENT_BYTES_MAX;
            count -= 1;
            bytes -= encoded.len();
            is_excess
        });
    }

    fn evict(&mut self, mut is_evicted: impl FnMut(&Record<'_>, &[u8]) -> bool) {
        if self.records.is_empty() {
            return;
        }
        let before = core::mem::take(&mut self.records);
        self.records.reserve(before.len() + SPARE_BYTES);
        for (record, encoded) in records(&before) {
            if is_evicted(&record, encoded) {
                self.raise_horizons(record.issued, record.was_retry);
            } else {
                self.records.extend_from_slice(encoded);
            }
        }
    }

    pub(super) fn raise_horizons(&mut self, issued: Hlc, was_retry: bool) {
        self.horizon = self.horizon.max(issued);
        if was_retry {
            self.retry_horizon = self.retry_horizon.max(issued);
        }
    }

    pub(super) fn is_packed(&self) -> bool {
        self.is_packed
    }

    /// Packs a list that respects its limits, unless it is short.
    pub(super) fn pack(&mut self) {
        if self.records.len() >= PACKED_BYTES_MIN {
            self.records = packed::pack(&self.records, self.newest());
            self.is_packed = true;
        }
    }

    /// Restores the plain form. Decoding has not checked the packed one, since acceptors never read it. If it
    /// is malformed, all its results count as evicted.
    pub(super) fn unpack(&mut self) {
        if !self.is_packed {
            return;
        }
        let plain = packed::unpack(&self.records, RECENT_BYTES_MAX);
        if plain.is_none() {
            self.raise_horizons(self.newest(), true);
        }
        self.records = plain.unwrap_or_default();
        self.is_packed = false;
    }

    /// The greatest timestamp of a listed or evicted request.
    pub(super) fn newest(&self) -> Hlc {
        if self.is_packed {
            return packed::newest(&self.records).unwrap_or_default().max(self.horizon);
        }
        records(&self.records).map(|(record, _)| record.issued).fold(self.horizon, Hlc::max)
    }

    /// A slight overestimate of the encoded size.
    pub(super) fn encoded_size_hint(&self) -> usize {
        20 + self.records.len()
    }

    pub(super) fn encode_into(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.horizon.0.to_le_bytes());
        out.extend_from_slice(&self.retry_horizon.0.to_le_bytes());
        put_length_prefixed(out, &self.records);
    }

    pub(super) fn read(reader: &mut ByteReader<'_>, is_packed: bool) -> Option<RecentRequests> {
        let horizon = Hlc(reader.u64()?);
        let retry_horizon = Hlc(reader.u64()?);
        let length = reader.count(1)?;
        let bytes = reader.take(length)?;
        let is_valid = match is_packed {
            true => packed::newest(bytes).is_some(),
            false => records(bytes).map(|(_, encoded)| encoded.len()).sum::<usize>() == length,
        };
        (is_valid && retry_horizon <= horizon).then(|| RecentRequests {
            horizon,
            retry_horizon,
            records: bytes.to_vec(),
            is_packed,
        })
    }
}
