//! The records of a stream as JSON objects. An unknown `entries_read` or `active_ms` is omitted.
//!
//! ```text
//! {"group":"g","last_delivered_id":"1-0","entries_read":1}
//! {"group":"g","consumer":"c","seen_ms":5,"active_ms":5}
//! {"group":"g","consumer":"c","pending_id":"1-0","delivered_ms":5,"deliveries":1}
//! {"id":"1-0","fields":[["field","value"]]}
//! {"last_id":"1-0","max_deleted_id":"0-0","entries_added":1}
//! ```

use super::{Json, pairs, put_all, put_bytes, put_pair};
use crate::types::operation::{
    ConsumerTimes, GroupPosition, PendingEntry, StreamEntry, StreamHeader, StreamId, StreamRecord,
};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;

/// A greater number is written as a string, since a parser may round it.
const EXACT_MAX: u64 = (1 << 53) - 1;

impl StreamRecord {
    /// The record as an item of its stream's JSON.
    pub fn into_json(self) -> String {
        let mut out = String::new();
        put_record(&mut out, self);
        out
    }
}

pub(super) fn put_record(out: &mut String, record: StreamRecord) {
    out.push('{');
    match record {
        StreamRecord::Group { group, position } => {
            put_bytes(member(out, "group"), &group);
            put_id(member(out, "last_delivered_id"), position.last_delivered_id);
            if let Some(entries_read) = position.entries_read {
                put_number(member(out, "entries_read"), entries_read);
            }
        }
        StreamRecord::Consumer { group, consumer, times } => {
            put_bytes(member(out, "group"), &group);
            put_bytes(member(out, "consumer"), &consumer);
            put_number(member(out, "seen_ms"), times.seen_ms);
            if let Some(active_ms) = times.active_ms {
                put_number(member(out, "active_ms"), active_ms);
            }
        }
        StreamRecord::Pending { group, pending } => {
            put_bytes(member(out, "group"), &group);
            put_bytes(member(out, "consumer"), &pending.consumer);
            put_id(member(out, "pending_id"), pending.id);
            put_number(member(out, "delivered_ms"), pending.delivered_ms);
            put_number(member(out, "deliveries"), pending.deliveries);
        }
        StreamRecord::Entry(entry) => {
            put_id(member(out, "id"), entry.id);
            member(out, "fields").push('[');
            put_all(out, entry.fields, |out, (field, value)| {
                put_pair(out, &field, |out| put_bytes(out, &value))
            });
            out.push(']');
        }
        StreamRecord::Header(header) => {
            put_id(member(out, "last_id"), header.last_id);
            put_id(member(out, "max_deleted_id"), header.max_deleted_id);
            put_number(member(out, "entries_added"), header.entries_added);
        }
    }
    out.push('}');
}

/// Writes the name of a member, whose value must follow.
fn member<'a>(out: &'a mut String, name: &str) -> &'a mut String {
    let separator = if out.ends_with('{') { "" } else { "," };
    out.extend([separator, "\"", name, "\":"]);
    out
}

fn put_id(out: &mut String, id: StreamId) {
    put_bytes(out, id.to_string().as_bytes());
}

fn put_number(out: &mut String, number: u64) {
    let quote = if number > EXACT_MAX { "\"" } else { "" };
    out.extend([quote, number.to_string().as_str(), quote]);
}

pub(super) fn parse_record(json: Json) -> Option<StreamRecord> {
    let Json::Object(members) = json else { return None };
    let mut members = UnreadMembers(members);
    let record = if let Some(fields) = members.take("fields") {
        let Json::Array(fields) = fields else { return None };
        let fields = pairs(fields.into_iter(), Json::into_bytes)?;
        StreamRecord::Entry(StreamEntry { id: members.id("id")?, fields })
    } else if let Some(group) = members.take("group") {
        parse_part_of_group(group.into_bytes()?, &mut members)?
    } else {
        StreamRecord::Header(StreamHeader {
            last_id: members.id("last_id")?,
            max_deleted_id: members.id("max_deleted_id")?,
            entries_added: members.number("entries_added")?,
        })
    };
    members.0.is_empty().then_some(record)
}

fn parse_part_of_group(group: Bytes, members: &mut UnreadMembers) -> Option<StreamRecord> {
    let Some(consumer) = members.take("consumer") else {
        let last_delivered_id = members.id("last_delivered_id")?;
        let position = GroupPosition { last_delivered_id, entries_read: members.optional("entries_read")? };
        return Some(StreamRecord::Group { group, position });
    };
    let consumer = consumer.into_bytes()?;
    if let Some(seen_ms) = members.optional("seen_ms")? {
        let times = ConsumerTimes { seen_ms, active_ms: members.optional("active_ms")? };
        return Some(StreamRecord::Consumer { group, consumer, times });
    }
    let pending = PendingEntry {
        id: members.id("pending_id")?,
        consumer,
        delivered_ms: members.number("delivered_ms")?,
        deliveries: members.number("deliveries")?,
    };
    Some(StreamRecord::Pending { group, pending })
}

struct UnreadMembers(Vec<(String, Json)>);

impl UnreadMembers {
    fn take(&mut self, name: &str) -> Option<Json> {
        let index = self.0.iter().position(|(other, _)| other == name)?;
        Some(self.0.swap_remove(index).1)
    }

    fn id(&mut self, name: &str) -> Option<StreamId> {
        let Json::Text(text) = self.take(name)? else { return None };
        text.parse().ok()
    }

    fn number(&mut self, name: &str) -> Option<u64> {
        self.optional(name)?
    }

    /// A number that may be absent. The outer `None` is an invalid one.
    fn optional(&mut self, name: &str) -> Option<Option<u64>> {
        match self.take(name) {
            None => Some(None),
            Some(Json::Text(text)) => text.parse().ok().map(Some),
            Some(Json::Number(number)) => {
                let whole = number as u64;
                (whole <= EXACT_MAX && whole as f64 == number).then_some(Some(whole))
            }
            Some(Json::Array(_) | Json::Object(_)) => None,
        }
    }
}
