//! Prepares the pieces of a stream for a copy, while the stream may change between them.
//!
//! Invariant (I-280): a write of the pieces stores exactly their records. The target's number of records
//! therefore tells whether a piece is missing.

use super::record::{ConsumerTimes, StreamRecord};
use super::tuple::{
    StreamTuple, TupleName, decode_header, decode_record, encode_consumer, encode_header, is_index,
};
use crate::types::operation::{Collection, Kind};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;

/// The state of one read in pieces. Its size depends only on the stream's groups and consumers.
#[derive(Clone, Debug, Default)]
pub struct StreamCopy {
    /// The consumers of each group so far. Not `Bytes`, which would keep whole pieces alive.
    groups: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>,
}

impl StreamCopy {
    /// Returns the part of the next piece that belongs in the copy, which may be nothing. A collection of
    /// another type is returned unchanged.
    pub fn admit(&mut self, piece: Collection) -> Collection {
        if piece.kind() != Kind::Stream {
            return piece;
        }
        let mut tuples = Vec::with_capacity(piece.len());
        for tuple in piece.iter() {
            match decode_record(tuple) {
                Some(StreamRecord::Group { group, .. }) => {
                    self.groups.entry(group.to_vec()).or_default();
                }
                Some(StreamRecord::Consumer { group, consumer, .. }) => {
                    // A group that was created after the groups were read is left out as a whole.
                    let Some(consumers) = self.groups.get_mut::<[u8]>(&group) else { continue };
                    consumers.insert(consumer.to_vec());
                }
                Some(StreamRecord::Pending { group, pending }) => {
                    let Some(consumers) = self.groups.get_mut::<[u8]>(&group) else { continue };
                    // A new consumer may have claimed an old delivery, which must stay pending.
                    if consumers.insert(pending.consumer.to_vec()) {
                        let times = ConsumerTimes { seen_ms: pending.delivered_ms, active_ms: None };
                        tuples.push(encode_consumer(&group, &pending.consumer, times));
                    }
                }
                Some(StreamRecord::Entry(_) | StreamRecord::Header(_)) | None => {}
            }
            tuples.push(tuple.clone());
        }
        tuples.sort();
        Collection::from_valid(Kind::Stream, tuples).without_derived()
    }
}

impl Collection {
    /// A stream, or a piece of one, with these elements in any order. `None` if one is malformed.
    pub fn of_stream_elements(elements: impl IntoIterator<Item = (Bytes, Bytes)>) -> Option<Collection> {
        let sorted: BTreeMap<Bytes, Bytes> = elements.into_iter().collect();
        let stream = Collection::from_valid(Kind::Stream, sorted.into_iter().collect());
        let is_valid = stream.iter().all(Collection::is_stream_element);
        is_valid.then_some(stream)
    }

    /// Removes a stream's index and length, which a write rebuilds. Each element is then one record.
    #[must_use]
    pub fn without_derived(self) -> Collection {
        if self.kind() != Kind::Stream {
            return self;
        }
        let tuples = self.iter().filter(|tuple| !is_index(tuple)).map(without_length).collect();
        Collection::from_valid(Kind::Stream, tuples)
    }

    /// Whether this is a stream, or the last piece of one.
    pub fn has_stream_header(&self) -> bool {
        self.kind() == Kind::Stream && self.get(TupleName::HEADER).is_some()
    }
}

fn without_length(tuple: &StreamTuple) -> StreamTuple {
    let (name, content) = tuple;
    if **name == *TupleName::HEADER
        && let Some((header, _)) = decode_header(content)
    {
        return encode_header(header, 0);
    }
    tuple.clone()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::operation::{
        Command, Entry, Environment, Reply, Revision, StreamCommand, Value, apply,
    };
    use alloc::format;

    const GROUP: &str = r#"{"group":"g","last_delivered_id":"2-0"}"#;
    const OWNER: &str = r#"{"group":"g","consumer":"c","seen_ms":5}"#;
    const PENDING: &str =
        r#"{"group":"g","consumer":"c","pending_id":"1-0","delivered_ms":5,"deliveries":2}"#;
    const ENTRY: &str = r#"{"id":"1-0","fields":[["f","v"]]}"#;
    const HEADER: &str = r#"{"last_id":"2-0","max_deleted_id":"2-0","entries_added":2}"#;

    fn piece(items: &[&str]) -> Collection {
        Collection::from_json(&format!(r#"{{"type":"stream","items":[{}]}}"#, items.join(","))).unwrap()
    }

    /// The reply of a stream with one record of each kind.
    fn reply(command: StreamCommand) -> Reply {
        let value = Value::Collection(piece(&[GROUP, OWNER, PENDING, ENTRY, HEADER]));
        let entry = Entry { value, revision: Revision(1), expires_at_ms: None };
        let environment = Environment {
            next_revision: Revision(2),
            now_ms: 0,
            default_ttl_ms: None,
            writer: 0,
            value_bytes_max: 0,
            can_page: true,
        };
        apply(&Command::from(command), Some(&entry), &environment).0
    }

    /// I-280: a write of a stream's pieces stores exactly their records, even if the stream changed between
    /// them. The number of records therefore reveals a missing piece.
    #[test]
    fn torn_stream_gains_late_owners_and_omits_late_groups() {
        let mut copy = StreamCopy::default();
        assert_eq!(copy.admit(piece(&[GROUP])), piece(&[GROUP]));
        for record in [OWNER, PENDING] {
            assert!(copy.admit(piece(&[&record.replace("\"g\"", "\"late\"")])).is_empty());
        }
        assert_eq!(copy.admit(piece(&[PENDING])), piece(&[OWNER, PENDING]).without_derived());
        assert_eq!(copy.admit(piece(&[&PENDING.replace("1-0", "2-0")])).len(), 1);
    }

    #[test]
    fn records_are_counted_without_the_index_and_the_header() {
        assert_eq!(reply(StreamCommand::CountRecords), Reply::Integer(4));
    }

    #[test]
    fn comparison_of_a_piece_ignores_only_times() {
        let contains = |item: &str| reply(StreamCommand::Contains(piece(&[item]))) == Reply::Integer(1);
        assert!(contains(&OWNER.replace(":5", ":6")));
        assert!(contains(&PENDING.replace(":5", ":6")));
        assert!(!contains(&PENDING.replace(":2", ":3")));
        assert!(!contains(&OWNER.replace("\"c\"", "\"d\"")));
    }
}
