//! A parsed `XREAD` or `XREADGROUP`, and its reply.
//!
//! Invariant (I-269): no error replaces entries that were delivered to a consumer.

use super::Blocking;
use crate::frame::Frame;
use crate::render::plain;
use crate::render::stream::missing_for_read;
use anser_model::Key;
use anser_model::operation::{
    Command, GroupCommand, Rejection, Reply, StreamCommand, StreamId, StreamRejection, StreamReply,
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
        Ok(self.frame(replies.collect::<Result<_, E>>()?))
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
        self.group.is_some() && replies.iter().any(|reply| entry_count(reply) > Some(0))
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
            let is_history = matches!(
                on_stream(command),
                Some(StreamCommand::Group { command: GroupCommand::ReadPending { .. }, .. })
            );
            if entry_count(&reply).is_some_and(|count| count > 0 || is_history) {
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

/// `None` if the reply is no list of entries.
fn entry_count(reply: &Reply) -> Option<usize> {
    let Reply::Stream(reply) = reply else { return None };
    if let StreamReply::Entries(entries) = reply.as_ref() { Some(entries.len()) } else { None }
}
