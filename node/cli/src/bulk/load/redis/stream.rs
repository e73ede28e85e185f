//! Reads a stream with its groups, consumers and pending entries, while it may be in use.
//!
//! Invariant (I-281): the positions of the groups are read first, and the last ID again at the end. The copy
//! therefore repeats deliveries at worst, and reuses no ID. Not `XINFO STREAM FULL`, which has no cursor.

use super::commands::{Strings, on_key};
use super::connection::{ReadError, convert};
use super::paged::{cannot_spool, changed, next_count};
use super::pieces::Size;
use super::spool::Spool;
use crate::clock::now_ms;
use anser_client::Key;
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::types::operation::{
    Collection, ConsumerTimes, GroupPosition, Kind, PendingEntry, STREAM_NAME_BYTES_MAX, StreamCopy,
    StreamEntry, StreamHeader, StreamId, StreamRecord, StreamRejection,
};
use bytes::Bytes;
use redis::{Cmd, FromRedisValue, Value, cmd};
use std::collections::HashMap;

/// A stream that is being read.
struct SourceStream<'a> {
    key: &'a Key,
    call: &'a mut dyn FnMut(Cmd) -> Result<Value, ReadError>,
    copy: StreamCopy,
    size: Size,
    spool: Spool,
}

/// The properties of a stream, a group or a consumer, from `XINFO`.
struct InfoFields(HashMap<String, Value>);

/// Reads all records of a stream. `call` runs a command on the source.
pub(super) fn read(
    key: &Key,
    size: Size,
    call: &mut dyn FnMut(Cmd) -> Result<Value, ReadError>,
) -> Result<Spool, ReadError> {
    let mut stream =
        SourceStream { key, call, copy: StreamCopy::default(), size, spool: Spool::new(Kind::Stream) };
    match stream.read_all() {
        Ok(()) => Ok(stream.spool),
        Err(ReadError::TooLarge) => Err(ReadError::Refused(format!(
            "an entry exceeds {} MiB, or a reply to XINFO, which has the first and the last entry",
            VALUE_BYTES_MAX >> 20
        ))),
        Err(error) => Err(error),
    }
}

impl SourceStream<'_> {
    fn read_all(&mut self) -> Result<(), ReadError> {
        let key = self.key;
        let groups = self.read_groups()?;
        // Later entries are left out, so that the read ends. No position that was read has passed them.
        let start = self.header()?;
        for group in &groups {
            self.read_consumers(group)?;
            let request = |first: StreamId, count: u64| {
                let ends = [first.to_string(), start.last_id.to_string()];
                on_key("XPENDING", key).arg(group.as_ref()).arg(ends.as_slice()).arg(count).take()
            };
            self.read_range(start.last_id, request, |item| pending_record(group, item))?;
        }
        let request = |first: StreamId, count: u64| {
            let ends = [first.to_string(), start.last_id.to_string()];
            on_key("XRANGE", key).arg(ends.as_slice()).arg("COUNT").arg(count).take()
        };
        self.read_range(start.last_id, request, entry_record)?;
        let end = self.header()?;
        if end.last_id < start.last_id || end.entries_added < start.entries_added {
            return Err(changed());
        }
        // The entries that were left out must not count towards the lag of a group.
        let header = StreamHeader { entries_added: start.entries_added, ..end };
        self.push(vec![StreamRecord::Header(header)]).map(drop)
    }

    /// Returns their names.
    fn read_groups(&mut self) -> Result<Vec<Bytes>, ReadError> {
        let mut names = Vec::new();
        for item in self.list(info("GROUPS", self.key))? {
            let mut fields = InfoFields(convert(item)?);
            let group = checked_name(fields.take("name")?)?;
            let last_delivered_id = parse_id(&fields.take::<String>("last-delivered-id")?)?;
            let position = GroupPosition { last_delivered_id, entries_read: fields.take("entries-read")? };
            names.push(group.clone());
            self.push(vec![StreamRecord::Group { group, position }])?;
        }
        Ok(names)
    }

    fn read_consumers(&mut self, group: &Bytes) -> Result<(), ReadError> {
        let request = info("CONSUMERS", self.key).arg(group.as_ref()).take();
        let mut records = Vec::new();
        for item in self.list(request)? {
            let mut fields = InfoFields(convert(item)?);
            let consumer = checked_name(fields.take("name")?)?;
            let idle_ms: i64 = fields.take("idle")?;
            // Before 7.2, Redis has only one time.
            let inactive_ms = fields.take::<Option<i64>>("inactive")?.unwrap_or(idle_ms);
            let active_ms = (inactive_ms >= 0).then(|| time_before(inactive_ms));
            let times = ConsumerTimes { seen_ms: time_before(idle_ms), active_ms };
            records.push(StreamRecord::Consumer { group: group.clone(), consumer, times });
        }
        self.push(records).map(drop)
    }

    /// Before 7.0, Redis has only the last ID. A write raises the number of added entries to the length.
    fn header(&mut self) -> Result<StreamHeader, ReadError> {
        let mut fields = InfoFields(convert((self.call)(info("STREAM", self.key))?)?);
        let max_deleted_id: Option<String> = fields.take("max-deleted-entry-id")?;
        Ok(StreamHeader {
            last_id: parse_id(&fields.take::<String>("last-generated-id")?)?,
            max_deleted_id: max_deleted_id.as_deref().map_or(Ok(StreamId::MIN), parse_id)?,
            entries_added: fields.take::<Option<u64>>("entries-added")?.unwrap_or(0),
        })
    }

    /// Reads entries or pending entries up to an ID. The size limit bounds the number of pages.
    fn read_range(
        &mut self,
        last: StreamId,
        request: impl Fn(StreamId, u64) -> Cmd,
        parse: impl Fn(Value) -> Result<(StreamId, StreamRecord), ReadError>,
    ) -> Result<(), ReadError> {
        let mut next = Some(StreamId::MIN);
        let mut count = 1;
        while let Some(first) = next.filter(|first| *first <= last) {
            let items = match self.list(request(first, count)) {
                Err(ReadError::TooLarge) if count > 1 => {
                    count = 1;
                    continue;
                }
                items => items?,
            };
            next = None;
            let mut records = Vec::with_capacity(items.len());
            for item in items {
                let (id, record) = parse(item)?;
                next = id.successor();
                records.push(record);
            }
            count = next_count(count, self.push(records)?);
        }
        Ok(())
    }

    fn list(&mut self, request: Cmd) -> Result<Vec<Value>, ReadError> {
        convert((self.call)(request)?)
    }

    /// Adds records to the spool, and returns their size.
    fn push(&mut self, records: Vec<StreamRecord>) -> Result<usize, ReadError> {
        let piece = self.copy.admit(Collection::stream(records));
        for element in piece.iter() {
            if !Collection::is_stream_element(element) {
                return Err(refusal(StreamRejection::Malformed));
            }
            self.size.add(Kind::Stream, element)?;
            self.spool.push(element).map_err(cannot_spool)?;
        }
        Ok(piece.payload_bytes())
    }
}

impl InfoFields {
    /// An absent property counts as nil.
    fn take<T: FromRedisValue>(&mut self, name: &str) -> Result<T, ReadError> {
        convert(self.0.remove(name).unwrap_or(Value::Nil))
    }
}

fn info(subject: &str, key: &Key) -> Cmd {
    cmd("XINFO").arg(subject).arg(key.as_bytes().as_ref()).take()
}

fn pending_record(group: &Bytes, item: Value) -> Result<(StreamId, StreamRecord), ReadError> {
    let (id, owner, idle_ms, deliveries): (String, Vec<u8>, i64, u64) = convert(item)?;
    let id = parse_id(&id)?;
    let pending =
        PendingEntry { id, consumer: checked_name(owner)?, delivered_ms: time_before(idle_ms), deliveries };
    Ok((id, StreamRecord::Pending { group: group.clone(), pending }))
}

fn entry_record(item: Value) -> Result<(StreamId, StreamRecord), ReadError> {
    let (id, strings): (String, Strings) = convert(item)?;
    let id = parse_id(&id)?;
    let mut strings = strings.into_iter().map(Bytes::from);
    let fields = std::iter::from_fn(|| strings.next().zip(strings.next())).collect();
    Ok((id, StreamRecord::Entry(StreamEntry { id, fields })))
}

fn parse_id(text: &str) -> Result<StreamId, ReadError> {
    text.parse().map_err(|_| refusal(StreamRejection::Malformed))
}

fn checked_name(name: Vec<u8>) -> Result<Bytes, ReadError> {
    if name.len() > STREAM_NAME_BYTES_MAX {
        Err(refusal(StreamRejection::NameTooLong))
    } else {
        Ok(name.into())
    }
}

/// The Unix time in milliseconds at which an idle time began.
fn time_before(idle_ms: i64) -> u64 {
    now_ms().saturating_sub(u64::try_from(idle_ms).unwrap_or(0))
}

fn refusal(why: StreamRejection) -> ReadError {
    ReadError::Refused(why.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Failure;

    fn strings(words: &str) -> Value {
        Value::Array(words.split(' ').map(|word| Value::BulkString(word.into())).collect())
    }

    /// The reply of Redis 6.2, for a stream whose entries 1 to `last` are all pending. A page has one item.
    fn reply(command: &Cmd, last: u64) -> Value {
        let text = String::from_utf8(command.get_packed_command()).unwrap();
        let words: Vec<&str> = text.lines().skip(2).step_by(2).collect();
        let find = |first: &str, end: &str| {
            let range = first.parse::<StreamId>().unwrap()..=end.parse::<StreamId>().unwrap();
            (1..=last).map(|ms| StreamId { ms, seq: 0 }).find(|id| range.contains(id))
        };
        let entry = |id: StreamId| Value::Array(vec![Value::SimpleString(id.to_string()), strings("f v")]);
        let item = match words[..] {
            ["XINFO", "STREAM", _] => return strings(&format!("last-generated-id {last}-0")),
            ["XINFO", "GROUPS", _] => Some(strings(&format!("name g last-delivered-id {last}-0"))),
            ["XINFO", "CONSUMERS", ..] => Some(strings("name c idle 7")),
            ["XPENDING", _, _, first, end, _] => find(first, end).map(|id| strings(&format!("{id} c 7 1"))),
            ["XRANGE", _, first, end, ..] => find(first, end).map(entry),
            _ => panic!("{words:?}"),
        };
        Value::Array(Vec::from_iter(item))
    }

    /// I-281: a copy of a stream reads the positions of its groups first and its last ID last, so it skips no
    /// delivery and reuses no ID.
    #[test]
    fn busy_stream_is_copied_without_a_skipped_delivery_or_a_reused_id() {
        let mut last = 2;
        let mut call = |command: Cmd| -> Result<Value, ReadError> {
            last += 1;
            Ok(reply(&command, last))
        };
        let key = Key::new("s").unwrap();
        let mut spool = read(&key, Size::new(true), &mut call).map_err(Failure::from).unwrap();
        let elements = std::iter::from_fn(|| spool.next_run().unwrap()).flatten();
        let copy = Collection::of_stream_elements(elements).unwrap();
        let describe = |record: StreamRecord| match record {
            StreamRecord::Group { position, .. } => format!("g{}", position.last_delivered_id.ms),
            StreamRecord::Consumer { .. } => "c".to_owned(),
            StreamRecord::Pending { pending, .. } => format!("p{}", pending.id.ms),
            StreamRecord::Entry(entry) => format!("e{}", entry.id.ms),
            StreamRecord::Header(header) => format!("h{}", header.last_id.ms),
        };
        let records: Vec<String> = copy.stream_records().map(describe).collect();
        assert_eq!(records.join(" "), format!("g3 c p1 p2 p3 p4 e1 e2 e3 e4 h{last}"));
    }
}
