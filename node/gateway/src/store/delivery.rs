//! The properties of a request that decide its time limits, its repetitions and its errors.

use super::{ClientPresence, Keyspace, Persistence, StoreError};
use crate::auth::Caller;
use anser_model::types::operation::Command;
use anser_model::{Hlc, Key, RequestId};
use anser_proto::Tick;
use anser_proto::drivers::retry::{Attempt, OpError, RetryDriver, RetryKind};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::Instant;

/// The additional time for each MiB of a request.
const DEADLINE_MS_PER_MIB: u64 = 250;

/// The identity and the start of a request.
#[derive(Clone, Copy)]
pub(super) struct RequestStart {
    pub rid: RequestId,
    pub issued: Hlc,
    pub at: Tick,
}

/// The properties of a request that its attempts depend on.
pub(super) struct StoreDelivery<'a> {
    pub caller: &'a Caller,
    pub keyspace: &'a Keyspace,
    pub is_write: bool,
    pub bytes: usize,
    /// The end of the wait for admission; `None` for a part of a transaction that has been admitted.
    pub start_by: Option<Instant>,
    /// Whether the request is a plain put or delete, instead of commands.
    pub is_put: bool,
    /// Whether another node may have applied the write under the same request ID.
    pub may_be_repeat: bool,
    /// `None` for the default.
    pub timeout: Option<Duration>,
    /// `None` if a write in doubt ends at its timeout.
    pub persistence: Option<Persistence<'a>>,
    /// The key whose register keeps the reply until it is confirmed, if any does.
    pub kept_by: Option<&'a Key>,
    /// Whether the request is a step of a move between keys.
    pub is_move: bool,
    /// Whether it only settles a request that was authorized. It then outlasts the password or certificate,
    /// since the other clients of its batch may depend on it.
    pub is_settling: Cell<bool>,
    /// The result of a first attempt that was [sent at once](super::first_attempt).
    pub failed: Option<Box<(RequestStart, Attempt)>>,
}

impl<'a> StoreDelivery<'a> {
    /// The properties of a request of commands.
    pub(super) fn of(
        caller: &'a Caller,
        keyspace: &'a Keyspace,
        key: &Key,
        commands: &[Command],
        start_by: Instant,
        persistence: Persistence<'a>,
    ) -> StoreDelivery<'a> {
        let is_write = !commands.iter().all(Command::is_read);
        let bytes = key.as_bytes().len() + commands.iter().map(Command::payload_bytes).sum::<usize>();
        let read = StoreDelivery::read(caller, keyspace, Some(start_by));
        StoreDelivery {
            is_write,
            bytes,
            persistence: Some(persistence),
            is_move: persistence.is_move,
            is_settling: Cell::new(persistence.is_settling),
            ..read
        }
    }

    /// The properties of a small read.
    pub(super) fn read(
        caller: &'a Caller,
        keyspace: &'a Keyspace,
        start_by: Option<Instant>,
    ) -> StoreDelivery<'a> {
        StoreDelivery {
            caller,
            keyspace,
            is_write: false,
            bytes: 0,
            start_by,
            is_put: false,
            may_be_repeat: false,
            timeout: None,
            persistence: None,
            kept_by: None,
            is_move: false,
            is_settling: Cell::new(false),
            failed: None,
        }
    }

    pub(super) fn kind(&self) -> RetryKind {
        match (self.keyspace.is_linearizable, self.is_write) {
            (true, _) => RetryKind::Linearizable,
            (false, true) if self.is_put => RetryKind::Put,
            (false, true) => RetryKind::Update,
            (false, false) => RetryKind::Read,
        }
    }

    /// The request's own timeout in whole milliseconds, or else `default` plus its transfer time.
    pub(super) fn timeout_or(&self, default: Duration) -> Duration {
        match self.timeout {
            Some(timeout) => Duration::from_millis(timeout.as_millis() as u64),
            None => default + transfer_time(self.bytes),
        }
    }

    /// The time from now on in which the request is repeated if it is in doubt.
    pub(super) fn persistence_time(&self) -> Duration {
        match self.persistence {
            Some(Persistence { until, .. }) if self.is_write && self.keyspace.is_linearizable => {
                (until + transfer_time(self.bytes)).saturating_duration_since(Instant::now())
            }
            _ => Duration::ZERO,
        }
    }

    pub(super) fn error(&self, error: OpError) -> StoreError {
        StoreError::of(error, self.is_write, &self.keyspace.name)
    }

    /// The error of an attempt that was not sent. An earlier attempt of a `retry` may have been applied.
    pub(super) fn refusal(&self, error: StoreError, retry: bool) -> StoreError {
        if retry && self.is_write { StoreError::Unknown(error.to_string()) } else { error }
    }

    /// Whether a client waits for a reply that its register keeps, or for a patient write.
    pub(super) fn is_awaited(&self, driver: &RetryDriver) -> bool {
        self.persistence.is_some_and(|persistence| {
            (persistence.is_patient || driver.awaits_kept_reply()) && persistence.is_awaited()
        })
    }

    pub(super) fn presence(&self) -> ClientPresence {
        let presence = self.persistence.and_then(|persistence| persistence.presence);
        presence.map_or(ClientPresence::Unknown, |presence| presence())
    }

    pub(super) fn is_abandoned(&self, driver: &RetryDriver) -> bool {
        self.persistence.is_some_and(Persistence::is_abandoned) && !self.is_awaited(driver)
    }
}

/// The additional time that `bytes` of data may take.
pub(crate) fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis(DEADLINE_MS_PER_MIB * (bytes >> 20) as u64)
}
