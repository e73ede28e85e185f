//! Commands on a consumer group.

use super::delivery::GroupDelivery;
use super::draft::StreamDraft;
use super::stored::StoredStream;
use super::{answer, info};
use crate::types::operation::apply::{Outcome, integer, size, unchanged};
use crate::types::operation::stream::tuple::{TupleName, decode_id};
use crate::types::operation::{GroupCommand, GroupPosition, Rejection, Reply, StreamRejection, StreamReply};

pub(super) fn apply(command: &GroupCommand, stream: &StoredStream<'_>, group: &[u8], now_ms: u64) -> Outcome {
    let mut draft = StreamDraft::new(stream);
    let position = match (command, draft.group(group)) {
        (GroupCommand::Create { .. }, Some(_)) => return Err(StreamRejection::GroupExists.into()),
        (_, Some(position)) => position,
        (GroupCommand::Create { creates_key, .. }, None) if *creates_key || stream.exists() => {
            GroupPosition::default()
        }
        (GroupCommand::Acknowledge(_), None) => return unchanged(Reply::Integer(0)),
        (_, None) if !stream.exists() => return Err(Rejection::NoSuchKey),
        (GroupCommand::Destroy, None) => return unchanged(Reply::Integer(0)),
        (_, None) => return Err(StreamRejection::NoGroup.into()),
    };
    let delivery = |draft| GroupDelivery { draft, group, position, now_ms };
    match command {
        GroupCommand::Create { after, entries_read, .. } | GroupCommand::SetId { after, entries_read } => {
            let last_delivered_id = after.unwrap_or(stream.header.last_id);
            draft.put_group(group, GroupPosition { last_delivered_id, entries_read: *entries_read })?;
            // The key may be new.
            draft.put_header()?;
            draft.finish(Reply::Done)
        }
        GroupCommand::Destroy => destroy(draft, group),
        GroupCommand::CreateConsumer(consumer) => {
            let is_new = draft.create_consumer(group, consumer, now_ms)?;
            draft.finish(integer(is_new))
        }
        GroupCommand::DeleteConsumer(consumer) => delete_consumer(draft, group, consumer),
        GroupCommand::ReadNew { consumer, count, needs_ack } => {
            delivery(draft).read_new(consumer, *count, *needs_ack)
        }
        GroupCommand::ReadPending { consumer, after, count } => {
            delivery(draft).read_pending(consumer, *after, *count)
        }
        GroupCommand::Claim { claimant, ids, options } => delivery(draft).claim(claimant, ids, options),
        GroupCommand::AutoClaim { claimant, first, count } => {
            delivery(draft).claim_idle(claimant, *first, size(*count))
        }
        GroupCommand::Undelivered => {
            unchanged(integer(stream.entries_after(position.last_delivered_id).len()))
        }
        GroupCommand::Acknowledge(ids) => {
            let acknowledged = ids.iter().filter(|id| draft.remove_pending(group, **id)).count();
            draft.finish(integer(acknowledged))
        }
        GroupCommand::PendingSummary => answer(info::pending_summary(stream, group)),
        GroupCommand::Pending { first, last, count, idle_ms_min, consumer } => {
            let all = stream.pending(group, consumer.as_ref(), *first, *last);
            let idle = all.filter(|pending| pending.idle_ms(now_ms) >= *idle_ms_min);
            answer(StreamReply::Pending { now_ms, pending: idle.take(size(*count)).collect() })
        }
        GroupCommand::Consumers => {
            answer(StreamReply::Consumers { now_ms, consumers: info::consumers(stream, group, None) })
        }
    }
}

fn destroy(mut draft: StreamDraft<'_>, group: &[u8]) -> Outcome {
    let stream = draft.stored;
    let sections = [TupleName::consumers(group), TupleName::pending(group), TupleName::owned(group)];
    for indices in sections.map(|prefix| stream.under(prefix)) {
        stream.read(indices).into_iter().for_each(|(name, _)| draft.remove(name));
    }
    draft.remove(TupleName::groups().and(group).into_bytes());
    draft.finish(Reply::Integer(1))
}

fn delete_consumer(mut draft: StreamDraft<'_>, group: &[u8], consumer: &[u8]) -> Outcome {
    let stream = draft.stored;
    let owned = stream.read(stream.under(TupleName::owned(group).and(consumer)));
    for tuple in &owned {
        draft.remove_pending(group, decode_id(tuple));
    }
    draft.remove(TupleName::consumers(group).and(consumer).into_bytes());
    draft.finish(integer(owned.len()))
}
