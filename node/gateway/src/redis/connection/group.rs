//! Decides which waiting commands of a key share a request, and which run again after it.
//!
//! Invariant: a command gets the result that it would get in a request of its own, at the same position.

use super::work::destroys_data;
use crate::store::StoreError;
use anser_model::types::operation::{
    COLLECTION_BYTES_MAX, COMMANDS_MAX, Command, REQUEST_REPLY_BYTES_MAX, Rejection, Reply, ReplySize,
};

/// The size that the reply of a pop is assumed not to exceed.
const POPPED_BYTES: usize = 256 << 10;

/// The sizes of a request that is being formed.
pub(super) struct RequestSizes {
    commands: usize,
    commands_max: usize,
    payload_bytes: usize,
    value_bytes_max: usize,
    /// An upper bound on the size of the replies so far.
    replies_bytes: usize,
    /// Whether a read may be rejected for the size of the replies before it. It then has to run again, which
    /// it cannot do after a later write.
    may_repeat_a_read: bool,
    /// Whether it has a read or a pop of a collection, which may be too large.
    has_listing: bool,
}

impl RequestSizes {
    pub(super) fn new(commands_max: usize, value_bytes_max: usize) -> RequestSizes {
        RequestSizes {
            commands: 0,
            commands_max: commands_max.min(COMMANDS_MAX),
            payload_bytes: 0,
            value_bytes_max,
            replies_bytes: 0,
            may_repeat_a_read: false,
            has_listing: false,
        }
    }

    /// Adds the command, unless it must wait for the next request. The first command is always added.
    pub(super) fn admit(&mut self, command: &Command) -> bool {
        let is_read = command.is_read();
        let payload_bytes = self.payload_bytes + command.payload_bytes();
        // A paged collection takes a limited number of edits per request.
        let bytes_max = if command.edits_elements() { COLLECTION_BYTES_MAX } else { usize::MAX };
        let fits = self.commands < self.commands_max && payload_bytes <= bytes_max.min(self.value_bytes_max);
        let reply_bytes = self.reply_bytes_max(command);
        let may_be_rejected = self.replies_bytes > REQUEST_REPLY_BYTES_MAX && (is_read || reply_bytes > 0);
        if self.commands > 0 && !(fits && (is_read || !(self.may_repeat_a_read || may_be_rejected))) {
            return false;
        }
        self.commands += 1;
        self.payload_bytes = payload_bytes;
        self.may_repeat_a_read |= may_be_rejected;
        self.has_listing |= reply_bytes > 0 && (command.may_list() || command.is_pop());
        self.replies_bytes += reply_bytes;
        true
    }

    /// Whether the command would discard data even if an earlier read of this request is refused.
    pub(super) fn is_discard_after_listing(&self, command: &Command) -> bool {
        self.has_listing && destroys_data(command)
    }

    fn reply_bytes_max(&self, command: &Command) -> usize {
        match command.reply_size() {
            ReplySize::Small | ReplySize::Numbers => 0,
            ReplySize::Popped => POPPED_BYTES,
            ReplySize::Value => self.value_bytes_max,
            ReplySize::Collection => COLLECTION_BYTES_MAX,
        }
    }
}

/// Whether the failure of a request with several commands may be due to only some of them.
pub(super) fn may_spare_some(error: &StoreError) -> bool {
    match error {
        StoreError::DiskFull
        | StoreError::NoRoomForMove
        | StoreError::NoGrant { .. }
        | StoreError::Refused(..)
        | StoreError::Denied(..) => true,
        StoreError::Unavailable { .. }
        | StoreError::TimedOut { .. }
        | StoreError::WaitedTooLong
        | StoreError::Locked
        | StoreError::Overloaded
        | StoreError::NotReady
        | StoreError::ReplicasNotReady
        | StoreError::Unknown(_)
        | StoreError::Forgotten
        | StoreError::LoginExpired
        | StoreError::Revoked(_) => false,
    }
}

/// The number of replies that are final. The remaining commands are reads, of which the first was rejected
/// for the size of the replies before it.
pub(super) fn final_replies(replies: &[Reply], trailing_reads: usize) -> usize {
    let repeatable = replies.iter().enumerate().skip(replies.len().saturating_sub(trailing_reads).max(1));
    let mut rejected =
        repeatable.filter(|(_, reply)| matches!(reply, Reply::Rejected(Rejection::ReplyTooLarge)));
    rejected.next().map_or(replies.len(), |(index, _)| index)
}

#[cfg(test)]
mod tests {
    use super::{Command, Rejection, Reply, RequestSizes, final_replies};
    use anser_model::types::operation::StringCommand;

    const GET: Command = Command::String(StringCommand::Get);
    const INCR: Command = Command::String(StringCommand::Increment(1));

    fn admitted(window: usize, commands: &[Command]) -> usize {
        let mut group = RequestSizes::new(window, 16 << 20);
        commands.iter().take_while(|command| group.admit(command)).count()
    }

    #[test]
    fn group_ends_at_each_limit() {
        let append = Command::String(StringCommand::Append(vec![0; 9 << 20].into()));
        assert_eq!(admitted(1024, &[INCR; 300]), 256);
        assert_eq!(admitted(7, &[GET; 300]), 7);
        assert_eq!(admitted(1024, &[append.clone(), INCR, append]), 2);
        assert_eq!(admitted(1024, &[GET, INCR, GET, INCR, GET, GET, INCR]), 6);
        assert_eq!(admitted(1024, &[GET, GET, Command::String(StringCommand::GetAndDelete)]), 2);
    }

    #[test]
    fn only_reads_after_the_last_write_and_the_first_command_run_again() {
        const LARGE: Reply = Reply::Rejected(Rejection::ReplyTooLarge);
        assert_eq!(final_replies(&[Reply::Nil, Reply::Nil, LARGE, LARGE], 4), 2);
        assert_eq!(final_replies(&[LARGE, Reply::Nil], 2), 2);
        assert_eq!(final_replies(&[Reply::Nil, LARGE, Reply::Done, Reply::Nil], 1), 4);
    }
}
