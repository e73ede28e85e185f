//! Builds a get, put or delete, and converts its result. Both handles and the low-level calls use it.

use super::delivery::{Delivery, Subject};
use super::trace::TraceSpan;
use crate::error::{GetError, PutError};
use crate::options::{Found, Options, ReplyKeeping, Written};
use crate::site::Site;
use crate::transport::shared::ClientCore;
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::{Key, KeyspaceName, Level, VersionBody};
use anser_proto::client::{ClientRequest, ContextArg, GetRequest, Outcome, PutRequest, body_bytes};
use anser_proto::consensus::mismatch::Mismatch;
use anser_proto::drivers::retry::{Cause, OpError};
use std::time::Duration;

/// A failed put or delete.
pub(crate) struct WriteError {
    pub error: PutError,
    /// Set if the context named another revision. The released [`PutError`] has no variant for that.
    pub mismatch: Option<Mismatch>,
    /// Set if the keyspace is full. [`PutError::DiskFull`] cannot name it.
    pub full_keyspace: Option<Box<crate::Error>>,
}

impl WriteError {
    fn of(last: OpError) -> WriteError {
        let mismatch = match &last.cause {
            Cause::Denied(failure) if !last.maybe_applied => failure.mismatch(),
            _ => None,
        };
        let full_keyspace = crate::Error::of_full_keyspace(&last).map(Box::new);
        WriteError { error: PutError::of(last), mismatch, full_keyspace }
    }
}

impl From<PutError> for WriteError {
    fn from(error: PutError) -> WriteError {
        WriteError { error, mismatch: None, full_keyspace: None }
    }
}

impl ClientCore {
    /// Reads all versions of a key. `convert` turns the driver's final error into the caller's type.
    pub async fn read<E: From<GetError>>(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        level: Option<Level>,
        timeout: Duration,
        convert: impl FnOnce(OpError) -> E,
    ) -> Result<(Found, Site), E> {
        let span = TraceSpan::new("get", keyspace);
        let delivery =
            Delivery { subject: Subject::Get(keyspace, key, level), bytes: key.as_bytes().len(), timeout };
        let request =
            |_, _, _| ClientRequest::Get(GetRequest { keyspace: keyspace.clone(), key: key.clone(), level });
        let (done, site) = span.instrument(self.execute_with_site(delivery, request)).await;
        span.finish(&done, false);
        match done.map_err(convert)? {
            Outcome::Get(reply) => {
                self.rotation.carried(reply.versions.iter().map(|version| version.value.len()).sum());
                Ok((Found { versions: reply.versions, context: reply.context, receipt: reply.receipt }, site))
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
        value: VersionBody,
        context: &ContextArg,
        options: Options,
    ) -> Result<(Written, Site), WriteError> {
        let span = match &value {
            VersionBody::Value(bytes) if bytes.len() > VALUE_BYTES_MAX => {
                return Err(PutError::ValueTooLarge { limit: VALUE_BYTES_MAX as u64 }.into());
            }
            VersionBody::Value(bytes) => {
                self.rotation.carried(bytes.len());
                TraceSpan::new("put", keyspace)
            }
            VersionBody::Tombstone => TraceSpan::new("delete", keyspace),
        };
        let is_linearizable = self.view().is_linearizable(keyspace);
        let (subject, bytes) = match is_linearizable {
            true => (
                Subject::Linearizable { keyspace, key, is_write: true, keeping: ReplyKeeping::default() },
                body_bytes(&value),
            ),
            false => (Subject::Put(keyspace, key, options.level), key.as_bytes().len() + body_bytes(&value)),
        };
        let mut last_rid = None;
        let mut expires = None;
        let request = |rid, issued, retry| {
            // A refusal may have corrected the clock. In an available keyspace several attempts can apply, so
            // those with one request ID must agree.
            if is_linearizable || last_rid != Some(rid) {
                expires = options.expiry.map(|expiry| self.clock.expiry_ms(expiry));
                last_rid = Some(rid);
            }
            ClientRequest::Put(Box::new(PutRequest {
                keyspace: keyspace.clone(),
                key: key.clone(),
                rid,
                issued,
                expires,
                body: value.clone(),
                context: context.clone(),
                level: options.level,
                retry,
            }))
        };
        let delivery = Delivery { subject, bytes, timeout: options.timeout };
        let (result, site) = span.instrument(self.execute_with_site(delivery, request)).await;
        span.finish(&result, true);
        match result.map_err(WriteError::of)? {
            Outcome::Put(reply) => Ok((Written { context: reply.context, receipt: reply.receipt }, site)),
            other => {
                Err(PutError::Unknown { acked: 0, needed: 0, why: format!("a node answered {other:?}") }
                    .into())
            }
        }
    }
}
