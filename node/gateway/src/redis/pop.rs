//! Pops from several keys, blocking pops, and the commands that move data between keys.
//!
//! Invariant: a timeout or a closed input ends only the wait for a turn, never a pop that has been sent.

use crate::redis::session::Session;
use crate::redis::transaction;
use crate::store::{Scope, StoreError};
use anser_model::Key;
use anser_model::operation::{Command, ListCommand, Reply};
use anser_resp::{Blocking, Compound, Frame, Pop};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The keys from which a command takes an element, and how it waits for one.
struct Sources<'a> {
    keys: &'a [Key],
    /// See [`Pop::probe`].
    probe: &'a Command,
    blocking: Blocking,
}

/// Runs a pop that was read at `arrival`. No other command of the connection may be running.
pub(crate) async fn run(session: &Session, pop: &Pop, arrival: Instant) -> Result<Frame, StoreError> {
    session.check(&pop.command)?;
    let attempt = async |key: &Key, start_by| {
        let reply = session.execute_one(key, pop.command.clone(), start_by).await?;
        Ok(pop.frame(key, reply))
    };
    let sources = Sources { keys: &pop.keys, probe: &pop.probe, blocking: pop.blocking };
    Ok(take(session, sources, arrival, attempt).await?.unwrap_or(Pop::NOTHING))
}

/// Like [`run`], for a command that is a transaction of its own.
pub(crate) async fn run_compound(
    session: &Session,
    compound: Compound,
    blocking: Blocking,
    arrival: Instant,
) -> Result<Frame, StoreError> {
    session.check_transaction()?;
    let source = compound.source_list().cloned();
    let transact = async |start_by| transaction::run_compound(session, compound.clone(), start_by).await;
    let Some(source) = source else { return transact(session.waits.start_by(arrival)).await };
    let probe = Command::List(ListCommand::Length);
    let attempt = async |key: &Key, start_by| {
        // Workers mostly find their queue empty, and a read then saves all writes.
        if session.execute_one(key, probe.clone(), start_by).await? == Reply::Integer(0) {
            return Ok(None);
        }
        Ok(Some(transact(start_by).await?).filter(|frame| *frame != Frame::Null))
    };
    let moved = take(session, Sources { keys: &[source], probe: &probe, blocking }, arrival, attempt).await?;
    Ok(moved.unwrap_or(if blocking == Blocking::No { Frame::Null } else { Pop::NOTHING }))
}

/// Tries each key, and then any that gets an element, until `attempt` has a reply or the wait ends.
async fn take(
    session: &Session,
    sources: Sources<'_>,
    arrival: Instant,
    attempt: impl AsyncFn(&Key, Instant) -> Result<Option<Frame>, StoreError>,
) -> Result<Option<Frame>, StoreError> {
    let started = Instant::now();
    for key in sources.keys {
        if let Some(frame) = attempt(key, session.waits.start_by(arrival)).await? {
            return Ok(Some(frame));
        }
    }
    let limit = match sources.blocking {
        Blocking::No => return Ok(None),
        Blocking::ForMs(ms) => Duration::from_millis(ms),
        Blocking::Forever => Duration::MAX,
    };
    let scope = Scope::new(session.store(), &session.caller()?, &session.keyspace()?);
    let places = session.service.blocked.join(scope, sources.keys, sources.probe)?;
    while let Some(remaining) = limit.checked_sub(started.elapsed()) {
        let key = tokio::select! {
            biased;
            () = session.ending.cancelled() => {
                // Later commands may be pops too, whose elements nobody would receive.
                session.has_quit.set(true);
                break;
            }
            turn = places.turn() => turn?,
            () = sleep(remaining) => break,
        };
        // Blocking is not a delay: the client has asked for it.
        let popped = attempt(&key, session.waits.start_by(Instant::now())).await;
        if let Some(frame) = popped.inspect_err(|_| places.pass_on(&key))? {
            if frame.is_error() {
                places.pass_on(&key);
            }
            return Ok(Some(frame));
        }
    }
    // The commands behind it have not been delayed either.
    session.waits.restart();
    Ok(None)
}
