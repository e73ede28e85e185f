//! The commands and scripts that wait in a connection's pipeline.
//!
//! Invariant: in a linearizable keyspace, a waiting command discards no data after a read of its key has
//! failed. Neither does a block or a script. A consumer pipelines `LRANGE` and `LTRIM`, since Redis never
//! fails the first.

use super::replies::{Replies, ReplyNumber};
use crate::cause::Cause;
use crate::redis::session::Session;
use crate::redis::transaction::ScriptCall;
use crate::store::StoreError;
use anser_model::types::operation::{Command, Presence, Reply, StringCommand};
use anser_resp::{Protocol, Render};
use tokio::time::Instant;

/// Work that waits for its key.
pub(super) enum Work {
    Command(Command, Origin),
    /// With the time at which it was read.
    Script(Box<ScriptCall>, ReplyNumber, Instant),
}

impl Work {
    pub(super) fn position(&self) -> u64 {
        match self {
            Work::Command(_, Origin { ticket, .. }) | Work::Script(_, ticket, _) => ticket.0,
        }
    }

    pub(super) fn may_write(&self) -> bool {
        match self {
            Work::Command(_, origin) => origin.is_write,
            Work::Script(..) => true,
        }
    }

    /// Withholds a command that would remove data which its client has failed to read.
    pub(super) fn note_failed_read(&mut self) {
        if let Work::Command(command, origin) = self {
            origin.is_withheld |= destroys_data(command);
        }
    }
}

/// The destination and properties of a command's reply.
pub(super) struct Origin {
    pub ticket: ReplyNumber,
    pub form: Form,
    /// When the command was read.
    pub arrival: Instant,
    pub is_write: bool,
    /// See [`returns_data`].
    pub returns_data: bool,
    /// Whether the command needs a request of its own, because a shared one has failed.
    pub is_alone: bool,
    /// Whether the command must not run, because an earlier read of its key has failed.
    pub is_withheld: bool,
    /// Only for a part of a [long write](super::long_write): how often it has run again.
    pub retries: Option<u8>,
    pub bytes: usize,
}

impl Origin {
    pub(super) fn answer(self, replies: &mut Replies, result: Result<Reply, StoreError>, protocol: Protocol) {
        match self.form {
            Form::Whole(render) => {
                let frame = result.map_or_else(|error| error.frame(), |reply| render.frame(reply));
                replies.fill(self.ticket, frame, protocol);
            }
            Form::Part(part) => replies.fill_part(self.ticket, part, self.is_write, result, protocol),
        }
    }
}

pub(super) enum Form {
    Whole(Render),
    /// The index of this part of a multi-key command.
    Part(usize),
}

/// Whether a command may join the request of its predecessor. One that has waited too long fails without the
/// commands that arrived after it.
pub(super) fn may_share_request(session: &Session, previous: &Origin, next: &Origin) -> bool {
    !previous.is_alone
        && (previous.arrival == next.arrival || Instant::now() < session.waits.start_by(previous.arrival))
}

/// Whether a command is a read, or a write that fetches data, such as a pop.
pub(super) fn returns_data(command: &Command) -> bool {
    command.is_read() || command.hands_over_data()
}

/// Whether a command may remove or replace data without returning it.
pub(super) fn destroys_data(command: &Command) -> bool {
    match command {
        Command::String(StringCommand::Set { presence, returns_old, .. }) => {
            !returns_old && *presence != Presence::Absent
        }
        command => command.discards_data(),
    }
}

/// Whether a read has failed for a reason that Redis does not have.
pub(super) fn is_failed_read(result: &Result<Reply, StoreError>) -> bool {
    match result {
        Ok(Reply::Rejected(why)) => why.is_limit(),
        Ok(_) => false,
        Err(error) => error.cause() != Cause::DiskFull,
    }
}
