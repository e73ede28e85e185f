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
use anser_model::types::operation::{Command, Reply};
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
            origin.is_withheld |= command.discards_data();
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
    /// Whether the command needs a request of its own, because a shared one has failed.
    pub is_alone: bool,
    /// Whether the command must not run, because an earlier read of its key has failed.
    pub is_withheld: bool,
    /// How often the command may still run again after a temporary failure.
    pub retries: u8,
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

/// Whether a read has failed for a reason that Redis does not have.
pub(super) fn is_failed_read(result: &Result<Reply, StoreError>) -> bool {
    match result {
        Ok(Reply::Rejected(why)) => why.is_limit(),
        Ok(_) => false,
        Err(_) => true,
    }
}

/// The error of a withheld command.
pub(super) fn withheld() -> StoreError {
    StoreError::refused(Cause::Limit, "not run, since an earlier read of its key in this pipeline has failed")
}
