//! Performs the steps of a transaction's [`TransactionDriver`], which makes every decision, and renews its
//! lease.

use super::delivery::{Delivery, Subject};
use super::trace::TraceSpan;
use crate::options::ReplyKeeping;
use crate::transport::shared::ClientCore;
use anser_model::KeyspaceName;
use anser_model::state::register::Request;
use anser_model::types::operation::{Command, Reply};
use anser_proto::Tick;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::drivers::retry::{Cause, OpError};
use anser_proto::drivers::transaction::{Part, PartError, RunEnding, RunLease, Step, TransactionDriver};
use futures_util::future::join_all;
use std::time::{Duration, Instant};

/// The lease of one run, and the clock by which it is renewed.
pub(crate) struct TimedLease {
    lease: RunLease,
    started: Instant,
}

impl TimedLease {
    pub fn new() -> TimedLease {
        TimedLease { lease: RunLease::default(), started: Instant::now() }
    }

    fn now(&self) -> Tick {
        Tick(u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX))
    }
}

impl ClientCore {
    /// Sends requests until the staged commands have their replies, or the run ends.
    pub async fn drive(
        &self,
        driver: &mut TransactionDriver<OpError>,
        timed: &mut TimedLease,
        keyspace: &KeyspaceName,
        timeout: Duration,
        keeping: ReplyKeeping,
    ) -> Result<Vec<Reply>, RunEnding<OpError>> {
        timed.lease.lengthen(driver.lease_ms());
        loop {
            if timed.lease.is_lost() {
                driver.cancel();
            }
            let locks_primary = driver.primary().is_none();
            let parts = match driver.step() {
                Step::Send(parts) => parts,
                Step::Staged(replies) => return Ok(replies),
                Step::Ended(ending) => return Err(ending),
            };
            let timeout = driver.timeout(timeout);
            let renewal = timed.lease.take_renewal(&parts, timed.now());
            let has_renewal = renewal.is_some();
            let wave = parts.into_iter().chain(renewal);
            let mut results =
                join_all(wave.map(|part| self.send_part(keyspace, part, timeout, keeping))).await;
            if has_renewal && let Some(result) = results.pop() {
                timed.lease.record(result);
            }
            driver.record(results);
            if locks_primary && let Some(primary) = driver.primary() {
                timed.lease.begin(primary.clone(), driver.id(), driver.lease_ms(), timed.now());
            }
        }
    }

    async fn send_part(
        &self,
        keyspace: &KeyspaceName,
        Part { key, commands }: Part,
        timeout: Duration,
        keeping: ReplyKeeping,
    ) -> Result<Vec<Reply>, PartError<OpError>> {
        let request = |rid, issued, retry| {
            ClientRequest::Execute(Box::new(ExecuteRequest {
                keyspace: keyspace.clone(),
                key: key.clone(),
                request: Request { rid, issued, retry, commands: commands.clone(), extension: None },
                read_level: None,
                write_level: None,
            }))
        };
        let bytes = commands.iter().map(Command::payload_bytes).sum();
        let subject = Subject::Linearizable { keyspace, key: &key, is_write: true, keeping };
        let delivery = Delivery { subject, bytes, timeout };
        let span = TraceSpan::new("transaction", keyspace);
        let done = span.instrument(self.execute(delivery, request)).await;
        span.finish(&done, true);
        let error = match done {
            Ok(Outcome::Executed(done)) if done.replies.len() == commands.len() => return Ok(done.replies),
            Ok(_) => {
                let cause = Cause::Unconfirmed("a node sent an unexpected reply".to_owned());
                OpError { maybe_applied: true, acked: 0, needed: 0, cause }
            }
            Err(error) => error,
        };
        Err(PartError { maybe_applied: error.maybe_applied, error })
    }
}
