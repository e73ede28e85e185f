//! The data that some commands write, and the kinds of those writes.

use anser_model::types::operation::{
    Command, End, GroupCommand, ListCommand, NewStreamId, SetCommand, StreamCommand,
};
use anser_model::{Key, KeyspaceId};
use foldhash::HashMap;

/// Writes to more keys, or with more data, are large.
const SMALL_KEYS_MAX: usize = 1024;
const SMALL_BYTES_MAX: usize = 4 << 20;

/// The data that a command may change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum WriteTarget {
    Key(KeyspaceId, Key),
    /// All keys of a keyspace, as for a flush.
    Keyspace(KeyspaceId),
}

/// What decides whether the order of two writes to a key matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteKind {
    ListPush(End),
    ListPop(End),
    SetAddition,
    /// An `XADD` that generates its ID, so that no other command can name the entry yet.
    StreamAddition,
    /// A delivery, claim, acknowledgement or deletion of a stream's entries.
    StreamConsumption,
    /// Any other write, or writes of several kinds.
    Other,
}

/// The writes of some commands.
#[derive(Clone, Default)]
pub(crate) struct WriteSet {
    targets: HashMap<WriteTarget, TargetWrites>,
    /// Whether a script may write further keys.
    pub is_open: bool,
    /// The data in the commands, as far as it is known.
    pub payload_bytes: usize,
    /// Whether a block has turned out to be too large for a transaction.
    pub is_oversized: bool,
}

/// The writes to one target.
#[derive(Clone, Copy)]
pub(super) struct TargetWrites {
    /// The number of those that have not finished.
    pub count: usize,
    pub kind: WriteKind,
}

impl WriteTarget {
    pub(crate) fn keyspace(&self) -> KeyspaceId {
        match self {
            WriteTarget::Key(keyspace, _) | WriteTarget::Keyspace(keyspace) => *keyspace,
        }
    }
}

impl WriteKind {
    pub(crate) fn of(command: &Command) -> WriteKind {
        match command {
            // `RPUSHX` would add nothing after a pop of the last item.
            Command::List(ListCommand::Push { end, needs_key: false, .. }) => WriteKind::ListPush(*end),
            Command::List(ListCommand::Pop { from, .. }) => WriteKind::ListPop(*from),
            Command::Set(SetCommand::Add(_)) => WriteKind::SetAddition,
            Command::Stream { command, .. } => WriteKind::of_stream_command(command),
            _ => WriteKind::Other,
        }
    }

    fn of_stream_command(command: &StreamCommand) -> WriteKind {
        use GroupCommand::{Acknowledge, AutoClaim, Claim, ReadNew, ReadPending};
        match command {
            StreamCommand::Add { id: NewStreamId::Generated, .. } => WriteKind::StreamAddition,
            StreamCommand::Delete(_) => WriteKind::StreamConsumption,
            StreamCommand::Group {
                command:
                    ReadNew { .. } | ReadPending { .. } | Acknowledge(_) | Claim { .. } | AutoClaim { .. },
                ..
            } => WriteKind::StreamConsumption,
            _ => WriteKind::Other,
        }
    }

    /// Whether the effect of this write is the same before and after an `earlier` one, except that it may
    /// find fewer elements, or entries that the earlier one trims.
    pub(super) fn commutes_with(self, earlier: WriteKind) -> bool {
        match (earlier, self) {
            (WriteKind::ListPush(pushed), WriteKind::ListPop(popped)) => pushed != popped,
            (WriteKind::SetAddition, WriteKind::SetAddition) => true,
            (WriteKind::StreamAddition, WriteKind::StreamConsumption) => true,
            _ => false,
        }
    }
}

impl TargetWrites {
    pub(super) fn merge(&mut self, other: TargetWrites) {
        self.count += other.count;
        if self.kind != other.kind {
            self.kind = WriteKind::Other;
        }
    }
}

impl WriteSet {
    /// One write of any kind to each key.
    pub(crate) fn of_keys<'a>(keyspace: KeyspaceId, keys: impl IntoIterator<Item = &'a Key>) -> WriteSet {
        let mut writes = WriteSet::default();
        for key in keys {
            writes.add(WriteTarget::Key(keyspace, key.clone()), WriteKind::Other);
        }
        writes
    }

    pub(crate) fn add(&mut self, target: WriteTarget, kind: WriteKind) {
        let added = TargetWrites { count: 1, kind };
        self.targets.entry(target).and_modify(|writes| writes.merge(added)).or_insert(added);
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_open && self.targets.is_empty()
    }

    pub(crate) fn contains(&self, target: &WriteTarget) -> bool {
        self.targets.contains_key(target)
    }

    pub(crate) fn remove_keyspace(&mut self, keyspace: KeyspaceId) {
        self.targets.retain(|target, _| target.keyspace() != keyspace);
    }

    /// Records that all writes to a target have finished, and returns their number.
    pub(crate) fn finish(&mut self, target: &WriteTarget) -> usize {
        self.targets.get_mut(target).map_or(0, |writes| std::mem::take(&mut writes.count))
    }

    pub(crate) fn unfinished_targets(&self) -> impl Iterator<Item = &WriteTarget> {
        self.unfinished().map(|(target, _)| target)
    }

    pub(super) fn unfinished(&self) -> impl Iterator<Item = (&WriteTarget, TargetWrites)> {
        self.targets.iter().filter(|(_, writes)| writes.count > 0).map(|(target, writes)| {
            // A script may write the keys of the other commands too.
            let kind = if self.is_open { WriteKind::Other } else { writes.kind };
            (target, TargetWrites { kind, ..*writes })
        })
    }

    /// Whether the unfinished writes only add or consume elements.
    pub(super) fn only_adds_or_consumes(&self) -> bool {
        !self.is_open && self.unfinished().all(|(_, writes)| writes.kind != WriteKind::Other)
    }

    /// The finished writes count too, since the last key of a large block may have most of its work.
    pub(crate) fn is_large(&self) -> bool {
        self.is_oversized || self.targets.len() > SMALL_KEYS_MAX || self.payload_bytes > SMALL_BYTES_MAX
    }
}
