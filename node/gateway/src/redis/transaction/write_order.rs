//! The order in which a block that runs per key writes its keys.
//!
//! Invariant (I-333): a block that is too large for a transaction writes its lists, sets, sorted sets and
//! streams only after all its other writes have succeeded. Applications keep the IDs of jobs in those, and
//! a worker drops an ID whose job it does not find. Only the keys that it merely removes from come later
//! still, so that a block that moves jobs never removes a job that it has failed to add.
//!
//! A block that begins with deletes of keys or fields keeps those first. It clears the old state of its jobs,
//! and a later delete would erase what a worker has written meanwhile.

use super::plan::Item;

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
    /// Keys with a script, which may write either a job or its ID.
    Scripts,
    /// Lists, sets, sorted sets and streams.
    Queues,
    /// Keys whose writes add no data, such as deletes, trims and acknowledgements.
    Removals,
}

impl WritePhase {
    pub(super) const ALL: [WritePhase; 4] =
        [WritePhase::Data, WritePhase::Scripts, WritePhase::Queues, WritePhase::Removals];
}

impl WriteOrder {
    /// The phase of each key, given its items, in the order in which the block first names the keys.
    pub(super) fn phases<'a>(self, keys: impl Iterator<Item = &'a [Item]>) -> Vec<WritePhase> {
        if self == WriteOrder::Concurrent {
            return keys.map(|_| WritePhase::Data).collect();
        }
        // Decided by the first key that is either a queue that grows, or other data that is removed.
        let mut deletes_first = None;
        let phase_of = |items: &[Item]| {
            let phase = items.iter().map(earliest_phase).max().unwrap_or(WritePhase::Data);
            match (phase, only_removes(items)) {
                (WritePhase::Data, true) if *deletes_first.get_or_insert(true) => WritePhase::Data,
                (_, true) => WritePhase::Removals,
                (WritePhase::Queues, false) => {
                    deletes_first.get_or_insert(false);
                    phase
                }
                (_, false) => phase,
            }
        };
        keys.map(phase_of).collect()
    }
}

fn only_removes(items: &[Item]) -> bool {
    let mut writes = items.iter().filter(|item| item.may_write()).peekable();
    writes.peek().is_some()
        && writes.all(|item| matches!(item, Item::Command(_, command) if !command.stores_data()))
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
