//! Commits by revision: reads one key, evaluates on the copy, and writes if the key is unchanged.
//!
//! Invariant: an evaluation is repeated only after a write that definitely had no effect.

use super::failure::Failure;
use super::plan::{Evaluation, Incomplete, Item, ItemAnswer, Plan, Verdict};
use super::request;
use crate::redis::session::unexpected_reply;
use crate::store::StoreError;
use anser_evaluator::{LoadedKeys, Workspace};
use anser_model::Key;
use anser_model::backoff;
use anser_model::types::operation::{COMMAND_BYTES_MAX, Command, KeyCommand, PieceCommand, Reply, Revision};
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The range of the random pause after a conflict.
const BACKOFF_US_FIRST: u64 = 1000;
const BACKOFF_US_MAX: u64 = 50_000;

/// Why a plan was not committed by revision.
pub(super) enum Obstacle {
    /// A script uses another key.
    OtherKey,
    /// The value is too large to copy.
    LargeValue,
    Failed(Failure),
}

impl<E: Into<Failure>> From<E> for Obstacle {
    fn from(error: E) -> Obstacle {
        Obstacle::Failed(error.into())
    }
}

/// A copy of a plan's key. The default has no key.
#[derive(Default)]
struct Loaded {
    snapshot: LoadedKeys,
    /// `None` for an absent key.
    revision: Option<Revision>,
    expires_at_ms: Option<u64>,
}

/// Commits a plan whose items name only `key`.
pub(super) async fn commit(plan: &Plan<'_>, key: Option<&Key>) -> Result<Verdict, Obstacle> {
    let Plan { session, start_by, .. } = *plan;
    let Some(key) = key else {
        let started = Instant::now();
        let Evaluation { answers, .. } = evaluate(plan, &Loaded::default()).await?;
        session.waits.record_success(started, 0);
        return Ok(Verdict::Committed { answers, has_written: false });
    };
    let lock = session.service.key_locks.find(session.keyspace()?.id, key);
    let needs_lock = !plan.items.iter().all(|item| matches!(item, Item::Script(call) if call.is_read_only()));
    let mut held = None;
    let mut conflicts = 0;
    while Instant::now() < start_by {
        if needs_lock && held.is_none() {
            held = Some(session.store().wait_to_start(start_by, lock.acquire()).await?);
        }
        let loaded = load(plan, key).await?;
        let revision = loaded.revision;
        if plan.has_changed(key, revision) {
            return Ok(Verdict::WatchFailed);
        }
        let mut running = pin!(evaluate(plan, &loaded));
        let Evaluation { answers, changes } =
            match timeout(session.service.limits.shared_run_max, &mut running).await {
                Ok(evaluation) => evaluation?,
                Err(_) => {
                    held = None;
                    running.await?
                }
            };
        let has_written = changes.has_written;
        if !has_written || write_if_unchanged(plan, key, revision, changes.writes).await? {
            return Ok(Verdict::Committed { answers, has_written });
        }
        session.store().metrics().script_retry();
        let pause_us = session.store().random() % backoff(BACKOFF_US_FIRST, BACKOFF_US_MAX, conflicts);
        sleep(Duration::from_micros(pause_us)).await;
        conflicts += 1;
    }
    Err(StoreError::WaitedTooLong.into())
}

/// Finds the obstacle that [`commit`] would meet now, or after a flush, without writing.
pub(super) async fn rehearse(plan: &Plan<'_>, key: Option<&Key>, is_flushed: bool) -> Result<(), Obstacle> {
    let mut loaded = Loaded::default();
    match key {
        Some(key) if is_flushed => loaded.snapshot.add_copy(key.clone(), None),
        Some(key) => loaded = load(plan, key).await?,
        None => {}
    }
    evaluate(plan, &loaded).await.map(drop)
}

async fn load(plan: &Plan<'_>, key: &Key) -> Result<Loaded, Obstacle> {
    let session = plan.session;
    let read = match session.keyspace()?.is_linearizable {
        false => Command::Key(KeyCommand::Read),
        true if session.may_run_transactions() => read_up_to(session.service.limits.copied_bytes_max),
        // A client without a write grant can only copy.
        true => read_up_to(COMMAND_BYTES_MAX),
    };
    session.check(&read)?;
    let entry = match session.execute_one(key, read, plan.start_by).await? {
        Reply::Value(entry) => entry,
        Reply::Summary(_) => return Err(Obstacle::LargeValue),
        _ => return Err(unexpected_reply().into()),
    };
    let revision = entry.as_ref().map(|entry| entry.revision);
    let expires_at_ms = entry.as_ref().and_then(|entry| entry.expires_at_ms);
    let mut snapshot = LoadedKeys::default();
    snapshot.add_copy(key.clone(), entry);
    Ok(Loaded { snapshot, revision, expires_at_ms })
}

/// Reads a value, or only the summary of a paged collection that is larger.
fn read_up_to(bytes: usize) -> Command {
    Command::Piece(PieceCommand::ReadUpTo(bytes as u64))
}

/// Evaluates the plan, and checks that the client may send its writes.
async fn evaluate(plan: &Plan<'_>, loaded: &Loaded) -> Result<Evaluation, Obstacle> {
    let session = plan.session;
    let mut environment = session.store().environment(session.keyspace().ok().as_ref());
    // The read has found the value alive, so the plan runs before its expiry, whatever this node's clock
    // shows. A plan without writes would otherwise report an expiry that no replica has decided.
    if let Some(expires_at_ms) = loaded.expires_at_ms {
        environment.now_ms = environment.now_ms.min(expires_at_ms.saturating_sub(1));
    }
    let mut workspace = Workspace::new(&loaded.snapshot, environment, session.service.limits.workspace);
    let result = timeout_at(plan.evaluate_by(), plan.run(&mut workspace)).await;
    let answers = match result.map_err(|_| StoreError::WaitedTooLong)? {
        Ok(answers) => answers,
        Err(Incomplete::Missing) => return Err(Obstacle::OtherKey),
        Err(Incomplete::Failed(failure)) => return Err(Obstacle::Failed(failure)),
    };
    let changes = workspace.finish();
    if changes.has_written {
        session.check_conditional()?;
        changes.writes.iter().try_for_each(|(_, write)| session.check(write))?;
    }
    Ok(Evaluation { answers, changes })
}

/// Returns whether the key still had the revision. If not, nothing was written.
async fn write_if_unchanged(
    plan: &Plan<'_>,
    key: &Key,
    revision: Option<Revision>,
    writes: Vec<(Key, Command)>,
) -> Result<bool, Failure> {
    let writes = writes.into_iter().map(|(_, write)| write).collect();
    // The replies of these writes are dropped, and so need no room.
    let plan = Plan { reply_bytes_max: usize::MAX, ..Plan::new(plan.session, plan.items, plan.start_by) };
    let Verdict::Committed { answers, .. } = request::send(&plan, key, Some(revision), writes).await? else {
        return Ok(false);
    };
    for answer in answers {
        // The replica may uncover a concurrently created type. Only a limit undoes the other writes.
        if let ItemAnswer::Reply(Reply::Rejected(why)) = answer {
            return Err(StoreError::Unknown(format!("a replica rejected one of its writes: {why}")).into());
        }
    }
    Ok(true)
}
