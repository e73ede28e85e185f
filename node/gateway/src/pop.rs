//! Pops from several keys, and blocking pops.
//!
//! Invariant: a timeout or a closed input ends only the wait for a turn, never a pop that has been sent.

use crate::session::Session;
use crate::store::{Scope, StoreError};
use anser_model::Key;
use anser_resp::{Blocking, Frame, Pop};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Runs a pop that was read at `arrival`. No other command of the connection may be running.
pub(crate) async fn run(session: &Session, pop: &Pop, arrival: Instant) -> Result<Frame, StoreError> {
    session.check(&pop.command)?;
    let started = Instant::now();
    for key in &pop.keys {
        if let Some(frame) = attempt(session, pop, key, arrival).await? {
            return Ok(frame);
        }
    }
    let limit = match pop.blocking {
        Blocking::No => return Ok(Pop::NOTHING),
        Blocking::ForMs(ms) => Duration::from_millis(ms),
        Blocking::Forever => Duration::MAX,
    };
    let scope = Scope::new(session.store(), &session.caller()?, &session.keyspace()?);
    let places = session.service.blocked.join(scope, &pop.keys, &pop.probe)?;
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
        let popped = attempt(session, pop, &key, Instant::now()).await;
        if let Some(frame) = popped.inspect_err(|_| places.pass_on(&key))? {
            return Ok(frame);
        }
    }
    Ok(Pop::NOTHING)
}

/// Pops from one key; `None` if it has no elements.
async fn attempt(session: &Session, pop: &Pop, key: &Key, due: Instant) -> Result<Option<Frame>, StoreError> {
    let reply = session.execute_one(key, pop.command.clone(), session.waits.start_by(due)).await?;
    Ok(pop.frame(key, reply))
}
