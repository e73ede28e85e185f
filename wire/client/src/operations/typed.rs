//! Sends typed commands to a keyspace of either mode.
//!
//! Invariant (I-43): an update of an available keyspace is executed at most once. Unless the client knows the
//! keyspace as linearizable, it sends [`Subject::Update`], which is safe in both modes. If it wrongly takes
//! the keyspace for linearizable, its resends are marked as retries, and the nodes refuse them. The transport
//! never resends a request.
//!
//! Only [`Subject::Linearizable`] has its reply kept (I-320), so a pop tries that first while the mode is not
//! known. An available keyspace refuses it without effect.

use crate::error::{Error, PutError, Result, unexpected};
use crate::operations::delivery::{Delivery, Subject};
use crate::operations::trace::TraceSpan;
use crate::options::{Options, TIMEOUT_MAX};
use crate::transport::shared::ClientCore;
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::state::register::{Request, hands_over_data};
use anser_model::types::operation::{Command, Reply};
use anser_model::{Hlc, Key, KeyspaceName, RequestId};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::drivers::retry::{Cause, OpError};
use std::time::Instant;

/// The parts of a request that are the same in every attempt.
struct Commands<'a> {
    keyspace: &'a KeyspaceName,
    key: &'a Key,
    commands: &'a [Command],
    options: Options,
    bytes: usize,
    is_write: bool,
}

impl Commands<'_> {
    /// The subject in an available keyspace.
    fn subject(&self) -> Subject<'_> {
        if self.is_write {
            Subject::Update(self.keyspace, self.key, self.options.level)
        } else {
            Subject::Query(self.keyspace, self.key, self.options.level)
        }
    }

    /// Converts the final error.
    fn explain(&self, last: OpError) -> Error {
        let Commands { keyspace, is_write, .. } = *self;
        let is_definite = !(is_write && last.maybe_applied);
        match last.cause {
            Cause::Denied(Failure::SupersedeNeeded) if is_definite => Error::supersede_needed(keyspace),
            Cause::Denied(Failure::NotLinearizable) if is_definite => Error::not_linearizable(keyspace),
            Cause::Denied(ref failure) if is_definite && failure.is_data_loss() => Error::data_lost(),
            _ if let Some(error) = Error::of_full_keyspace(&last) => error,
            _ if is_write => Error::of_update(PutError::of(last), keyspace),
            _ => Error::of_read(last, keyspace),
        }
    }

    fn request(&self, rid: RequestId, issued: Hlc, retry: bool) -> ClientRequest {
        ClientRequest::Execute(Box::new(ExecuteRequest {
            keyspace: self.keyspace.clone(),
            key: self.key.clone(),
            request: Request {
                rid,
                issued,
                retry: retry && self.is_write,
                commands: self.commands.to_vec(),
                extension: None,
            },
            read_level: self.options.level,
            write_level: self.options.level,
        }))
    }
}

impl ClientCore {
    /// Runs commands on one key in one step, and returns a reply for each.
    pub async fn run_typed(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        commands: &[Command],
        options: Options,
    ) -> Result<Vec<Reply>> {
        let bytes = commands.iter().map(Command::payload_bytes).sum();
        if bytes > VALUE_BYTES_MAX {
            return Err(PutError::ValueTooLarge { limit: VALUE_BYTES_MAX as u64 }.into());
        }
        let is_write = !commands.iter().all(Command::is_read);
        let request = Commands { keyspace, key, commands, options, bytes, is_write };
        let span = TraceSpan::new("execute", keyspace);
        let done = span.instrument(self.deliver(&request)).await;
        span.finish(&done, is_write);
        match done {
            Ok(Outcome::Executed(done)) if done.replies.len() == commands.len() => Ok(done.replies),
            Ok(other) => Err(unexpected(&other, is_write)),
            Err(last) => Err(self.explain_site(request.subject(), request.explain(last))),
        }
    }

    async fn deliver(&self, request: &Commands<'_>) -> Result<Outcome, OpError> {
        let Commands { keyspace, key, bytes, is_write, .. } = *request;
        let started = Instant::now();
        let full_timeout = request.options.timeout.min(TIMEOUT_MAX);
        let mut timeout = full_timeout;
        let attempt = |rid, issued, retry| request.request(rid, issued, retry);
        let linearizable =
            Subject::Linearizable { keyspace, key, is_write, keeping: request.options.keeping() };
        if !self.view().is_linearizable(keyspace) {
            if hands_over_data(request.commands) && self.view().lacks_mode_of(keyspace) {
                // Boxed, so that it does not enlarge the future of every request.
                match Box::pin(self.execute(Delivery { subject: linearizable, bytes, timeout }, attempt))
                    .await
                {
                    Err(OpError {
                        maybe_applied: false,
                        cause: Cause::Denied(Failure::NotLinearizable),
                        ..
                    }) => timeout = full_timeout.saturating_sub(started.elapsed()),
                    done => return done,
                }
            }
            let subject = request.subject();
            match self.execute(Delivery { subject, bytes, timeout }, attempt).await {
                // The keyspace is linearizable after all, and wants another timestamp.
                Err(OpError {
                    maybe_applied: false,
                    cause: Cause::Denied(Failure::BadClock { .. } | Failure::TooOld),
                    ..
                }) => timeout = full_timeout.saturating_sub(started.elapsed()),
                done => return done,
            }
        }
        self.execute(Delivery { subject: linearizable, bytes, timeout }, attempt).await
    }
}
