//! The order in which a block that runs per key writes its keys.
//!
//! Invariant (I-333): a block that is too large for a transaction adds to its lists, sets, sorted sets and
//! streams after its other writes. Applications keep the IDs of jobs in those. A worker drops an ID whose job
//! it does not find, and a later write of the block could erase what the worker writes.
//!
//! The block may be moving jobs, so its removals wait for all the additions that can precede them. So does a
//! key that both loses and gains data, and whose commands must run together.

mod likely_queues;

use super::plan::Item;
use anser_model::types::operation::{Command, KeyCommand, ListCommand, StreamCommand};
use likely_queues::Additions;

/// Whether the keys of a block wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOrder {
    /// All keys run at once.
    Concurrent,
    /// The keys of each [`WritePhase`] wait for those of the earlier ones.
    QueuesLast,
}

/// The keys of a block that run at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WritePhase {
    /// Strings and hashes that lose nothing, and the keys that are only read.
    Data,
    /// Strings and hashes that both lose and gain data.
    DataRewrites,
    /// Keys that only get deletes of the key or of fields, or an expiry time.
    Deletes,
    /// Lists, sets, sorted sets and streams that only lose data, as by trims and acknowledgements. They are
    /// usually few, and so can join the pushes in a transaction even if the deletes cannot.
    QueueRemovals,
    /// Keys with a script, which may write either a job or its ID.
    Scripts,
    /// Lists, sets, sorted sets and streams that both lose and gain data.
    QueueRewrites,
    /// Those that only gain data, and are no [likely queues](likely_queues).
    Collections,
    /// The likely queues that are sets or sorted sets.
    QueueSets,
    /// Those that are lists or streams.
    Queues,
}

impl WritePhase {
    pub(super) const ALL: [WritePhase; 9] = [
        WritePhase::Data,
        WritePhase::DataRewrites,
        WritePhase::Deletes,
        WritePhase::QueueRemovals,
        WritePhase::Scripts,
        WritePhase::QueueRewrites,
        WritePhase::Collections,
        WritePhase::QueueSets,
        WritePhase::Queues,
    ];

    /// Whether its keys may both wake a worker and destroy data. No order of two such keys is safe.
    pub(super) fn pushes_and_destroys(self) -> bool {
        matches!(self, WritePhase::Scripts | WritePhase::QueueRewrites)
    }

    /// Whether the keys of this phase gain no data.
    pub(super) fn only_removes(self) -> bool {
        matches!(self, WritePhase::Deletes | WritePhase::QueueRemovals)
    }
}

/// The items of one key.
#[derive(Clone, Copy)]
pub(super) struct KeyItems<'a> {
    pub items: &'a [Item],
    pub writes: KeyWrites,
}

/// The kinds of a block's writes to a key.
#[derive(Clone, Copy, Default)]
pub(super) struct KeyWrites {
    has_write: bool,
    /// Whether a command removes data. A change of the expiry time does not count.
    has_removal: bool,
    /// Whether a write may add data.
    has_addition: bool,
    /// Whether an addition may replace data.
    has_overwrite: bool,
}

impl KeyWrites {
    /// Records the key's next item.
    pub(super) fn add(&mut self, item: &Item) {
        if !item.may_write() {
            return;
        }
        self.has_write = true;
        if is_removal(item) {
            self.has_removal = true;
        } else if !changes_only_expiry(item) {
            self.has_addition = true;
            self.has_overwrite |= may_overwrite(item);
        }
    }
}

impl WriteOrder {
    /// The phase of each key.
    pub(super) fn phases<'a>(self, keys: impl Iterator<Item = KeyItems<'a>>) -> Vec<WritePhase> {
        let mut all = Vec::from_iter(keys.map(|key| (key, self.phase(key))));
        let mut collections = Vec::new();
        for (key, phase) in all.iter_mut().filter(|(_, phase)| *phase == WritePhase::Queues) {
            *phase = WritePhase::Collections;
            collections.push((phase, Additions::of(key.items)));
        }
        for (phase, additions) in likely_queues::choose(collections) {
            *phase = if additions.is_sequence { WritePhase::Queues } else { WritePhase::QueueSets };
        }
        all.into_iter().map(|(_, phase)| phase).collect()
    }

    fn phase(self, key: KeyItems<'_>) -> WritePhase {
        if self == WriteOrder::Concurrent {
            return WritePhase::Data;
        }
        match key.items.iter().map(earliest_phase).max().unwrap_or(WritePhase::Data) {
            WritePhase::Data if key.only_removes() => WritePhase::Deletes,
            _ if key.only_removes() => WritePhase::QueueRemovals,
            WritePhase::Data if key.writes.has_removal => WritePhase::DataRewrites,
            WritePhase::Queues if key.writes.has_removal || key.writes.has_overwrite => {
                WritePhase::QueueRewrites
            }
            phase => phase,
        }
    }
}

/// Whether a key may remove or overwrite data before another key has gained data, if each runs in its phase.
/// The block may then be moving that data.
pub(super) fn may_move_data<'a>(keys: impl Iterator<Item = (KeyItems<'a>, WritePhase)> + Clone) -> bool {
    let mut keys = keys.enumerate();
    let destroying = keys.clone().filter(|(_, (key, _))| key.may_remove() || key.writes.has_overwrite);
    let Some((destroyer, (_, first))) = destroying.min_by_key(|(_, (_, phase))| *phase) else { return false };
    keys.any(|(position, (key, phase))| position != destroyer && key.may_add() && phase >= first)
}

impl KeyItems<'_> {
    pub(super) fn may_add(&self) -> bool {
        self.writes.has_addition
    }

    /// Whether the items may add to a queue.
    pub(super) fn may_push(&self) -> bool {
        self.may_add() && self.items.iter().any(|item| earliest_phase(item) >= WritePhase::Scripts)
    }

    /// Whether the items could be those of a bulk load. They write a string or a hash, or set an expiry time.
    /// They remove nothing, unless they delete the key to write it again.
    pub(super) fn only_loads(&self) -> bool {
        let only_replaces =
            self.may_add() && self.items.iter().filter(|item| is_removal(item)).all(is_delete);
        !self.may_push() && (!self.writes.has_removal || only_replaces)
    }

    /// The place of a key in the commits of a series. Its locks let the removals come last, so that a failure
    /// between two commits loses no job. A trimmed list or stream may be a queue, and follows the sets.
    pub(super) fn commit_rank(&self, phase: WritePhase) -> (bool, WritePhase, bool) {
        let is_trimmed_queue =
            phase == WritePhase::QueueRewrites && self.is_sequence() && !self.items.iter().any(is_delete);
        (phase.only_removes(), if is_trimmed_queue { WritePhase::QueueSets } else { phase }, is_trimmed_queue)
    }

    /// Whether the items write a list or a stream.
    fn is_sequence(&self) -> bool {
        Additions::of(self.items).is_sequence
    }

    pub(super) fn only_adds(&self) -> bool {
        self.may_add() && !self.may_remove()
    }

    fn may_remove(&self) -> bool {
        let has_script = self.items.iter().any(|item| item.is_script() && item.may_write());
        self.writes.has_removal || self.only_removes() || has_script
    }

    /// A key that only gets an expiry time counts too, since that time may be near.
    fn only_removes(&self) -> bool {
        self.writes.has_write && !self.may_add()
    }
}

fn is_delete(item: &Item) -> bool {
    matches!(item, Item::Command(_, Command::Key(KeyCommand::Delete)))
}

fn changes_only_expiry(item: &Item) -> bool {
    matches!(item, Item::Command(_, Command::Key(KeyCommand::Expire { .. } | KeyCommand::Persist)))
}

fn is_removal(item: &Item) -> bool {
    let stores_nothing = matches!(item, Item::Command(_, command) if !command.stores_data());
    item.may_write() && stores_nothing && !changes_only_expiry(item)
}

fn may_overwrite(item: &Item) -> bool {
    match item {
        Item::Command(_, Command::Stream { command, .. }) => {
            matches!(**command, StreamCommand::Add { trim: Some(_), .. })
        }
        Item::Command(_, Command::List(command)) => matches!(command, ListCommand::Set { .. }),
        Item::Command(_, command) => !command.is_on_queue(),
        Item::Reply(_) | Item::Step(_) | Item::Script(_) => false,
    }
}

fn earliest_phase(item: &Item) -> WritePhase {
    match item {
        _ if !item.may_write() => WritePhase::Data,
        Item::Command(_, command) if command.is_on_queue() => WritePhase::Queues,
        Item::Command(..) | Item::Reply(_) => WritePhase::Data,
        Item::Script(_) => WritePhase::Scripts,
        // The only step of a single key is a consumer's read.
        Item::Step(_) => WritePhase::Queues,
    }
}
