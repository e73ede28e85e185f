//! The encoding of a stream's records as the elements of its collection. It is canonical.
//!
//! | name | content |
//! |---|---|
//! | 0, group | last delivered ID, entries read? |
//! | 1, group, consumer | time seen, time active? |
//! | 2, group, ID | consumer, delivery time, deliveries |
//! | 3, group, consumer, ID | empty; the index of pending entries by their owner |
//! | 4, ID | (field, value)+ |
//! | 5 | last ID, greatest deleted ID, entries added, length |
//!
//! An ID has 16 bytes, big endian. Numbers are varints, and strings follow their length. Groups precede the
//! entries, so a copy that is read in order during changes repeats deliveries at worst, and skips none.

use super::id::StreamId;
use super::record::{ConsumerTimes, GroupPosition, PendingEntry, StreamEntry, StreamHeader, StreamRecord};
use crate::encoding::{ByteReader, put_length_prefixed, put_varint};
use crate::types::operation::collection::{Collection, ELEMENT_OVERHEAD_BYTES, READ_BYTES_MAX};
use crate::types::operation::kind::Kind;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;

const GROUP: u8 = 0;
const CONSUMER: u8 = 1;
const PENDING: u8 = 2;
const OWNED: u8 = 3;
const ENTRY: u8 = 4;
const HEADER: u8 = 5;
/// Holds most names and contents, except for the fields of entries.
const USUAL_BYTES: usize = 64;
/// As many fields as the largest request can add. It bounds the memory of a decoded entry.
pub(in crate::types::operation) const FIELDS_MAX: usize = READ_BYTES_MAX / ELEMENT_OVERHEAD_BYTES;

/// The name and content of an element.
pub(in crate::types::operation) type StreamTuple = (Bytes, Bytes);

/// The name of an element, or a prefix of names.
#[derive(Clone)]
pub(in crate::types::operation) struct TupleName(Vec<u8>);

impl TupleName {
    pub const HEADER: &'static [u8] = &[HEADER];

    pub fn groups() -> TupleName {
        TupleName::new(GROUP)
    }

    pub fn consumers(group: &[u8]) -> TupleName {
        TupleName::new(CONSUMER).and(group)
    }

    pub fn pending(group: &[u8]) -> TupleName {
        TupleName::new(PENDING).and(group)
    }

    pub fn index() -> TupleName {
        TupleName::new(OWNED)
    }

    pub fn owned(group: &[u8]) -> TupleName {
        TupleName::new(OWNED).and(group)
    }

    pub fn entries() -> TupleName {
        TupleName::new(ENTRY)
    }

    /// Appends the name of a group or a consumer.
    pub fn and(mut self, name: &[u8]) -> TupleName {
        put_length_prefixed(&mut self.0, name);
        self
    }

    /// Ends the name with an ID.
    pub fn at(&self, id: StreamId) -> Bytes {
        [self.0.as_slice(), &id.to_bytes()].concat().into()
    }

    pub fn into_bytes(self) -> Bytes {
        self.0.into()
    }

    fn new(section: u8) -> TupleName {
        let mut name = Vec::with_capacity(USUAL_BYTES);
        name.push(section);
        TupleName(name)
    }
}

impl Collection {
    /// A stream, or a piece of one. Of records with one identity, the last counts.
    pub fn stream(records: impl IntoIterator<Item = StreamRecord>) -> Collection {
        let mut tuples: BTreeMap<Bytes, Bytes> = BTreeMap::new();
        let mut header = None;
        for record in records {
            match record {
                StreamRecord::Group { group, position } => tuples.extend([encode_group(&group, position)]),
                StreamRecord::Consumer { group, consumer, times } => {
                    tuples.extend([encode_consumer(&group, &consumer, times)]);
                }
                StreamRecord::Pending { group, pending } => tuples.extend(encode_pending(&group, &pending)),
                StreamRecord::Entry(entry) => tuples.extend([encode_entry(entry.id, &entry.fields)]),
                StreamRecord::Header(last) => header = Some(last),
            }
        }
        let length = tuples.keys().filter(|name| name.first() == Some(&ENTRY)).count();
        tuples.extend(header.map(|header| encode_header(header, length)));
        Collection::from_valid(Kind::Stream, tuples.into_iter().collect())
    }

    /// The records of a stream, or of a piece of one. It omits the index, so a piece may have none. It also
    /// omits malformed elements, which no node stores.
    pub fn stream_records(&self) -> impl Iterator<Item = StreamRecord> {
        self.iter().filter_map(decode_record)
    }

    /// Whether a stream can have this element.
    pub fn is_stream_element(element: &(Bytes, Bytes)) -> bool {
        is_index(element) || decode_record(element).is_some()
    }
}

pub(in crate::types::operation) fn encode_group(group: &[u8], position: GroupPosition) -> StreamTuple {
    let content = with_numbers(position.last_delivered_id.to_bytes().to_vec(), position.entries_read);
    (TupleName::groups().and(group).into_bytes(), content)
}

pub(in crate::types::operation) fn encode_consumer(
    group: &[u8],
    consumer: &[u8],
    times: ConsumerTimes,
) -> StreamTuple {
    let content = with_numbers(Vec::new(), [times.seen_ms].into_iter().chain(times.active_ms));
    (TupleName::consumers(group).and(consumer).into_bytes(), content)
}

/// The pending entry, and its element in the index.
pub(in crate::types::operation) fn encode_pending(group: &[u8], pending: &PendingEntry) -> [StreamTuple; 2] {
    let mut owner = Vec::with_capacity(USUAL_BYTES);
    put_length_prefixed(&mut owner, &pending.consumer);
    let content = with_numbers(owner, [pending.delivered_ms, pending.deliveries]);
    let index = TupleName::owned(group).and(&pending.consumer).at(pending.id);
    [(TupleName::pending(group).at(pending.id), content), (index, Bytes::new())]
}

pub(in crate::types::operation) fn encode_entry(id: StreamId, fields: &[(Bytes, Bytes)]) -> StreamTuple {
    let parts = fields.iter().flat_map(|(field, value)| [field, value]);
    let mut content = Vec::with_capacity(parts.clone().map(|part| part.len() + size_of::<u32>()).sum());
    parts.for_each(|part| put_length_prefixed(&mut content, part));
    (TupleName::entries().at(id), content.into())
}

pub(in crate::types::operation) fn encode_header(header: StreamHeader, length: usize) -> StreamTuple {
    let mut ids = Vec::with_capacity(USUAL_BYTES);
    ids.extend(header.last_id.to_bytes());
    ids.extend(header.max_deleted_id.to_bytes());
    (Bytes::from_static(TupleName::HEADER), with_numbers(ids, [header.entries_added, length as u64]))
}

fn with_numbers(mut content: Vec<u8>, numbers: impl IntoIterator<Item = u64>) -> Bytes {
    numbers.into_iter().for_each(|number| put_varint(&mut content, number));
    content.into()
}

/// Whether the element belongs to the index, which a write rebuilds and never copies.
pub(in crate::types::operation) fn is_index((name, _): &StreamTuple) -> bool {
    name.first() == Some(&OWNED)
}

/// The ID in the name of an entry, a pending entry or an element of the index.
pub(in crate::types::operation) fn decode_id((name, _): &StreamTuple) -> StreamId {
    name.last_chunk().copied().map_or(StreamId::MIN, StreamId::from_bytes)
}

/// The header, and the number of entries.
pub(in crate::types::operation) fn decode_header(content: &Bytes) -> Option<(StreamHeader, usize)> {
    PartReader::new(content).header()
}

pub(in crate::types::operation) fn decode_entry(tuple: &StreamTuple) -> Option<StreamEntry> {
    if let StreamRecord::Entry(entry) = decode_record(tuple)? { Some(entry) } else { None }
}

pub(in crate::types::operation) fn decode_pending(tuple: &StreamTuple) -> Option<PendingEntry> {
    if let StreamRecord::Pending { pending, .. } = decode_record(tuple)? { Some(pending) } else { None }
}

/// `None` for an element of the index, or a malformed one.
pub(in crate::types::operation) fn decode_record((name, content): &StreamTuple) -> Option<StreamRecord> {
    let mut name = PartReader::new(name);
    let mut content = PartReader::new(content);
    let record = match name.reader.byte()? {
        GROUP => StreamRecord::Group {
            group: name.string()?,
            position: GroupPosition { last_delivered_id: content.id()?, entries_read: content.optional()? },
        },
        CONSUMER => StreamRecord::Consumer {
            group: name.string()?,
            consumer: name.string()?,
            times: ConsumerTimes { seen_ms: content.number()?, active_ms: content.optional()? },
        },
        PENDING => StreamRecord::Pending {
            group: name.string()?,
            pending: PendingEntry {
                id: name.entry_id()?,
                consumer: content.string()?,
                delivered_ms: content.number()?,
                deliveries: content.number()?,
            },
        },
        ENTRY => StreamRecord::Entry(StreamEntry { id: name.entry_id()?, fields: content.fields()? }),
        HEADER => StreamRecord::Header(content.header()?.0),
        _ => return None,
    };
    (name.is_at_end() && content.is_at_end()).then_some(record)
}

/// Reads a name or a content. Its strings share the buffer.
struct PartReader<'a> {
    part: &'a Bytes,
    reader: ByteReader<'a>,
}

impl<'a> PartReader<'a> {
    fn new(part: &'a Bytes) -> PartReader<'a> {
        PartReader { part, reader: ByteReader::new(part) }
    }

    fn is_at_end(&self) -> bool {
        self.reader.rest().is_empty()
    }

    fn id(&mut self) -> Option<StreamId> {
        self.reader.array().map(StreamId::from_bytes)
    }

    fn entry_id(&mut self) -> Option<StreamId> {
        self.id().filter(|id| *id != StreamId::MIN)
    }

    fn number(&mut self) -> Option<u64> {
        self.reader.canonical_varint()
    }

    /// A last number, which may be absent.
    fn optional(&mut self) -> Option<Option<u64>> {
        if self.is_at_end() { Some(None) } else { self.number().map(Some) }
    }

    fn string(&mut self) -> Option<Bytes> {
        let length = self.reader.count(1)?;
        Some(self.part.slice_ref(self.reader.take(length)?))
    }

    fn fields(&mut self) -> Option<Vec<(Bytes, Bytes)>> {
        let mut fields = Vec::with_capacity(1);
        while fields.len() < FIELDS_MAX {
            fields.push((self.string()?, self.string()?));
            if self.is_at_end() {
                return Some(fields);
            }
        }
        None
    }

    fn header(&mut self) -> Option<(StreamHeader, usize)> {
        let header =
            StreamHeader { last_id: self.id()?, max_deleted_id: self.id()?, entries_added: self.number()? };
        Some((header, usize::try_from(self.number()?).ok()?))
    }
}
