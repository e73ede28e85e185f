//! The unfinished transactions of a key: at most one intent, and the records of those that it has decided.
//!
//! The encoding is canonical. Numbers are sizes in bytes, and fields without one are varints.
//!
//! ```text
//! flags 1 | if intent: ID 16, age 16, lease, time, primary key if secondary,
//!         |            if draft: revision 8, if value: expires?, value
//!         | count | (ID 16, time, count, secondary keys)*
//! ```

use crate::encoding::{ByteReader, put_length, put_length_prefixed, put_varint};
use crate::hlc::Hlc;
use crate::key::Key;
use crate::types::operation::{
    Age, Claim, EDITS_BYTES_MAX, Entry, LEASE_MS_MAX, RENEWED_LEASE_MS_MIN, Revision, TransactionId,
    put_value, read_value,
};
use alloc::vec::Vec;
use bytes::Bytes;

/// A key with this many records refuses to become a primary.
pub const RECORDS_MAX: usize = 64;
/// So does one whose records name keys of this total length, since every proposal stores and sends them. The
/// largest record does not count, or a single large transaction would stop its queue.
pub const RECORDS_BYTES_MAX: usize = 1 << 20;
/// A draft beyond the usual limit on edits extends its lease by this much for each MiB.
const LEASE_MS_PER_DRAFT_MIB: u64 = 125;

const FLAG_INTENT: u8 = 1;
const FLAG_SECONDARY: u8 = 2;
const FLAG_DRAFT: u8 = 4;
const FLAG_VALUE: u8 = 8;
const FLAG_EXPIRES: u8 = 16;
const RECORD_BYTES_MIN: usize = 16 + 1 + 1;
const KEY_BYTES_MIN: usize = 2;

/// A transaction's exclusive lock on a key, with its uncommitted change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Intent {
    /// The transaction.
    pub claim: Claim,
    /// The Unix time of its creation. Until the intent ends, the key's value does not age beyond it.
    pub time_ms: u64,
    /// `None` while the transaction has only read the key.
    pub draft: Option<Draft>,
}

/// The content that a key gets if its intent is installed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    /// `None` if the transaction deletes the key.
    pub entry: Option<Entry>,
    /// The revision of the transaction's last change.
    pub revision: Revision,
}

/// The proof that a transaction has committed. Its primary keeps it until all secondaries are released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitRecord {
    /// The transaction.
    pub id: TransactionId,
    /// The Unix time of the commit.
    pub time_ms: u64,
    /// The transaction's other keys.
    pub secondaries: Vec<Key>,
}

/// The unfinished transactions of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pending {
    /// The transaction that holds the key.
    pub intent: Option<Intent>,
    /// At most [`RECORDS_MAX`], in the order of their commits.
    pub records: Vec<CommitRecord>,
}

impl Intent {
    /// The rest of the claimed or renewed lease. A lease that begins in the future, or that ends much later
    /// than any can, comes from a wrong clock and counts as over.
    pub fn lease_left_ms(&self, now_ms: u64) -> u64 {
        let transfer_ms = self.transfer_ms();
        let ends_at_ms = self.time_ms.saturating_add(self.claim.lease_ms).saturating_add(transfer_ms);
        let left_ms = ends_at_ms.saturating_sub(now_ms);
        if now_ms < self.time_ms || left_ms > 2 * LEASE_MS_MAX + transfer_ms { 0 } else { left_ms }
    }

    /// The time by which a large draft extends the lease (I-431). No renewal can overtake its round.
    fn transfer_ms(&self) -> u64 {
        let entry = self.draft.as_ref().and_then(|draft| draft.entry.as_ref());
        let bytes = entry.map_or(0, |entry| entry.value.stored_bytes());
        if bytes > EDITS_BYTES_MAX { (bytes as u64 >> 20) * LEASE_MS_PER_DRAFT_MIB } else { 0 }
    }

    /// Whether its transaction may keep the key for seconds, by renewing its lease.
    pub fn is_long_lock(&self) -> bool {
        self.claim.lease_ms >= RENEWED_LEASE_MS_MIN
    }

    /// Makes the lease last for at least `lease_ms` from now. The time of the lock stays, since the draft's
    /// commands run at that time.
    pub(super) fn renew(&mut self, lease_ms: u64, now_ms: u64) {
        let renewed_ms = now_ms.saturating_sub(self.time_ms) + lease_ms.min(LEASE_MS_MAX);
        self.claim.lease_ms = self.claim.lease_ms.max(renewed_ms);
    }
}

impl Pending {
    pub(super) fn is_empty(&self) -> bool {
        self.intent.is_none() && self.records.is_empty()
    }

    /// Whether the key may decide a further transaction.
    pub(super) fn has_room_for_record(&self) -> bool {
        let record_bytes =
            |record: &CommitRecord| record.secondaries.iter().map(|key| key.as_bytes().len()).sum::<usize>();
        let sizes = || self.records.iter().map(record_bytes);
        let bytes = sizes().sum::<usize>() - sizes().max().unwrap_or(0);
        self.records.len() < RECORDS_MAX && bytes < RECORDS_BYTES_MAX
    }

    /// The time of the oldest intent or record.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        let records = self.records.iter().map(|record| record.time_ms);
        records.chain(self.intent.as_ref().map(|intent| intent.time_ms)).min()
    }

    fn flags(&self) -> u8 {
        let Some(intent) = &self.intent else { return 0 };
        let entry = intent.draft.as_ref().and_then(|draft| draft.entry.as_ref());
        let flag = |flag, is_set| if is_set { flag } else { 0 };
        FLAG_INTENT
            | flag(FLAG_SECONDARY, intent.claim.primary.is_some())
            | flag(FLAG_DRAFT, intent.draft.is_some())
            | flag(FLAG_VALUE, entry.is_some())
            | flag(FLAG_EXPIRES, entry.is_some_and(|entry| entry.expires_at_ms.is_some()))
    }

    pub(super) fn encode_into(&self, out: &mut Vec<u8>) {
        out.push(self.flags());
        if let Some(intent) = &self.intent {
            put_intent(out, intent);
        }
        put_length(out, self.records.len());
        for record in &self.records {
            out.extend_from_slice(&record.id.0);
            put_varint(out, record.time_ms);
            put_length(out, record.secondaries.len());
            record.secondaries.iter().for_each(|key| put_length_prefixed(out, key.as_bytes()));
        }
    }

    /// `keep` turns the bytes of the draft's value into the stored value.
    pub(super) fn read(reader: &mut ByteReader<'_>, keep: impl Fn(&[u8]) -> Bytes) -> Option<Pending> {
        let flags = reader.byte()?;
        let intent = if flags & FLAG_INTENT == 0 { None } else { Some(read_intent(reader, flags, keep)?) };
        let count = reader.count(RECORD_BYTES_MIN)?;
        let records = (0..count).map(|_| read_record(reader)).collect::<Option<_>>()?;
        let pending = Pending { intent, records };
        (pending.flags() == flags && !pending.is_empty()).then_some(pending)
    }
}

fn put_intent(out: &mut Vec<u8>, Intent { claim, time_ms, draft }: &Intent) {
    out.extend_from_slice(&claim.id.0);
    out.extend_from_slice(&claim.age.began.0.to_le_bytes());
    out.extend_from_slice(&claim.age.tiebreak.to_le_bytes());
    put_varint(out, claim.lease_ms);
    put_varint(out, *time_ms);
    if let Some(primary) = &claim.primary {
        put_length_prefixed(out, primary.as_bytes());
    }
    let Some(draft) = draft else { return };
    out.extend_from_slice(&draft.revision.0.to_le_bytes());
    let Some(entry) = &draft.entry else { return };
    if let Some(expires_at_ms) = entry.expires_at_ms {
        put_varint(out, expires_at_ms);
    }
    put_value(out, &entry.value);
}

fn read_intent(reader: &mut ByteReader<'_>, flags: u8, keep: impl Fn(&[u8]) -> Bytes) -> Option<Intent> {
    let id = TransactionId(reader.array()?);
    let age = Age { began: Hlc(reader.u64()?), tiebreak: reader.u64()? };
    let lease_ms = reader.canonical_varint()?;
    let time_ms = reader.canonical_varint()?;
    let primary = if flags & FLAG_SECONDARY == 0 { None } else { Some(read_key(reader)?) };
    let draft = if flags & FLAG_DRAFT == 0 { None } else { Some(read_draft(reader, flags, keep)?) };
    Some(Intent { claim: Claim { id, age, primary, lease_ms }, time_ms, draft })
}

fn read_draft(reader: &mut ByteReader<'_>, flags: u8, keep: impl Fn(&[u8]) -> Bytes) -> Option<Draft> {
    let revision = Revision(reader.u64()?);
    if flags & FLAG_VALUE == 0 {
        return Some(Draft { entry: None, revision });
    }
    let expires_at_ms = if flags & FLAG_EXPIRES == 0 { None } else { Some(reader.canonical_varint()?) };
    let entry = Entry { value: read_value(reader, keep)?, revision, expires_at_ms };
    Some(Draft { entry: Some(entry), revision })
}

fn read_record(reader: &mut ByteReader<'_>) -> Option<CommitRecord> {
    let id = TransactionId(reader.array()?);
    let time_ms = reader.canonical_varint()?;
    let count = reader.count(KEY_BYTES_MIN)?;
    let secondaries = (0..count).map(|_| read_key(reader)).collect::<Option<_>>()?;
    Some(CommitRecord { id, time_ms, secondaries })
}

fn read_key(reader: &mut ByteReader<'_>) -> Option<Key> {
    let length = reader.count(1)?;
    Key::new(Bytes::copy_from_slice(reader.take(length)?)).ok()
}
