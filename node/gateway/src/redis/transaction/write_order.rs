//! The order in which a block that runs per key writes its keys.
//!
//! Invariant (I-333): a block that is too large for a transaction writes its lists, sets, sorted sets and
//! streams after its other writes. Applications keep the IDs of jobs in those, and a worker drops an ID whose
//! job it does not find. Only the keys that it merely removes from come later still, so that a block that
//! moves jobs never removes a job that it has failed to add. A refusal withholds the later writes, apart from
//! the pushes of a block that has removed data already.
//!
//! A block that begins with deletes of keys or fields runs those that precede a push before the push. It
//! clears the old state of its jobs, which a worker must not find. A block that moves jobs can have the same
//! commands, so the deletes wait for as many additions as they can. So does a key that both loses and gains
//! data, and whose commands must run together.

use super::plan::{Item, ItemAnswer};
use anser_model::types::operation::{Command, KeyCommand, ListCommand, Reply, StreamCommand};
use std::ops::Range;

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
    /// Strings and hashes that were found absent, and so have lost nothing. No key starts in this phase.
    NewKeys,
    /// Strings and hashes that lose nothing, and the keys that are only read.
    Data,
    /// Strings and hashes that both lose and gain data.
    DataRewrites,
    /// Keys that the block deletes before it pushes.
    LeadingDeletes,
    /// Keys with a script, which may write either a job or its ID.
    Scripts,
    /// Lists, sets, sorted sets and streams.
    Queues,
    /// Those of them that also lose data, after the block's first push.
    QueueRewrites,
    /// Keys whose writes add no data, such as deletes, trims and acknowledgements.
    Removals,
}

impl WritePhase {
    pub(super) const ALL: [WritePhase; 8] = [
        WritePhase::NewKeys,
        WritePhase::Data,
        WritePhase::DataRewrites,
        WritePhase::LeadingDeletes,
        WritePhase::Scripts,
        WritePhase::Queues,
        WritePhase::QueueRewrites,
        WritePhase::Removals,
    ];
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
    /// Whether an addition may replace data.
    has_overwrite: bool,
}

impl WritePositions {
    /// Records the key's next item.
    pub(super) fn add(&mut self, item: &Item, position: usize) {
        if !item.may_write() {
            return;
        }
        self.last_write = Some(position);
        if is_removal(item) {
            self.first_removal.get_or_insert(position);
        } else if !changes_only_expiry(item) {
            self.first_addition.get_or_insert(position);
            self.last_addition = Some(position);
            self.has_overwrite |= may_overwrite(item);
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
                match (phase_of(&key), key.positions.first_removal) {
                    (WritePhase::Data, Some(_)) => WritePhase::DataRewrites,
                    (WritePhase::Queues, removal) if removal > first_push => WritePhase::QueueRewrites,
                    (phase, _) => phase,
                }
            }
        };
        keys.map(place).collect()
    }

    /// The phases from the first that may remove or overwrite data, if another key must still gain data from
    /// then on. The block may be moving that data. `phases` has the phase of each key.
    pub(super) fn exposed_phases<'a>(
        self,
        keys: impl Iterator<Item = KeyItems<'a>> + Clone,
        phases: &[WritePhase],
    ) -> Option<Range<WritePhase>> {
        if self == WriteOrder::Concurrent {
            return None;
        }
        let keys = keys.zip(phases.iter().copied()).enumerate();
        let keys = keys.filter(|(_, (_, phase))| *phase != WritePhase::NewKeys);
        let removing = keys.clone().filter(|(_, (key, _))| key.may_remove() || key.positions.has_overwrite);
        let (remover, (_, first)) = removing.min_by_key(|(_, (_, phase))| *phase)?;
        let mut others = keys.filter(|(position, _)| *position != remover);
        let is_exposed = others.any(|(_, (key, phase))| phase >= first && key.may_add());
        is_exposed.then_some(first..WritePhase::Removals)
    }
}

impl KeyItems<'_> {
    pub(super) fn may_add(&self) -> bool {
        self.positions.last_addition.is_some()
    }

    /// Whether the items may add to a queue.
    pub(super) fn may_push(&self) -> bool {
        self.may_add() && self.items.iter().any(|item| earliest_phase(item) >= WritePhase::Scripts)
    }

    /// Whether a command removes data. A script may do so too.
    pub(super) fn has_removal(&self) -> bool {
        self.positions.first_removal.is_some()
    }

    pub(super) fn only_adds(&self) -> bool {
        self.may_add() && !self.may_remove()
    }

    /// Whether the items have removed data, given their answers. A script's answer does not show that, so any
    /// writing script counts.
    pub(super) fn has_removed(&self, answers: &[ItemAnswer]) -> bool {
        self.items.iter().zip(answers).any(|(item, answer)| match answer {
            ItemAnswer::Reply(reply) => is_removal(item) && !has_found_nothing(reply),
            ItemAnswer::Frame(_) => item.is_script() && item.may_write(),
        })
    }

    fn may_remove(&self) -> bool {
        self.has_removal() || self.items.iter().any(|item| item.is_script() && item.may_write())
    }

    fn only_removes(&self) -> bool {
        self.positions.last_write.is_some() && !self.may_add()
    }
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

/// Whether the reply of a removal shows that it has had no effect.
fn has_found_nothing(reply: &Reply) -> bool {
    match reply {
        Reply::Deleted { existed } => !existed,
        Reply::Items(items) => items.is_empty(),
        Reply::Scored(members) => members.is_empty(),
        Reply::Integer(0) | Reply::Nil | Reply::Rejected(_) => true,
        _ => false,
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
