//! Performs the steps of a transaction's [`TransactionDriver`], which makes every decision.

use super::delivery::{Delivery, Subject};
use super::trace::TraceSpan;
use crate::transport::shared::ClientCore;
use anser_model::KeyspaceName;
use anser_model::state::register::Request;
use anser_model::types::operation::{Command, Reply};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::drivers::retry::{Cause, OpError};
use anser_proto::drivers::transaction::{Part, PartError, RunEnding, Step, TransactionDriver};
use futures_util::future::join_all;
use std::time::Duration;

impl ClientCore {
    /// Sends requests until the staged commands have their replies, or the run ends.
    pub async fn drive(
        &self,
        driver: &mut TransactionDriver<OpError>,
        keyspace: &KeyspaceName,
        timeout: Duration,
    ) -> Result<Vec<Reply>, RunEnding<OpError>> {
        loop {
            let parts = match driver.step() {
                Step::Send(parts) => parts,
                Step::Staged(replies) => return Ok(replies),
                Step::Ended(ending) => return Err(ending),
            };
            let timeout = driver.timeout(timeout);
            driver.record(
                join_all(parts.into_iter().map(|part| self.send_part(keyspace, part, timeout))).await,
            );
        }
    }

    async fn send_part(
        &self,
        keyspace: &KeyspaceName,
        Part { key, commands }: Part,
        timeout: Duration,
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
        let subject = Subject::Linearizable { keyspace, key: &key, is_write: true };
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
