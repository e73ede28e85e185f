//! Describes a stream, its groups and their consumers. Counts are differences of ranks, so none is stored.
//!
//! `full` asks for lists of entries and pending entries, and limits each. Groups and consumers are sorted
//! here, since their elements are ordered by the length of the name first.

use super::progress::StreamExtent;
use super::stored::{StoredStream, first_of, last_of};
use crate::types::operation::apply::size;
use crate::types::operation::stream::tuple::{TupleName, decode_record};
use crate::types::operation::{
    ConsumerInfo, GroupInfo, PendingEntry, Rejection, StreamId, StreamInfo, StreamRecord, StreamReply,
};
use alloc::vec::Vec;
use bytes::Bytes;

pub(super) fn describe(stream: &StoredStream<'_>, full: Option<u64>) -> Result<StreamInfo, Rejection> {
    let mut entries = stream.whole_entries(first_of(stream.entries(), full.unwrap_or(1)))?;
    if full.is_none() {
        entries.extend(stream.whole_entries(last_of(stream.entries(), 1))?);
    }
    Ok(StreamInfo {
        header: stream.header,
        length: stream.length as u64,
        group_count: count(stream, TupleName::groups()),
        entries,
        groups: if full.is_some() { groups(stream, full) } else { Vec::new() },
    })
}

pub(super) fn groups(stream: &StoredStream<'_>, full: Option<u64>) -> Vec<GroupInfo> {
    let extent = StreamExtent::of(stream);
    let mut groups = Vec::new();
    for tuple in stream.read(stream.under(TupleName::groups())) {
        let Some(StreamRecord::Group { group, position }) = decode_record(&tuple) else { continue };
        groups.push(GroupInfo {
            position,
            lag: extent.lag(position),
            consumer_count: count(stream, TupleName::consumers(&group)),
            pending_count: count(stream, TupleName::pending(&group)),
            pending: first_pending(stream, &group, None, full),
            consumers: if full.is_some() { consumers(stream, &group, full) } else { Vec::new() },
            name: group,
        });
    }
    groups.sort_unstable_by(|left, right| left.name.cmp(&right.name));
    groups
}

pub(super) fn consumers(stream: &StoredStream<'_>, group: &[u8], full: Option<u64>) -> Vec<ConsumerInfo> {
    let mut consumers = Vec::new();
    for tuple in stream.read(stream.under(TupleName::consumers(group))) {
        let Some(StreamRecord::Consumer { consumer, times, .. }) = decode_record(&tuple) else { continue };
        consumers.push(ConsumerInfo {
            times,
            pending_count: count(stream, TupleName::owned(group).and(&consumer)),
            pending: first_pending(stream, group, Some(&consumer), full),
            name: consumer,
        });
    }
    consumers.sort_unstable_by(|left, right| left.name.cmp(&right.name));
    consumers
}

pub(super) fn pending_summary(stream: &StoredStream<'_>, group: &[u8]) -> StreamReply {
    let pending = stream.under(TupleName::pending(group));
    let owners = consumers(stream, group, None).into_iter().filter(|consumer| consumer.pending_count > 0);
    StreamReply::PendingSummary {
        count: pending.len() as u64,
        bounds: stream.first_id(pending.clone()).zip(stream.first_id(last_of(pending, 1))),
        consumers: owners.map(|owner| (owner.name, owner.pending_count)).collect(),
    }
}

fn count(stream: &StoredStream<'_>, prefix: TupleName) -> u64 {
    stream.under(prefix).len() as u64
}

fn first_pending(
    stream: &StoredStream<'_>,
    group: &[u8],
    consumer: Option<&Bytes>,
    full: Option<u64>,
) -> Vec<PendingEntry> {
    let Some(count) = full else { return Vec::new() };
    stream.pending(group, consumer, StreamId::MIN, StreamId::MAX).take(size(count)).collect()
}
