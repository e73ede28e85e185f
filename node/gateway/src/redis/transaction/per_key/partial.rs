//! Completes the pushes of the queues whose other commands a failed [series](super::series) withholds.
//!
//! Such a queue both gains and loses data. Its removals could erase what a worker has written since the
//! series' first commit. But that commit may have removed the only stored copy of the jobs that it gains.
//!
//! Invariant (I-410): a partial share removes nothing, and each of its withheld commands has an error.

use super::{Answers, Share};
use crate::redis::transaction::plan::{Item, ItemAnswer};
use crate::redis::transaction::write_order::KeyWrites;
use crate::store::StoreError;
use anser_model::types::operation::{
    Command, KeyCommand, ListCommand, SetCommand, SortedSetCommand, StreamCommand,
};
use std::cell::Cell;

/// A share of which only the pushes run.
pub(super) struct PartialShare<'a> {
    whole: &'a Share,
    pub pushes: Share,
    /// The error of the other commands.
    refusal: StoreError,
}

impl<'a> PartialShare<'a> {
    /// `None` if the share has no push.
    pub(super) fn of(whole: &'a Share, refusal: StoreError) -> Option<PartialShare<'a>> {
        let mut items: Vec<Item> = whole.items.iter().filter_map(plain_push).collect();
        let key = whole.key.clone().filter(|_| !items.is_empty())?;
        // The new elements must not expire at a time that the block meant to replace.
        if whole.items.iter().any(replaces_expiry) {
            items.push(Item::Command(key.clone(), Command::Key(KeyCommand::Persist)));
        }
        whole.items.iter().for_each(Item::withdraw_messages);
        let mut writes = KeyWrites::default();
        items.iter().for_each(|item| writes.add(item));
        let pushes =
            Share { key: Some(key), items, weight: whole.weight, writes, further_bytes: Cell::new(0) };
        Some(PartialShare { whole, pushes, refusal })
    }

    /// The answers of the whole share, given those of its pushes.
    pub(super) fn complete(&self, of_pushes: Answers) -> Answers {
        let mut of_pushes = of_pushes?;
        let answer = |item| {
            let pushed = plain_push(item).and_then(|_| of_pushes.next());
            pushed.unwrap_or_else(|| ItemAnswer::Withheld(Box::new(self.refusal.clone())))
        };
        Ok(Vec::from_iter(self.whole.items.iter().map(answer)).into_iter())
    }
}

/// An item without its trim, if it adds given elements whatever the queue holds.
fn plain_push(item: &Item) -> Option<Item> {
    let Item::Command(key, command) = item else { return None };
    let mut push = command.clone();
    match &mut push {
        Command::List(ListCommand::Push { needs_key: false, .. })
        | Command::Set(SetCommand::Add(_))
        | Command::SortedSet(SortedSetCommand::Add { .. }) => {}
        Command::Stream { command, .. } => {
            let StreamCommand::Add { trim, creates_key: true, .. } = &mut **command else { return None };
            *trim = None;
        }
        _ => return None,
    }
    Some(Item::Command(key.clone(), push))
}

fn replaces_expiry(item: &Item) -> bool {
    use KeyCommand::{Delete, Expire, Persist};
    matches!(item, Item::Command(_, Command::Key(Delete | Expire { .. } | Persist)))
}
