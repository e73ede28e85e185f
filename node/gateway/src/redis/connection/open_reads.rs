//! The unfinished reads of several keys in a linearizable keyspace, such as `MGET`, `XREAD` or a block.
//!
//! Such a read fails as a whole, and drops the values of all its keys. A later `DEL` of any of them therefore
//! waits for the read's end. It waits only for earlier commands, so there is no deadlock.

use super::replies::{Replies, ReplyNumber};
use super::work::{self, Work};
use anser_model::Key;
use anser_model::types::operation::Command;
use anser_resp::{Action, ErrorClass, Frame, ScriptAction};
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
            && work::destroys_data(command)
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
            if replies.frame(read.ticket).is_some_and(has_failed) {
                ended.failed.push(read);
            }
        }
        ended
    }
}

/// Whether a reply, or a command in the reply of a block, has an error that Redis would not have returned.
fn has_failed(reply: &Frame) -> bool {
    match reply {
        Frame::Array(replies) => replies.iter().any(has_failed),
        Frame::Error(error) if error.code() == b"UNKNOWN" => true,
        // Redis has `OOM` too. The workers on a shared connection must go on while its producers get it.
        Frame::Error(error) => error.class.is_refusal() && error.class != ErrorClass::DiskFull,
        _ => false,
    }
}

/// The keys whose data the commands of a barrier may return or copy.
pub(super) fn keys_read_by(actions: &[Action]) -> HashSet<Key> {
    let read_key = |(key, command): &(Key, Command)| work::returns_data(command).then(|| key.clone());
    let mut keys = HashSet::default();
    for action in actions {
        match action {
            Action::Key { key, command, .. } if work::returns_data(command) => _ = keys.insert(key.clone()),
            Action::Keys { parts, .. } => keys.extend(parts.iter().filter_map(read_key)),
            Action::StreamRead(read) => keys.extend(read.parts.iter().map(|(key, _)| key.clone())),
            Action::Pop(pop) => keys.extend(pop.keys.iter().cloned()),
            Action::Compound { compound, .. } => keys.extend(compound.keys().into_iter().cloned()),
            Action::Script(ScriptAction::Eval { keys: names, .. }) => {
                keys.extend(names.iter().filter_map(|name| Key::new(name.clone()).ok()))
            }
            Action::Key { .. }
            | Action::Script(_)
            | Action::Keyspace(_)
            | Action::Reply(_)
            | Action::Transaction(_)
            | Action::Publish(_)
            | Action::Connection(_) => {}
        }
    }
    keys
}
