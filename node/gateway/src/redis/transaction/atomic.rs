//! Runs commands and scripts as one transaction across the keys of a linearizable keyspace.
//!
//! A run locks and reads its keys, evaluates the commands on [copies](workspace), stages their writes and
//! commits. A script that reaches another key is evaluated again, once that key is locked too. A paged
//! collection is not copied: the evaluation is repeated after each [round](locked) of commands on it.
//!
//! Invariant (I-60, I-61): no reply leaves before the commit, and only a run without effect is repeated.

mod locked;
mod workspace;

pub(crate) use workspace::Item;

use crate::cause::Cause;
use crate::redis::session::{Session, Watched, unexpected_reply};
use crate::redis::transaction::script::{self, Answer, Answers, Call, RUN_GRACE, Step};
use crate::store::{Locks, StoreError};
use anser_model::Key;
use anser_model::operation::{Reply, Revision};
use anser_proto::transaction::Ending;
use anser_resp::Frame;
use locked::{Locked, refused};
use std::collections::BTreeSet;
use tokio::time::{Instant, sleep, timeout_at};
use workspace::{Halt, Workspace};

/// With more undeclared keys than this, they are the likely cause of a timeout, and a retry would not help.
const UNDECLARED_KEYS_USUAL: usize = 32;

/// The input of a transaction.
pub(crate) struct Plan<'a> {
    session: &'a Session,
    items: &'a [Item],
    watched: Watched,
    /// The keys that every run locks first.
    keys: BTreeSet<Key>,
    /// Whether a script may use further keys.
    may_add_keys: bool,
    /// No run starts after this time.
    start_by: Instant,
}

/// Runs a script: on its first key alone if that suffices, and otherwise as a transaction.
pub(crate) async fn run_script(
    session: &Session,
    call: Call,
    start_by: Instant,
) -> Result<Frame, StoreError> {
    match script::answer(session, call.clone(), start_by).await? {
        Answer::Stopped(_, key) if session.is_linearizable() => {
            let items = [Item::Script(call)];
            let mut plan = Plan::new(session, &items, Watched::new(), start_by);
            plan.keys.insert(key);
            plan.run_single().await
        }
        answer => Ok(answer.into_frame()),
    }
}

/// Like [`script::run_steps`], but uses a transaction if the value is too large to copy.
pub(crate) async fn run_steps(
    session: &Session,
    key: Key,
    steps: Vec<Step>,
    watched: Option<Option<Revision>>,
    start_by: Instant,
) -> Result<Answers, StoreError> {
    if let Some(answers) = script::run_steps(session, &key, &steps, watched, start_by).await? {
        return Ok(answers);
    }
    let item = |step| match step {
        Step::Command(command) => Item::Command { key: key.clone(), command },
        Step::Script(call) => Item::Script(call),
    };
    let items: Vec<Item> = steps.into_iter().map(item).collect();
    let watched = watched.map(|revision| (key, revision)).into_iter().collect();
    // The commands on other keys run concurrently with these.
    Plan { may_add_keys: false, ..Plan::new(session, &items, watched, start_by) }.answers().await
}

impl<'a> Plan<'a> {
    pub(crate) fn new(
        session: &'a Session,
        items: &'a [Item],
        watched: Watched,
        start_by: Instant,
    ) -> Plan<'a> {
        let keys = items.iter().flat_map(Item::keys).chain(watched.keys()).cloned().collect();
        Plan { session, items, watched, keys, may_add_keys: true, start_by }
    }

    /// Runs a transaction of one item, and returns its reply.
    pub(crate) async fn run_single(&self) -> Result<Frame, StoreError> {
        self.run().await?.and_then(|mut frames| frames.pop()).ok_or_else(unexpected_reply)
    }

    /// Returns the reply of each item; `None` if a watched key has changed. No other command of the
    /// connection may be running.
    pub(crate) async fn run(&self) -> Result<Option<Vec<Frame>>, StoreError> {
        let answers = self.answers().await?;
        Ok(answers.each.map(|each| each.into_iter().map(Answer::into_frame).collect()))
    }

    async fn answers(&self) -> Result<Answers, StoreError> {
        let Plan { session, start_by, .. } = *self;
        let started = Instant::now();
        let mut locks = session.store().begin(session.caller()?, session.keyspace()?, start_by).await?;
        while Instant::now() < start_by {
            let result = self.run_once(&mut locks).await;
            locks.cancel().await;
            match result {
                Ok(answers) => {
                    session.waits.record_success(started, 0);
                    return Ok(answers);
                }
                Err(Ending::Conflict) => sleep(locks.restart().ok_or(StoreError::WaitedTooLong)?).await,
                Err(Ending::TooLarge(limit)) => {
                    return Err(StoreError::Refused(
                        Cause::Limit,
                        format!("{limit}; nothing was changed; split it"),
                    ));
                }
                // The request may have left an intent, which is never committed.
                Err(Ending::Failed(StoreError::Unknown(_))) => {
                    let pause = locks.restart().filter(|_| Instant::now() < start_by);
                    sleep(pause.ok_or(StoreError::TimedOut { needed: 0, answered: 0 })?).await;
                }
                Err(Ending::Failed(error)) => return Err(error),
                Err(Ending::Unknown(error)) => {
                    session.record_transaction(0);
                    return Err(error);
                }
                Err(Ending::Committed | Ending::Cancelled) => return Err(unexpected_reply()),
            }
        }
        Err(StoreError::WaitedTooLong)
    }

    async fn run_once(&self, locks: &mut Locks<'_>) -> Result<Answers, Ending<StoreError>> {
        let session = self.session;
        let mut locked = Locked::default();
        locked.lock(locks, &self.keys).await?;
        if self.watched.iter().any(|(key, watched)| locked.revisions.get(key) != watched.as_ref()) {
            return Ok(Answers { each: None, has_written: false });
        }
        // Every evaluation gets the same time and random choices, so that a script names the same keys.
        let environment = script::environment(session, session.keyspace().map_err(Ending::Failed)?.ttl_ms);
        let mut undeclared = 0;
        // Each repetition locks one more key or stages more commands, and both are limited.
        let evaluated = loop {
            let running = Workspace::new(&locked, environment).evaluate(session, self.items);
            match timeout_at(self.start_by + RUN_GRACE, running).await {
                Ok(Ok(evaluated)) => break evaluated,
                Ok(Err(Halt::Missing(key))) if self.may_add_keys => {
                    undeclared += 1;
                    locked.lock(locks, &BTreeSet::from([key])).await?
                }
                Ok(Err(Halt::Missing(_))) => {
                    return Err(refused(Cause::InvalidRequest, "a script in MULTI must declare its keys"));
                }
                Ok(Err(Halt::Unstaged(commands))) => {
                    locked.stage(locks, commands, environment.now_ms).await?
                }
                Ok(Err(Halt::Failed(error))) => return Err(Ending::Failed(error)),
                Err(_) if undeclared > UNDECLARED_KEYS_USUAL => {
                    return Err(refused(
                        Cause::Limit,
                        format!(
                            "the script exceeded its time while it locked {undeclared} undeclared keys one by one; \
                         nothing was changed; pass its keys in KEYS"
                        ),
                    ));
                }
                Err(_) => return Err(Ending::Failed(StoreError::WaitedTooLong)),
            }
        };
        let has_writes = locked.has_staged_writes || !evaluated.writes.is_empty();
        for reply in locks.stage(evaluated.writes).await? {
            // The replica may have lower limits than this node.
            if let Reply::Rejected(why) = reply {
                return Err(refused(Cause::Limit, why));
            }
        }
        locks.commit().await?;
        if has_writes {
            session.record_transaction(locks.durable());
        }
        Ok(Answers { each: Some(evaluated.answers), has_written: has_writes })
    }
}
