//! The additions that remain of a block whose [series](super::series) has failed after its first commit.
//!
//! That commit may have removed the only stored copy of the jobs that they add. The block's remaining
//! removals and scripts are withheld, since they could erase what a worker has written meanwhile. A queue
//! that both gains and loses data thus becomes *partial*: only its pushes run.
//!
//! Invariant (I-410): no queue of a remainder loses an element, and each withheld command has an error.

use super::{Answers, Share, Shares};
use crate::redis::transaction::plan::{Item, ItemAnswer};
use crate::redis::transaction::write_order::WritePhase;
use crate::store::StoreError;
use anser_model::types::operation::{
    Command, KeyCommand, ListCommand, SetCommand, SortedSetCommand, StreamCommand,
};

pub(super) struct Remainder<'a> {
    pub shares: Shares<'a>,
    /// Where each of them comes from.
    origins: Vec<Origin<'a>>,
    /// The error of the withheld commands.
    refusal: StoreError,
}

struct Origin<'a> {
    whole: &'a Share,
    /// Its position in the block.
    position: usize,
    is_partial: bool,
}

impl<'a> Remainder<'a> {
    /// Takes the shares that have no answers yet. Those of which nothing runs get the refusal.
    pub(super) fn of(
        block: &'a Shares<'a>,
        phases: &[WritePhase],
        answers: &mut [Option<Answers>],
        refusal: StoreError,
    ) -> Remainder<'a> {
        let mut shares = Shares::empty(block.session, &[], block.watched);
        let mut origins = Vec::new();
        let all = block.shares.iter().zip(phases).zip(answers).enumerate();
        for (position, ((whole, phase), place)) in all.filter(|(_, (_, place))| place.is_none()) {
            let has_script = whole.items.iter().any(|item| item.is_script() && item.may_write());
            let is_partial = phase.only_removes() || phase.pushes_and_destroys() || has_script;
            let items = if is_partial { pushes_of(whole) } else { whole.items.clone() };
            if items.is_empty() {
                *place = Some(Err(refusal.clone()));
                whole.key.iter().for_each(|key| block.session.finish_writes(key));
                continue;
            }
            items.into_iter().for_each(|item| shares.add(whole.key.clone(), item));
            shares.share_of(whole.key.clone()).weight = whole.weight;
            origins.push(Origin { whole, position, is_partial });
        }
        Remainder { shares, origins, refusal }
    }

    /// Enters the answers of its shares among those of the block.
    pub(super) fn report(&self, own: Vec<Option<Answers>>, answers: &mut [Option<Answers>]) {
        for (origin, own) in self.origins.iter().zip(own) {
            let Some(place) = answers.get_mut(origin.position) else { continue };
            *place = if origin.is_partial { own.map(|own| self.complete(origin.whole, own)) } else { own };
        }
    }

    /// The answers of a whole share, given those of its pushes.
    fn complete(&self, whole: &Share, of_pushes: Answers) -> Answers {
        let mut of_pushes = of_pushes?;
        whole.items.iter().for_each(Item::withdraw_messages);
        let answer = |item| {
            let pushed = plain_push(item).and_then(|_| of_pushes.next());
            pushed.unwrap_or_else(|| ItemAnswer::Withheld(Box::new(self.refusal.clone())))
        };
        Ok(Vec::from_iter(whole.items.iter().map(answer)).into_iter())
    }
}

/// The items of a partial share. A last `PERSIST` keeps its new elements from expiring with the old ones.
fn pushes_of(whole: &Share) -> Vec<Item> {
    let mut pushes = Vec::new();
    let mut has_withheld_write = false;
    let mut must_persist = whole.items.iter().any(may_replace_expiry);
    for item in &whole.items {
        match plain_push(item) {
            Some(push) => {
                // That write might have emptied the queue, and so have ended its expiry time.
                must_persist |= has_withheld_write;
                pushes.push(push);
            }
            None => has_withheld_write |= item.may_write(),
        }
    }
    if let Some(key) = whole.key.as_ref().filter(|_| must_persist && !pushes.is_empty()) {
        pushes.push(Item::Command(key.clone(), Command::Key(KeyCommand::Persist)));
    }
    pushes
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

fn may_replace_expiry(item: &Item) -> bool {
    use KeyCommand::{Expire, Persist};
    matches!(item, Item::Command(_, Command::Key(Expire { .. } | Persist)))
        || (item.is_script() && item.may_write())
}
