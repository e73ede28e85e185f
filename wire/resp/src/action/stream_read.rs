//! A parsed `XREAD` or `XREADGROUP`, and its reply.
//!
//! Invariant (I-269): the rejection of one stream never replaces entries that were delivered to a consumer.

mod pending;

pub use pending::PendingPages;

use super::Blocking;
use crate::frame::Frame;
use crate::render::plain;
use crate::render::stream::missing_for_read;
use anser_model::Key;
use anser_model::types::operation::{
    Command, GroupCommand, Rejection, Reply, StreamCommand, StreamEntry, StreamId, StreamRejection,
    StreamReply,
};
use bytes::Bytes;

/// A read of any number of streams.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamRead {
    /// The read of each stream, in the order of the request.
    pub parts: Vec<(Key, Command)>,
    /// A read for polling, which is rejected whenever a part would be for its key or its group.
    pub probe: Command,
    /// The most entries from each stream; at least 1.
    pub count: u64,
    /// The time to wait if the reply would be [`StreamRead::NOTHING`].
    pub blocking: Blocking,
    pub(crate) group: Option<Bytes>,
    /// The error of a bad ID, which is the reply unless a part is rejected.
    pub(crate) fault: Option<Frame>,
}

/// The effect of a read on its consumer. Each is harder to recover from than the previous one, if its reply
/// is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StreamDelivery {
    /// No entry was delivered.
    Nothing,
    /// Pending entries were delivered again, and the same request would return them once more.
    Repeated,
    /// New entries have become pending.
    Pending,
    /// New entries were delivered with `NOACK`, so only the reply has them.
    Final,
}

impl StreamRead {
    /// The request's reply if no stream has new entries, also after a timeout.
    pub const NOTHING: Frame = Frame::NullArray;

    /// Whether every key must pass the probe before any part runs, so that an error has no effect.
    pub fn needs_checks(&self) -> bool {
        self.group.is_some() && self.parts.len() > 1
    }

    /// Runs the request without blocking.
    pub fn run<E>(&self, mut execute: impl FnMut(&Key, &Command) -> Result<Reply, E>) -> Result<Frame, E> {
        if self.needs_checks() {
            let checks = self.parts.iter().map(|(key, _)| execute(key, &self.probe));
            if let Some(error) = self.error(&checks.collect::<Result<Vec<_>, E>>()?) {
                return Ok(error);
            }
        }
        let replies = self.parts.iter().map(|(key, command)| execute(key, command));
        let mut replies = replies.collect::<Result<_, E>>()?;
        let mut pages = PendingPages::new(self, &mut replies);
        loop {
            match pages.next_read() {
                Ok(Some((key, command))) => pages.record(execute(key, &command)?),
                Ok(None) => return Ok(self.frame(replies)),
                Err(refusal) => return Ok(refusal),
            }
        }
    }

    /// Whether a part reads pending entries, and so may need [further commands](PendingPages).
    pub fn reads_pending(&self) -> bool {
        self.parts.iter().any(|(_, command)| is_read_of_pending(command))
    }

    /// For a part that delivers new entries: the command that only creates or refreshes its consumer.
    pub fn without_delivery(command: &Command) -> Option<Command> {
        let (group, GroupCommand::ReadNew { consumer, needs_ack, .. }) = on_group(command)? else {
            return None;
        };
        let visit = GroupCommand::ReadNew { consumer: consumer.clone(), count: 0, needs_ack: *needs_ack };
        Some(visit.on(group.clone()).into())
    }

    /// The request's error, given the replies of its parts or of their probes.
    pub fn error(&self, replies: &[Reply]) -> Option<Frame> {
        let rejected = self.parts.iter().zip(replies).find_map(|((key, _), reply)| {
            let Reply::Rejected(rejection) = reply else { return None };
            Some(match (*rejection, &self.group) {
                (Rejection::NoSuchKey | Rejection::Stream(StreamRejection::NoGroup), Some(group)) => {
                    missing_for_read(key.as_bytes(), group)
                }
                (other, _) => Frame::from(other),
            })
        });
        rejected.or_else(|| self.fault.clone())
    }

    /// Whether some of these replies have delivered entries to a consumer.
    pub fn has_delivered(&self, replies: &[Reply]) -> bool {
        self.delivery(replies) != StreamDelivery::Nothing
    }

    /// The greatest effect among the replies of the first parts.
    pub fn delivery(&self, replies: &[Reply]) -> StreamDelivery {
        let with_entries = self.parts.iter().zip(replies).filter(|(_, reply)| entry_count(reply) > Some(0));
        let deliveries = with_entries.map(|((_, command), _)| match on_group(command) {
            Some((_, GroupCommand::ReadNew { needs_ack: false, .. })) => StreamDelivery::Final,
            Some((_, GroupCommand::ReadNew { .. })) => StreamDelivery::Pending,
            Some(_) => StreamDelivery::Repeated,
            None => StreamDelivery::Nothing,
        });
        deliveries.max().unwrap_or(StreamDelivery::Nothing)
    }

    /// Leaves out the reads of pending entries, whose replies may lack pages (I-332).
    pub fn omit_pending(&self, replies: &mut [Reply]) {
        for ((_, command), reply) in self.parts.iter().zip(replies) {
            if is_read_of_pending(command) {
                *reply = Reply::Nil;
            }
        }
    }

    /// The request's reply, given those of its parts in order. A part with `Nil` or no reply is left out.
    pub fn frame(&self, replies: Vec<Reply>) -> Frame {
        if !self.has_delivered(&replies)
            && let Some(error) = self.error(&replies)
        {
            return error;
        }
        let mut streams = Vec::new();
        for ((key, command), reply) in self.parts.iter().zip(replies) {
            // A consumer's history is listed even if it is empty.
            if entry_count(&reply).is_some_and(|count| count > 0 || is_read_of_pending(command)) {
                streams.push((Frame::Bulk(key.as_bytes().clone()), plain(reply)));
            }
        }
        if streams.is_empty() { StreamRead::NOTHING } else { Frame::NestedMap(streams) }
    }

    /// Replaces each `$` with the ID that its part has returned, for the reads after a wait.
    pub fn resolve_positions(&mut self, replies: &[Reply]) {
        for ((_, command), reply) in self.parts.iter_mut().zip(replies) {
            if let Reply::Stream(reply) = reply
                && let StreamReply::Id(after) = **reply
            {
                *command = StreamCommand::Read { after, count: self.count }.into();
            }
        }
    }

    /// Each key with the reader's resolved position in it. A consumer has none, since its group keeps that.
    pub fn positions(&self) -> impl Iterator<Item = (&Key, Option<StreamId>)> {
        self.parts.iter().map(|(key, command)| match on_stream(command) {
            Some(StreamCommand::Read { after, .. }) => (key, Some(*after)),
            _ => (key, None),
        })
    }
}

fn on_stream(command: &Command) -> Option<&StreamCommand> {
    if let Command::Stream { command, .. } = command { Some(command.as_ref()) } else { None }
}

/// The group of a command, and the command on it.
fn on_group(command: &Command) -> Option<(&Bytes, &GroupCommand)> {
    let StreamCommand::Group { group, command } = on_stream(command)? else { return None };
    Some((group, command))
}

fn is_read_of_pending(command: &Command) -> bool {
    matches!(on_group(command), Some((_, GroupCommand::ReadPending { .. })))
}

/// `None` if the reply is no list of entries.
fn entries_of(reply: &Reply) -> Option<&[StreamEntry]> {
    let Reply::Stream(reply) = reply else { return None };
    if let StreamReply::Entries(entries) = reply.as_ref() { Some(entries) } else { None }
}

fn entry_count(reply: &Reply) -> Option<usize> {
    entries_of(reply).map(<[_]>::len)
}
