//! The replies of commands on streams, and their errors for a missing key or group.

use crate::errors::{error, excerpt};
use crate::frame::Frame;
use anser_model::types::operation::{
    ConsumerInfo, GroupInfo, PendingEntry, Rejection, Reply, StreamEntry, StreamId, StreamInfo,
    StreamRejection, StreamReply,
};
use bytes::Bytes;

const KEY_REQUIRED: &str = "The XGROUP subcommand requires the key to exist. Note that for CREATE you may \
                            want to use the MKSTREAM option to create an empty stream automatically.";

/// The parts of a request that its reply depends on.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StreamShape {
    /// The command's name in the table.
    pub command: &'static str,
    pub key: Bytes,
    pub group: Bytes,
    pub form: StreamForm,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum StreamForm {
    Plain,
    /// `JUSTID`.
    IdsOnly,
    /// `XINFO STREAM … FULL`.
    Full,
    /// This error replaces any reply but a rejection.
    BadArgument(Frame),
}

impl StreamShape {
    pub(super) fn frame(&self, reply: Reply) -> Frame {
        match (reply, &self.form) {
            (Reply::Rejected(rejection), _) => self.rejected(rejection),
            (_, StreamForm::BadArgument(fault)) => fault.clone(),
            (Reply::Stream(reply), form) => frame(*reply, form),
            (reply, _) => super::plain(reply),
        }
    }

    fn rejected(&self, rejection: Rejection) -> Frame {
        const NO_GROUP: Rejection = Rejection::Stream(StreamRejection::NoGroup);
        let container = self.command.split_once('|').map(|(container, _)| container);
        match (rejection, container) {
            (Rejection::NoSuchKey | NO_GROUP, None) if self.command == "xack" => Frame::Integer(0),
            (Rejection::NoSuchKey | NO_GROUP, None) => Frame::error(missing(&self.key, &self.group)),
            (Rejection::NoSuchKey, Some("xgroup")) => error(KEY_REQUIRED),
            (NO_GROUP, Some(_)) => Frame::error(format!(
                "NOGROUP No such consumer group '{}' for key name '{}'",
                excerpt(&self.group),
                excerpt(&self.key)
            )),
            _ => rejection.into(),
        }
    }
}

fn missing(key: &[u8], group: &[u8]) -> String {
    format!("NOGROUP No such key '{}' or consumer group '{}'", excerpt(key), excerpt(group))
}

/// The error of `XREADGROUP` without its key or its group.
pub(crate) fn missing_for_read(key: &[u8], group: &[u8]) -> Frame {
    Frame::error(missing(key, group) + " in XREADGROUP with GROUP option")
}

pub(super) fn frame(reply: StreamReply, form: &StreamForm) -> Frame {
    let listed = |item: StreamEntry| if *form == StreamForm::IdsOnly { id(item.id) } else { entry(item) };
    match reply {
        StreamReply::Id(added) => id(added),
        StreamReply::Entries(entries) => array(entries, listed),
        StreamReply::Claimed { next, entries, deleted } => {
            Frame::Array(vec![id(next), array(entries, listed), array(deleted, id)])
        }
        StreamReply::PendingSummary { bounds: None, .. } => {
            Frame::Array(vec![Frame::Integer(0), Frame::Null, Frame::Null, Frame::NullArray])
        }
        StreamReply::PendingSummary { count, bounds: Some((first, last)), consumers } => {
            let owners = array(consumers, |(name, owned)| {
                Frame::Array(vec![Frame::Bulk(name), Frame::bulk(owned.to_string())])
            });
            Frame::Array(vec![Frame::count(count), id(first), id(last), owners])
        }
        StreamReply::Pending { now_ms, pending } => {
            array(pending, |item| owned_entry(item.idle_ms(now_ms), item))
        }
        StreamReply::Info(info) => stream_info(info, *form == StreamForm::Full),
        StreamReply::Groups(groups) => array(groups, group_info),
        StreamReply::Consumers { now_ms, consumers } => array(consumers, |info| consumer_info(info, now_ms)),
    }
}

fn array<T>(items: Vec<T>, frame: impl Fn(T) -> Frame) -> Frame {
    Frame::Array(items.into_iter().map(frame).collect())
}

fn id(id: StreamId) -> Frame {
    Frame::bulk(id.to_string())
}

fn entry(entry: StreamEntry) -> Frame {
    let fields: Vec<Frame> = entry.fields.into_iter().flat_map(<[Bytes; 2]>::from).map(Frame::Bulk).collect();
    // Only an entry that was deleted while it was pending has no fields.
    let fields = if fields.is_empty() { Frame::NullArray } else { Frame::Array(fields) };
    Frame::Array(vec![id(entry.id), fields])
}

/// A pending entry with its owner, and with its idle time or its delivery time.
fn owned_entry(time_ms: u64, pending: PendingEntry) -> Frame {
    let owner = Frame::Bulk(pending.consumer);
    Frame::Array(vec![id(pending.id), owner, Frame::count(time_ms), Frame::count(pending.deliveries)])
}

fn stream_info(info: StreamInfo, is_full: bool) -> Frame {
    let mut fields = vec![
        ("length", Frame::count(info.length)),
        // There is no such tree, but clients require its fields.
        ("radix-tree-keys", Frame::Integer(0)),
        ("radix-tree-nodes", Frame::Integer(0)),
        ("last-generated-id", id(info.header.last_id)),
        ("max-deleted-entry-id", id(info.header.max_deleted_id)),
        ("entries-added", Frame::count(info.header.entries_added)),
        ("recorded-first-entry-id", id(info.entries.first().map_or(StreamId::MIN, |first| first.id))),
    ];
    if is_full {
        fields.push(("entries", array(info.entries, entry)));
        fields.push(("groups", array(info.groups, full_group_info)));
    } else {
        fields.push(("groups", Frame::count(info.group_count)));
        fields.push(("first-entry", info.entries.first().cloned().map_or(Frame::Null, entry)));
        fields.push(("last-entry", info.entries.last().cloned().map_or(Frame::Null, entry)));
    }
    Frame::fields(fields)
}

fn group_info(group: GroupInfo) -> Frame {
    Frame::fields([
        ("name", Frame::Bulk(group.name)),
        ("consumers", Frame::count(group.consumer_count)),
        ("pending", Frame::count(group.pending_count)),
        ("last-delivered-id", id(group.position.last_delivered_id)),
        ("entries-read", group.position.entries_read.map_or(Frame::Null, Frame::count)),
        ("lag", group.lag.map_or(Frame::Null, Frame::Integer)),
    ])
}

fn full_group_info(group: GroupInfo) -> Frame {
    Frame::fields([
        ("name", Frame::Bulk(group.name)),
        ("last-delivered-id", id(group.position.last_delivered_id)),
        ("entries-read", group.position.entries_read.map_or(Frame::Null, Frame::count)),
        ("lag", group.lag.map_or(Frame::Null, Frame::Integer)),
        ("pel-count", Frame::count(group.pending_count)),
        ("pending", array(group.pending, |item| owned_entry(item.delivered_ms, item))),
        ("consumers", array(group.consumers, full_consumer_info)),
    ])
}

fn consumer_info(consumer: ConsumerInfo, now_ms: u64) -> Frame {
    let since = |time_ms: u64| Frame::count(now_ms.saturating_sub(time_ms));
    Frame::fields([
        ("name", Frame::Bulk(consumer.name)),
        ("pending", Frame::count(consumer.pending_count)),
        ("idle", since(consumer.times.seen_ms)),
        ("inactive", consumer.times.active_ms.map_or(Frame::Integer(-1), since)),
    ])
}

fn full_consumer_info(consumer: ConsumerInfo) -> Frame {
    let pending = array(consumer.pending, |item| {
        Frame::Array(vec![id(item.id), Frame::count(item.delivered_ms), Frame::count(item.deliveries)])
    });
    Frame::fields([
        ("name", Frame::Bulk(consumer.name)),
        ("seen-time", Frame::count(consumer.times.seen_ms)),
        ("active-time", consumer.times.active_ms.map_or(Frame::Integer(-1), Frame::count)),
        ("pel-count", Frame::count(consumer.pending_count)),
        ("pending", pending),
    ])
}
