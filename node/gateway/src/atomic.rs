//! Runs commands and scripts as one transaction across the keys of a linearizable keyspace.
//!
//! A run locks and reads its keys, evaluates the commands on [copies](workspace), stages their writes and
//! commits. A script that reaches another key is evaluated again, once that key is locked too.
//!
//! Invariant (I-60, I-61): no reply leaves before the commit, and only a run without effect is repeated.

mod workspace;

pub(crate) use workspace::Item;

use crate::script::{self, Answer, Call, RUN_GRACE};
use crate::session::{Session, Watched, unexpected_reply};
use crate::store::{Locks, StoreError};
use anser_model::Key;
use anser_model::operation::{Command, KeyCommand, Reply};
use anser_proto::transaction::Ending;
use anser_resp::Frame;
use anser_script::Copies;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::{Instant, sleep, timeout_at};
use workspace::{Halt, Workspace};

/// The input of a transaction.
pub(crate) struct Plan<'a> {
    session: &'a Session,
    items: &'a [Item],
    watched: Watched,
    /// The keys that every run locks first.
    keys: BTreeSet<Key>,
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

impl<'a> Plan<'a> {
    pub(crate) fn new(
        session: &'a Session,
        items: &'a [Item],
        watched: Watched,
        start_by: Instant,
    ) -> Plan<'a> {
        let keys = items.iter().flat_map(Item::keys).chain(watched.keys()).cloned().collect();
        Plan { session, items, watched, keys, start_by }
    }

    /// Runs a transaction of one item, and returns its reply.
    pub(crate) async fn run_single(&self) -> Result<Frame, StoreError> {
        self.run().await?.and_then(|mut frames| frames.pop()).ok_or_else(unexpected_reply)
    }

    /// Returns the reply of each item; `None` if a watched key has changed. No other command of the
    /// connection may be running.
    pub(crate) async fn run(&self) -> Result<Option<Vec<Frame>>, StoreError> {
        let Plan { session, start_by, .. } = *self;
        let started = Instant::now();
        let mut locks = session.store().begin(session.caller()?, session.keyspace()?, start_by).await?;
        while Instant::now() < start_by {
            let result = self.run_once(&mut locks).await;
            locks.cancel().await;
            match result {
                Ok(frames) => {
                    session.waits.record_success(started, 0);
                    return Ok(frames);
                }
                Err(Ending::Conflict) => sleep(locks.restart().ok_or(StoreError::WaitedTooLong)?).await,
                Err(Ending::TooLarge(limit)) => {
                    return Err(StoreError::Refused(format!("{limit}; nothing was changed; split it")));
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

    async fn run_once(&self, locks: &mut Locks<'_>) -> Result<Option<Vec<Frame>>, Ending<StoreError>> {
        let session = self.session;
        let mut copies = Arc::new(read(locks, &self.keys).await?);
        let revision = |key| copies.get(key)?.as_ref().map(|entry| entry.revision);
        if self.watched.iter().any(|(key, watched)| revision(key) != *watched) {
            return Ok(None);
        }
        // Every evaluation gets the same time and random choices, so that a script names the same keys.
        let environment = script::environment(session, session.keyspace().map_err(Ending::Failed)?.ttl_ms);
        // Each repetition locks one more key, and the driver limits their number.
        let evaluated = loop {
            let running = Workspace::new(Arc::clone(&copies), environment).evaluate(session, self.items);
            match timeout_at(self.start_by + RUN_GRACE, running).await {
                Ok(Ok(evaluated)) => break evaluated,
                Ok(Err(Halt::Missing(key))) => {
                    let added = read(locks, &BTreeSet::from([key])).await?;
                    Arc::make_mut(&mut copies).extend(added);
                }
                Ok(Err(Halt::Failed(error))) => return Err(Ending::Failed(error)),
                Err(_) => return Err(Ending::Failed(StoreError::WaitedTooLong)),
            }
        };
        let has_writes = !evaluated.writes.is_empty();
        for reply in locks.stage(evaluated.writes).await? {
            // The replica may have lower limits than this node.
            if let Reply::Rejected(why) = reply {
                return Err(Ending::Failed(StoreError::Refused(format!("{why}; nothing was changed"))));
            }
        }
        locks.commit().await?;
        if has_writes {
            session.record_transaction(locks.durable());
        }
        Ok(Some(evaluated.frames))
    }
}

/// Locks keys, and returns their contents.
async fn read(locks: &mut Locks<'_>, keys: &BTreeSet<Key>) -> Result<Copies, Ending<StoreError>> {
    let reads = keys.iter().map(|key| (key.clone(), Command::Key(KeyCommand::Read)));
    let replies = locks.stage(reads.collect()).await?;
    let copy = |(key, reply): (&Key, Reply)| match reply {
        Reply::Value(entry) => Ok((key.clone(), entry)),
        _ => Err(Ending::Failed(unexpected_reply())),
    };
    keys.iter().zip(replies).map(copy).collect()
}
