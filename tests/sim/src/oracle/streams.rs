//! The history of the streams. A client's request counts as a call, like those of the gateways.
//!
//! Trims erase the evidence of earlier writes. Each write therefore leaves its number in the stream, as the
//! position of a *marker* group that nobody reads from, and each call first asks for that position. The
//! replies then link all writes in their order, including those whose clients never learned the outcome.

pub(crate) mod model;

use anser_model::state::register::{RECENT_BYTES_MAX, RECENT_MAX};
use anser_model::types::operation::{Command, GroupCommand, Reply, StreamCommand, StreamId, StreamReply};
use anser_model::{Key, RequestId};
use bytes::Bytes;

/// The keys of the streams, each with the greatest length that a trim keeps.
pub(crate) const STREAMS: [(&str, u64); 3] =
    [("stream-short", 2), ("stream-medium", 12), ("stream-long", 60)];
/// A further stream, without markers: only a request with no other command gets a delivery's short record.
const QUEUE: &str = "stream-queue";
/// The size of its values. A register does not record so large a delivery whole.
pub(crate) const QUEUE_VALUE_BYTES: usize = RECENT_BYTES_MAX / RECENT_MAX + 1;
const MARKER: &str = "marker";

/// The key of one of [`STREAMS`].
pub(crate) fn stream_key(stream: usize) -> Key {
    Key::new(STREAMS[stream].0).expect("a short key")
}

pub(crate) fn queue_key() -> Key {
    Key::new(QUEUE).expect("a short key")
}

pub(crate) fn is_stream(key: &Key) -> bool {
    STREAMS.iter().any(|(name, _)| key.as_bytes() == name) || key.as_bytes() == QUEUE.as_bytes()
}

/// The commands that a call intends to run on one stream.
#[derive(Clone, Debug)]
pub(crate) struct StreamPlan {
    pub stream: usize,
    pub commands: Vec<Command>,
    pub is_write: bool,
}

/// One call's use of one stream.
#[derive(Clone, Debug)]
pub(crate) struct StreamUse {
    pub stream: usize,
    pub commands: Vec<Command>,
    pub is_write: bool,
    /// Empty while they are not known.
    pub replies: Vec<Reply>,
    /// The last ID of a client's request that got no reply.
    pub unanswered: Option<RequestId>,
}

impl StreamUse {
    /// Surrounds the plan of the call with this number with the commands on the marker.
    pub fn new(number: usize, plan: StreamPlan) -> StreamUse {
        let on_marker = |command: GroupCommand| Command::from(command.on(Bytes::from(MARKER)));
        let mut commands = vec![Command::from(StreamCommand::Groups)];
        commands.extend(plan.commands);
        if plan.is_write {
            let after = Some(StreamId { ms: 0, seq: number as u64 });
            commands.push(on_marker(GroupCommand::Create { after, entries_read: None, creates_key: true }));
            commands.push(on_marker(GroupCommand::SetId { after, entries_read: None }));
        }
        // Its reply has the time of all these commands.
        commands.push(on_marker(GroupCommand::Consumers));
        StreamUse {
            stream: plan.stream,
            commands,
            is_write: plan.is_write,
            replies: Vec::new(),
            unanswered: None,
        }
    }

    /// The number of the last earlier write. `None` if the call found no stream.
    pub fn predecessor(&self) -> Option<usize> {
        self.stream_replies().find_map(|reply| {
            let StreamReply::Groups(groups) = reply else { return None };
            let marker = groups.iter().find(|group| group.name == MARKER)?;
            Some(marker.position.last_delivered_id.seq as usize)
        })
    }

    /// The time at which the commands ran. It is 0 for a read that found no stream.
    pub fn now_ms(&self) -> u64 {
        match self.stream_replies().last() {
            Some(StreamReply::Consumers { now_ms, .. }) => *now_ms,
            _ => 0,
        }
    }

    /// The replies that only streams have.
    pub fn stream_replies(&self) -> impl Iterator<Item = &StreamReply> {
        self.replies.iter().filter_map(|reply| match reply {
            Reply::Stream(reply) => Some(&**reply),
            _ => None,
        })
    }
}
