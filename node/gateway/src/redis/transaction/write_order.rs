//! The order in which a block that runs per key writes its keys.
//!
//! Invariant (I-333): a block that is too large for a transaction writes its lists, sets, sorted sets and
//! streams only after all its other writes have succeeded. Applications keep the IDs of jobs in those, and
//! a worker drops an ID whose job it does not find. Only the keys that it merely removes from come later
//! still, so that a block that moves jobs never removes a job that it has failed to add.
//!
//! A block that begins with deletes of keys or fields runs those that precede a push before the push. It
//! clears the old state of its jobs, which a worker must not find. A block that moves jobs can have the same
//! commands, so the deletes wait for as many additions as they can, and commit the block to its pushes.

use super::plan::Item;
use anser_model::types::operation::{Command, KeyCommand};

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
    /// Strings, hashes, and the keys that are only read.
    Data,
    /// Keys that the block deletes before it pushes.
    LeadingDeletes,
    /// Keys with a script, which may write either a job or its ID.
    Scripts,
    /// Lists, sets, sorted sets and streams.
    Queues,
    /// Keys whose writes add no data, such as deletes, trims and acknowledgements.
    Removals,
}

impl WritePhase {
    pub(super) const ALL: [WritePhase; 5] = [
        WritePhase::Data,
        WritePhase::LeadingDeletes,
        WritePhase::Scripts,
        WritePhase::Queues,
        WritePhase::Removals,
    ];

    /// Whether its keys may get the IDs of jobs.
    pub(super) fn may_push(self) -> bool {
        matches!(self, WritePhase::Scripts | WritePhase::Queues)
    }
}

/// The items of one key.
#[derive(Clone, Copy)]
pub(super) struct KeyItems<'a> {
    pub items: &'a [Item],
    pub positions: WritePositions,
}

/// Where a block writes a key.
#[derive(Clone, Copy, Default)]
pub(super) struct WritePositions {
    /// The first removal of data. A change of the expiry time is none.
    first_removal: Option<usize>,
    /// The first write that may add data.
    first_addition: Option<usize>,
    last_addition: Option<usize>,
    last_write: Option<usize>,
}

impl WritePositions {
    /// Records the key's next item.
    pub(super) fn add(&mut self, item: &Item, position: usize) {
        if !item.may_write() {
            return;
        }
        self.last_write = Some(position);
        match item {
            Item::Command(_, Command::Key(KeyCommand::Expire { .. } | KeyCommand::Persist)) => {}
            Item::Command(_, command) if !command.stores_data() => {
                self.first_removal.get_or_insert(position);
            }
            _ => {
                self.first_addition.get_or_insert(position);
                self.last_addition = Some(position);
            }
        }
    }
}

impl WriteOrder {
    /// The phase of each key.
    pub(super) fn phases<'a>(self, keys: impl Iterator<Item = KeyItems<'a>> + Clone) -> Vec<WritePhase> {
        if self == WriteOrder::Concurrent {
            return keys.map(|_| WritePhase::Data).collect();
        }
        let phase_of =
            |key: &KeyItems<'_>| key.items.iter().map(earliest_phase).max().unwrap_or(WritePhase::Data);
        let is_delete = |key: &KeyItems<'_>| phase_of(key) == WritePhase::Data && key.only_removes();
        let pushes = keys.clone().filter(|key| phase_of(key) >= WritePhase::Scripts);
        let first_push = pushes.clone().filter_map(|key| key.positions.first_addition).min();
        let last_push = pushes.filter_map(|key| key.positions.last_addition).max();
        let first_delete = keys.clone().filter(is_delete).filter_map(|key| key.positions.first_removal).min();
        let begins_with_delete = first_delete.is_some() && first_delete < first_push;
        let place = |key: KeyItems<'_>| {
            let precedes_push = key.positions.last_write < last_push;
            if begins_with_delete && precedes_push && is_delete(&key) {
                WritePhase::LeadingDeletes
            } else if key.only_removes() {
                WritePhase::Removals
            } else {
                phase_of(&key)
            }
        };
        keys.map(place).collect()
    }
}

impl KeyItems<'_> {
    fn only_removes(&self) -> bool {
        self.positions.last_write.is_some() && self.positions.last_addition.is_none()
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
