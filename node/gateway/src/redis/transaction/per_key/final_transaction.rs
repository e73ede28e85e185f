//! Commits the removals, overwrites and pushes of a large block as one transaction.
//!
//! Per key, no order of those is safe. A removal that follows a push can erase what a worker has written
//! since it took the job. A removal or an overwrite that precedes a push loses the job if the node fails in
//! between.

use super::pledge::{self, PlanRole};
use super::progress::Progress;
use super::{Pending, Share};
use crate::redis::session::{Session, unexpected_reply};
use crate::redis::transaction::failure::Failure;
use crate::redis::transaction::pace::{self, Deadline};
use crate::redis::transaction::patience;
use crate::redis::transaction::plan::{Item, Plan, Verdict};
use crate::store::StoreError;
use anser_model::Key;
use anser_proto::consensus::limits::KeyLimits;
use std::time::Duration;
use tokio::time::Instant;

/// Whether the keys of a block allow an ordinary transaction. Its data has then ruled that out.
pub(super) fn is_ordinary(shares: &[Share]) -> bool {
    KeyLimits::PLAIN.check_all(keys(shares.iter())).is_ok()
}

/// Whether nothing that is known before a request rules out a transaction of these shares. A removal needs no
/// lock if its key is absent.
pub(super) fn may_fit<'a>(session: &Session, shares: impl Iterator<Item = &'a Share> + Clone) -> bool {
    let adding = shares.clone().filter(|share| share.key_items().may_add());
    may_lock(session, shares) && KeyLimits::SCRIPT.check_all(keys(adding)).is_ok()
}

/// Like [`may_fit`], but for a [series](super::series). Only the limits during an upgrade can rule that out.
pub(super) fn may_lock<'a>(session: &Session, shares: impl Iterator<Item = &'a Share> + Clone) -> bool {
    may_lock_keys(session, shares.clone())
        && written_bytes(shares.flat_map(|share| &share.items)) <= session.block_bytes_max()
}

/// Like [`may_lock`], whatever the shares write.
pub(super) fn may_lock_keys<'a>(session: &Session, shares: impl Iterator<Item = &'a Share> + Clone) -> bool {
    let limits = [session.key_limits(true), session.service.limits.final_keys];
    limits.iter().all(|limits| limits.check_all(keys(shares.clone())).is_ok())
}

fn keys<'a>(shares: impl Iterator<Item = &'a Share>) -> impl Iterator<Item = &'a Key> {
    shares.filter_map(|share| share.key.as_ref())
}

pub(super) fn written_bytes<'a>(items: impl Iterator<Item = &'a Item>) -> usize {
    let bytes = |item: &Item| match item {
        Item::Command(_, command) => command.payload_bytes(),
        Item::Reply(_) | Item::Step(_) | Item::Script(_) => 0,
    };
    items.map(bytes).sum()
}

/// The further time of a transaction with these keys and items.
pub(super) fn allowance(keys: usize, items: &[Item]) -> Duration {
    pace::allowance(keys, written_bytes(items.iter()))
}

/// Gives all shares their answers, or none. `is_pledged` tells whether an earlier phase may have destroyed
/// the data that they add.
pub(super) async fn commit(
    session: &Session,
    shares: &mut [Pending<'_>],
    progress: &mut Progress,
    deadline: &Deadline<'_>,
    is_pledged: bool,
) -> Result<(), Failure> {
    let now = Instant::now();
    if now >= deadline.start_by() {
        return Err(StoreError::WaitedTooLong.into());
    }
    // No item uses two keys, so only the order within each share matters.
    let items = Vec::from_iter(shares.iter().flat_map(|(share, _)| &share.items).cloned());
    // Not the block's deadline, which may be far off, or too near for so many keys.
    let start_by = now + session.store().config().wait_max + allowance(shares.len(), &items);
    let reserved_bytes: usize = shares.iter().map(|(share, _)| share.reserved_bytes()).sum();
    let mut plan = Plan {
        reply_bytes_max: progress.free_bytes + reserved_bytes,
        may_add_keys: false,
        is_final: true,
        may_give_way: !is_pledged,
        ..Plan::new(session, &items, start_by)
    };
    patience::allow_for_backpressure(&mut plan)?;
    let verdict = if is_pledged {
        session.has_patient_block.set(true);
        let verdict = pledge::fulfil(plan, None, PlanRole::FinalTransaction).await;
        session.has_patient_block.set(false);
        verdict?
    } else {
        patience::commit_required(plan).await?
    };
    if let Verdict::Committed { answers, .. } = &verdict {
        patience::record_growth(session, &items, answers);
    }
    record(session, shares, progress, verdict)
}

/// Gives the shares of a committed transaction their answers.
pub(super) fn record(
    session: &Session,
    shares: &mut [Pending<'_>],
    progress: &mut Progress,
    verdict: Verdict,
) -> Result<(), Failure> {
    let Verdict::Committed { answers, has_written } = verdict else { return Err(unexpected_reply().into()) };
    let mut answers = answers.into_iter();
    for (share, place) in shares {
        let own = Vec::from_iter(answers.by_ref().take(share.items.len()));
        progress.record_commit(session, share, &own, has_written);
        **place = Some(Ok(own.into_iter()));
    }
    Ok(())
}
