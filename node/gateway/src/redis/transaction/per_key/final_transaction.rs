//! Commits the removals and the pushes of a large block as one transaction.
//!
//! Per key, no order of those is safe. A removal that follows a push can erase what a worker has written
//! since it took the job. A removal that precedes a push loses the job if the node fails in between. Most
//! large blocks owe their size to their jobs and have few queues, so this part fits a transaction.

use super::Pending;
use super::pledge::{self, PlanRole};
use super::progress::Progress;
use crate::redis::session::{Session, unexpected_reply};
use crate::redis::transaction::failure::Failure;
use crate::redis::transaction::plan::{Item, Plan, Verdict};
use crate::redis::transaction::{pace, patience};
use anser_proto::consensus::limits::KeyLimits;
use tokio::time::Instant;

/// A lock replicates its key's value. With many more keys, the transaction could hold a busy queue for so
/// long that its workers abort every attempt.
const KEYS_MAX: usize = 512;

/// Whether nothing that is known before a request rules out a transaction of these shares. Scripts do, since
/// a transaction evaluates all of them several times within its timeout.
pub(super) fn may_fit(session: &Session, shares: &[Pending<'_>]) -> bool {
    let keys = shares.iter().filter_map(|(share, _)| share.key.as_ref());
    !items(shares).any(Item::is_script)
        && shares.len() <= KEYS_MAX
        && KeyLimits::PLAIN.check_all(keys).is_ok()
        && written_bytes(shares) <= session.block_bytes_max()
}

fn items<'a>(shares: &'a [Pending<'_>]) -> impl Iterator<Item = &'a Item> {
    shares.iter().flat_map(|(share, _)| &share.items)
}

fn written_bytes(shares: &[Pending<'_>]) -> usize {
    let bytes = |item: &Item| match item {
        Item::Command(_, command) => command.payload_bytes(),
        Item::Reply(_) | Item::Step(_) | Item::Script(_) => 0,
    };
    items(shares).map(bytes).sum()
}

/// Gives all shares their answers, or none. `is_pledged` tells whether an earlier phase may have destroyed
/// the data that they add.
pub(super) async fn commit(
    session: &Session,
    shares: &mut [Pending<'_>],
    progress: &mut Progress,
    start_by: Instant,
    is_pledged: bool,
) -> Result<(), Failure> {
    // The deadline of a block with many keys may be far off, and the first attempt commits even without its
    // client. Its removals could then undo a later write through another node.
    let wait = session.store().config().wait_max + pace::allowance(shares.len(), written_bytes(shares));
    let start_by = start_by.min(Instant::now() + wait);
    // No item uses two keys, so only the order within each share matters.
    let items = Vec::from_iter(items(shares).cloned());
    let reserved_bytes: usize = shares.iter().map(|(share, _)| share.reserved_bytes()).sum();
    let mut plan = Plan {
        reply_bytes_max: progress.free_bytes + reserved_bytes,
        may_add_keys: false,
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
    let Verdict::Committed { answers, has_written } = verdict else { return Err(unexpected_reply().into()) };
    patience::record_growth(session, &items, &answers);
    let mut answers = answers.into_iter();
    for (share, place) in shares {
        let own = Vec::from_iter(answers.by_ref().take(share.items.len()));
        progress.record_commit(session, share, &own, has_written);
        **place = Some(Ok(own.into_iter()));
    }
    Ok(())
}
