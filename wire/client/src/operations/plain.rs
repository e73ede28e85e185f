//! Executes one read or write of a key: routing, timestamps and request IDs. Both [`KeyspaceHandle`]s and
//! the calls of [`Client`](crate::Client) use it.
//!
//! Invariant: a write that a node may have accepted is recorded in the clock, even if its caller cancels it.
//!
//! [`KeyspaceHandle`]: crate::KeyspaceHandle

use crate::error::{GetError, PutError};
use crate::operations::send::Delivery;
use crate::operations::trace::Span;
use crate::options::{Found, Options, Written};
use crate::transport::clock::Clock;
use crate::transport::peer::OpKind;
use crate::transport::routing::route;
use crate::transport::shared::Shared;
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::{Body as Value, Hlc, Key, KeyspaceName, Level, RequestId};
use anser_proto::client::{ClientRequest, ContextArg, Failure, GetRequest, Outcome, PutRequest, body_bytes};
use anser_proto::retry::{Cause, OpError};
use anser_proto::{Body, Role};
use std::time::{Duration, Instant};

/// Most reissues of a write whose timestamp was rejected. The first corrects a clock that runs ahead; the
/// corrected timestamp may then be behind the version that it must supersede.
const REISSUES_MAX: u32 = 2;

/// The parts of a write that are the same in every reissue.
struct Write<'a> {
    keyspace: &'a KeyspaceName,
    key: &'a Key,
    value: Value,
    context: &'a ContextArg,
    options: Options,
}

impl Write<'_> {
    fn request(&self, rid: RequestId, issued: Hlc, expires: Option<u64>, retry: bool) -> ClientRequest {
        ClientRequest::Put(Box::new(PutRequest {
            keyspace: self.keyspace.clone(),
            key: self.key.clone(),
            rid,
            issued,
            expires,
            body: self.value.clone(),
            context: self.context.clone(),
            level: self.options.level,
            retry,
        }))
    }
}

/// Records a write's timestamp as possibly accepted when dropped, unless it was taken out.
pub(crate) struct Issued<'a>(pub &'a Clock, pub Option<Hlc>);

impl Drop for Issued<'_> {
    fn drop(&mut self) {
        if let Some(stamp) = self.1 {
            self.0.note_accepted(stamp);
        }
    }
}

impl Shared {
    /// Reads all versions of a key. `convert` turns the retry policy's final error into the caller's type.
    pub async fn read<E: From<GetError>>(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        level: Option<Level>,
        timeout: Duration,
        convert: impl FnOnce(OpError) -> E,
    ) -> Result<Found, E> {
        let span = Span::new("get", keyspace);
        let run = self.rotation.next_run();
        let (kind, order) = route::get_order(&self.view(), keyspace, key, run, &mut self.random());
        let request = || GetRequest { keyspace: keyspace.clone(), key: key.clone(), level };
        let body = |_retry| Body::Client(ClientRequest::Get(request()));
        let done = span.instrument(self.execute(&order, Role::Coordinator, body, timeout, Some(kind))).await;
        span.finish(&done, false);
        match done.map_err(convert)? {
            Outcome::Get(reply) => {
                self.rotation.carried(reply.versions.iter().map(|version| version.value.len()).sum());
                Ok(Found { versions: reply.versions, context: reply.context, receipt: reply.receipt })
            }
            other => Err(GetError::Nonsense(format!("{other:?}")).into()),
        }
    }

    /// Executes a put or delete. The keyspace's mode selects only the route and the timing of retries, so an
    /// outdated one is harmless.
    pub async fn write(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        value: Value,
        context: &ContextArg,
        options: Options,
    ) -> Result<Written, PutError> {
        let span = match &value {
            Value::Value(bytes) if bytes.len() > VALUE_BYTES_MAX => {
                return Err(PutError::ValueTooLarge { limit: VALUE_BYTES_MAX as u64 });
            }
            Value::Value(bytes) => {
                self.rotation.carried(bytes.len());
                Span::new("put", keyspace)
            }
            Value::Tombstone => Span::new("delete", keyspace),
        };
        let write = Write { keyspace, key, value, context, options };
        let result = if self.view().is_linearizable(keyspace) {
            // Boxed, so that it does not enlarge the future of every write.
            span.instrument(Box::pin(self.write_to_proposer(&write))).await
        } else {
            span.instrument(self.write_to_minter(&write)).await
        };
        span.finish(&result, true);
        match result.map_err(PutError::of)? {
            Outcome::Put(reply) => Ok(Written { context: reply.context, receipt: reply.receipt }),
            other => {
                Err(PutError::Unknown { acked: 0, needed: 0, why: format!("a node answered {other:?}") })
            }
        }
    }

    async fn write_to_proposer(&self, write: &Write<'_>) -> Result<Outcome, OpError> {
        let Write { keyspace, key, ref value, options, .. } = *write;
        let bytes = body_bytes(value);
        let kind = OpKind::Write;
        let timeout = options.timeout;
        // Computed for each attempt, since a refusal may have corrected the clock. Only one attempt applies.
        let expires = || options.expiry.map(|expiry| self.clock.expiry_ms(expiry));
        let request = |rid, issued, retry| write.request(rid, issued, expires(), retry);
        self.send_to_proposer(Delivery { keyspace, key, bytes, kind, timeout }, request).await
    }

    /// If a node rejects the timestamp, the write is reissued under a new request ID.
    async fn write_to_minter(&self, write: &Write<'_>) -> Result<Outcome, OpError> {
        let started = Instant::now();
        let timeout = write.options.timeout;
        let mut issued = self.clock.stamp();
        let mut result = self.write_once(write, issued, timeout).await;
        for _ in 0..REISSUES_MAX {
            let Err(OpError { maybe_applied: false, cause: Cause::Denied(failure), .. }) = &result else {
                break;
            };
            let (restamped, wait) = match failure {
                Failure::BadClock { node_ms } => self.clock.reissue(issued, Some(*node_ms)),
                Failure::TooOld => self.clock.reissue(issued, None),
                _ => break,
            };
            let left = timeout.saturating_sub(started.elapsed() + wait);
            if left.is_zero() {
                break;
            }
            tokio::time::sleep(wait).await;
            issued = restamped;
            result = self.write_once(write, issued, left).await;
        }
        result
    }

    async fn write_once(
        &self,
        write: &Write<'_>,
        issued: Hlc,
        timeout: Duration,
    ) -> Result<Outcome, OpError> {
        let Write { keyspace, key, options, .. } = *write;
        // Reserve all candidate IDs in one step, right after the timestamp: nodes infer a wrong clock if IDs
        // and timestamps are in different orders.
        let first = self.request_ids(route::REQUEST_IDS_MAX);
        let (rid, order) = route::put_order(&self.view(), keyspace, key, self.rotation.next_run(), first);
        let expires = options.expiry.map(|expiry| self.clock.expiry_ms(expiry));
        let body = |retry| Body::Client(write.request(rid, issued, expires, retry));
        let mut accepted = Issued(&self.clock, Some(issued));
        let done = self.execute(&order, Role::Coordinator, body, timeout, Some(OpKind::Write)).await;
        accepted.1.take_if(|_| done.as_ref().is_err_and(|error| !error.maybe_applied));
        done
    }
}
