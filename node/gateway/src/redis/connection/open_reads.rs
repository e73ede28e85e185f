//! The unfinished reads of several keys in a linearizable keyspace, such as `MGET`.
//!
//! Such a read fails as a whole, and drops the values of all its keys. A later `DEL` of any of them therefore
//! waits for the read's end. It waits only for earlier commands, so there is no deadlock.

use super::replies::{Replies, ReplyNumber};
use super::work::Work;
use anser_model::Key;
use anser_resp::Frame;
use foldhash::HashSet;

pub(super) struct OpenRead {
    pub ticket: ReplyNumber,
    pub keys: HashSet<Key>,
}

/// The pipeline's limits on unfinished commands bound both lists.
#[derive(Default)]
pub(super) struct OpenReads {
    reads: Vec<OpenRead>,
    /// The keys whose next command waits for one of the reads. Their lanes count as running.
    parked: Vec<Key>,
}

/// The effect of the reads that have ended.
#[derive(Default)]
pub(super) struct EndedReads {
    pub failed: Vec<OpenRead>,
    /// The keys whose lanes continue.
    pub released: Vec<Key>,
}

impl OpenReads {
    pub(super) fn add(&mut self, read: OpenRead) {
        self.reads.push(read);
    }

    /// Whether some work would remove data that an earlier read may still fail to deliver.
    pub(super) fn holds_back(&self, key: &Key, work: &Work) -> bool {
        let Work::Command(command, origin) = work else { return false };
        !self.reads.is_empty()
            && command.discards_data()
            && self.reads.iter().any(|read| read.ticket.0 < origin.ticket.0 && read.keys.contains(key))
    }

    pub(super) fn park(&mut self, key: Key) {
        self.parked.push(key);
    }

    /// Forgets the reads that have their replies. It must be called before those leave.
    pub(super) fn take_ended(&mut self, replies: &Replies) -> EndedReads {
        let mut ended = EndedReads::default();
        for read in self.reads.extract_if(.., |read| replies.frame(read.ticket).is_some()) {
            ended.released.append(&mut self.parked);
            // Redis has the error for a wrong type too, and continues after it.
            if matches!(replies.frame(read.ticket), Some(Frame::Error(error)) if error.code() != b"WRONGTYPE")
            {
                ended.failed.push(read);
            }
        }
        ended
    }
}
