//! Completes the reads of a consumer's pending entries, of which one command returns only a page.
//!
//! Invariant (I-332): a read without `COUNT` returns all pending entries, or fails. A restarted consumer may
//! read only once, and would take a part for all. Not a larger page, since replicas of different releases
//! must derive the same deliveries from a command.

use super::{StreamRead, entries_of, on_group};
use crate::errors;
use crate::frame::Frame;
use anser_model::Key;
use anser_model::types::operation::{Command, GroupCommand, Reply, StreamReply};

/// No further page is read once the replies of a request need this much memory.
const REPLIES_BYTES_MAX: usize = 32 << 20;

/// Extends the replies of a request's parts, one page at a time.
pub struct PendingPages<'a> {
    read: &'a StreamRead,
    replies: &'a mut Vec<Reply>,
    /// The first part that may be incomplete.
    position: usize,
    bytes: usize,
}

impl<'a> PendingPages<'a> {
    /// `replies` are those of the first parts. A part that has `Nil`, or no reply, has not been read.
    pub fn new(read: &'a StreamRead, replies: &'a mut Vec<Reply>) -> PendingPages<'a> {
        replies.resize(read.parts.len(), Reply::Nil);
        let bytes = replies.iter().map(Reply::memory_bytes).sum();
        PendingPages { read, replies, position: 0, bytes }
    }

    /// The next read, whose reply must be [recorded](PendingPages::record). Fails with the request's error if
    /// a limit keeps it from being complete.
    pub fn next_read(&mut self) -> Result<Option<(&'a Key, Command)>, Frame> {
        while let Some(((key, command), reply)) =
            self.read.parts.get(self.position).zip(self.replies.get(self.position))
        {
            if let Some(next) = self.continuation(command, reply)? {
                return Ok(Some((key, next)));
            }
            self.position += 1;
        }
        Ok(None)
    }

    /// The read that follows a part's reply so far, unless that is complete.
    fn continuation(&self, command: &Command, reply: &Reply) -> Result<Option<Command>, Frame> {
        let Some((group, GroupCommand::ReadPending { consumer, after, count })) = on_group(command) else {
            return Ok(None);
        };
        let (after, remaining) = match (reply, entries_of(reply)) {
            (Reply::Nil, _) => (*after, *count),
            (Reply::Rejected(rejection), _) if rejection.is_limit() => return Err(Frame::from(*rejection)),
            // Only an empty page shows the end, since the next entry may have been too large for this one.
            (_, Some(entries @ [.., last])) => (last.id, count.saturating_sub(entries.len() as u64)),
            _ => return Ok(None),
        };
        let is_full = self.bytes > REPLIES_BYTES_MAX;
        if is_full && *count == u64::MAX {
            let mib = REPLIES_BYTES_MAX >> 20;
            return Err(errors::limit(format_args!(
                "the consumer's pending entries exceed {mib} MiB; read them in steps, with COUNT"
            )));
        }
        if is_full || remaining == 0 {
            return Ok(None);
        }
        let next = GroupCommand::ReadPending { consumer: consumer.clone(), after, count: remaining };
        Ok(Some(next.on(group.clone()).into()))
    }

    /// Adds the reply of the last read.
    pub fn record(&mut self, mut page: Reply) {
        let Some(reply) = self.replies.get_mut(self.position) else { return };
        self.bytes += page.memory_bytes();
        if entries_of(&page).is_some_and(<[_]>::is_empty) {
            self.position += 1;
        }
        if let Reply::Stream(earlier) = reply
            && let StreamReply::Entries(entries) = earlier.as_mut()
            && let Reply::Stream(later) = &mut page
            && let StreamReply::Entries(further) = later.as_mut()
        {
            entries.append(further);
        } else {
            // It is the part's first page, or a rejection.
            *reply = page;
        }
    }
}
