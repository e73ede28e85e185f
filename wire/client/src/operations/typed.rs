//! Sends typed commands to a keyspace of either mode.
//!
//! Invariant (I-43): an update of an available keyspace is executed at most once. Unless the client knows the
//! keyspace as linearizable, it follows [`UpdateRetries`], which is safe in both modes. If it wrongly takes
//! the keyspace for linearizable, its resends are marked as retries, and the nodes refuse them. The transport
//! never resends a request.

use crate::error::{Error, PutError, Result, unexpected};
use crate::operations::send::Delivery;
use crate::operations::trace::{self, Span};
use crate::operations::versions::old_members;
use crate::options::{Options, TIMEOUT_MAX};
use crate::transport::peer::{OpKind, Peer};
use crate::transport::routing::route;
use crate::transport::shared::Shared;
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::operation::{Command, Reply};
use anser_model::state::register::Request;
use anser_model::{Hlc, Key, KeyspaceName, RequestId};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::register::ExecuteRequest;
use anser_proto::retry::{Attempt, Cause, OpError, Step, UpdateRetries};
use anser_proto::update::{PROBE_PATIENCE, needs_probe};
use anser_proto::{Capability, Role};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long a refused request spends on finding the members that run an older release.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(500);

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
    fn request(&self, rid: RequestId, issued: Hlc, retry: bool) -> ClientRequest {
        ClientRequest::Execute(Box::new(ExecuteRequest {
            keyspace: self.keyspace.clone(),
            key: self.key.clone(),
            request: Request { rid, issued, retry: retry && self.is_write, commands: self.commands.to_vec() },
            read_level: self.options.level,
            write_level: self.options.level,
        }))
    }
}

impl Shared {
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
        let span = Span::new("execute", keyspace);
        let done = span.instrument(self.deliver(&request)).await;
        span.finish(&done, is_write);
        match done {
            Ok(Outcome::Executed(done)) if done.replies.len() == commands.len() => Ok(done.replies),
            Ok(other) => Err(unexpected(&other, is_write)),
            Err(last) => Err(Box::pin(self.explain(last, &request)).await),
        }
    }

    async fn deliver(&self, request: &Commands<'_>) -> Result<Outcome, OpError> {
        let Commands { keyspace, key, bytes, is_write, .. } = *request;
        let started = Instant::now();
        let mut timeout = request.options.timeout.min(TIMEOUT_MAX);
        if !self.view().is_linearizable(keyspace) {
            match self.send_to_executor(request, timeout).await {
                // The keyspace is linearizable after all, and wants another timestamp.
                Err(OpError {
                    maybe_applied: false,
                    cause: Cause::Denied(Failure::BadClock { .. } | Failure::TooOld),
                    ..
                }) => timeout = timeout.saturating_sub(started.elapsed()),
                done => return done,
            }
        }
        let kind = if is_write { OpKind::Write } else { OpKind::Read };
        let attempt = |rid, issued, retry| request.request(rid, issued, retry);
        Box::pin(self.send_to_proposer(Delivery { keyspace, key, bytes, kind, timeout }, attempt)).await
    }

    /// The I/O shell around [`UpdateRetries`]. Executors rank like proposers; any replica can serve a read.
    async fn send_to_executor(&self, request: &Commands<'_>, timeout: Duration) -> Result<Outcome, OpError> {
        let Commands { keyspace, key, bytes, is_write, .. } = *request;
        self.used.store(true, Ordering::Relaxed);
        let _in_flight = self.rotation.track();
        let started = Instant::now();
        let run = self.rotation.next_run();
        let mut random = self.random();
        let left = || timeout.saturating_sub(started.elapsed());
        let (kind, order) = match is_write {
            true => (OpKind::Write, route::proposer_order(&self.view(), keyspace, key, run)),
            false => route::get_order(&self.view(), keyspace, key, run, &mut random),
        };
        let mut retries = UpdateRetries::new(order.len(), bytes, !is_write);
        let issued = self.clock.stamp();
        let rid = self.request_ids(1);
        let mut patience = PROBE_PATIENCE;
        let result = loop {
            let (peer, slice) = match retries.next(left(), random.f64()) {
                Step::Try { candidate, slice, .. } => (order.get(candidate), slice),
                Step::Wait(wait) => {
                    tokio::time::sleep(wait).await;
                    continue;
                }
                Step::Reissue { .. } => continue,
                Step::GiveUp(error) => break Err(self.give_up(error, &order)),
            };
            let Some(peer) = peer else { continue };
            self.attempts.fetch_add(1, Ordering::Relaxed);
            let mut checked = self.prepare(peer, kind, slice, left()).await;
            if is_write && checked.is_ok() && needs_probe(peer.updates(), peer.silence()) {
                checked = self.probe(peer, request, &mut patience, left()).await.and(checked);
            }
            let answer = match checked {
                Err(answer) => answer,
                Ok(slot) => {
                    let _update = is_write.then(|| peer.track_update());
                    let attempt = request.request(rid, issued, false);
                    self.call((peer, slot), attempt, issued, kind, slice.min(left()), left()).await
                }
            };
            trace::attempt(peer, &answer);
            if peer.failures() > 0 {
                self.wake_monitor.notify_one();
            }
            if let Some(outcome) = retries.record(answer) {
                break Ok(outcome);
            }
        };
        self.refused.fetch_add(retries.refused(), Ordering::Relaxed);
        result.inspect(|outcome| self.note_ring_version(outcome))
    }

    /// Checks that a node is running, since an update that is sent to a crashed one ends as unknown. Each
    /// silent node doubles `patience`, so that distant or slow nodes are eventually used.
    async fn probe(
        &self,
        peer: &Arc<Peer>,
        request: &Commands<'_>,
        patience: &mut Duration,
        left: Duration,
    ) -> Result<(), Attempt> {
        let probe = ExecuteRequest::probe(request.keyspace.clone(), request.key.clone());
        let probe = ClientRequest::Execute(Box::new(probe));
        let wait = *patience + peer.latency(OpKind::Read);
        match self.send(peer, Role::Coordinator, probe, wait.min(left)).await {
            Attempt::Done(_) => Ok(()),
            Attempt::Unknown { .. } => {
                *patience = patience.saturating_mul(2).min(TIMEOUT_MAX);
                Err(Attempt::NotSent)
            }
            refusal @ (Attempt::NotSent
            | Attempt::Overloaded
            | Attempt::NotReady
            | Attempt::Unavailable { .. }
            | Attempt::Denied(_)) => Err(refusal),
        }
    }

    /// Converts the final error. Nodes refuse updates as not ready until every member supports them.
    async fn explain(&self, last: OpError, request: &Commands<'_>) -> Error {
        let Commands { keyspace, commands, is_write, .. } = *request;
        let is_definite = !(is_write && last.maybe_applied);
        match &last.cause {
            Cause::Denied(Failure::SupersedeNeeded) if is_definite => {
                return Error::supersede_needed(keyspace);
            }
            Cause::Denied(Failure::NotLinearizable) if is_definite => {
                return match commands.iter().any(Command::needs_register) {
                    true => Error::not_linearizable(keyspace),
                    false => Error::types_unsupported(&self.members_without_types().await),
                };
            }
            Cause::NotReady if is_definite => {
                let old = self.members_without_types().await;
                if !old.is_empty() {
                    return Error::types_unsupported(&old);
                }
            }
            _ => {}
        }
        if is_write { Error::of_update(PutError::of(last), keyspace) } else { Error::of_read(last, keyspace) }
    }

    /// The names of the members that are not known to support typed commands; none if no node replies.
    async fn members_without_types(&self) -> Vec<String> {
        let old = tokio::time::timeout(SURVEY_TIMEOUT, old_members(self, Capability::Types)).await;
        let old = old.ok().and_then(Result::ok).unwrap_or_default();
        let view = self.view();
        old.iter().filter_map(|node| view.record.entry(node)).map(|entry| entry.name.to_string()).collect()
    }
}
