//! The attempts of a linearizable write that its client may send to several nodes.
//!
//! All attempts carry the time at which the first was sent, and that time defines a period. Invariant (I-33):
//! the first attempt's timestamp lies in the period, however late it arrives. A register checks a repeat
//! against the start of the period, and records it under the end. Whichever attempt it applies, it thus
//! recognizes or refuses all others. The client's clock decides only whether an attempt can succeed.
//!
//! Not one timestamp for all attempts: a busy key refuses one that is a few milliseconds old.

#[cfg(test)]
mod tests;

use super::{Scope, UNEXPECTED_REPLY, Write};
use crate::store::StoreError;
use anser_model::state::register::Request;
use anser_model::token::RevisionToken;
use anser_model::types::operation::{Condition, Reply};
use anser_model::{Hlc, Level, RequestId};
use anser_proto::client::{ContextArg, Failure, PutReceipt, PutReply};
use anser_proto::consensus::mismatch::Mismatch;
use anser_proto::consensus::register::ExecuteReply;
use anser_proto::types::condition::condition_of;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Half the length of the period.
const MARGIN_MS: u64 = 1000;
/// The most by which a first attempt's time may differ from its arrival. The rest of the margin is for its
/// wait for admission.
const CLOCK_ERROR_MAX_MS: u64 = 500;

/// One of the attempts of a write.
#[derive(Clone, Copy, Debug)]
pub struct DatedAttempt {
    /// Whether an earlier attempt may have been applied.
    pub is_repeat: bool,
    /// When the client sent the first attempt, as Unix time by its estimate of the nodes' clock.
    pub first_sent_ms: u64,
}

impl DatedAttempt {
    /// Whether its time is plausible for an attempt that has arrived at `arrived_ms`.
    pub(crate) fn fits_arrival(self, arrived_ms: u64) -> bool {
        let is_ahead = self.first_sent_ms > arrived_ms + CLOCK_ERROR_MAX_MS;
        let is_behind = self.first_sent_ms < arrived_ms.saturating_sub(CLOCK_ERROR_MAX_MS);
        !is_ahead && (self.is_repeat || !is_behind)
    }

    fn period_start_ms(self) -> u64 {
        self.first_sent_ms.saturating_sub(MARGIN_MS)
    }

    fn period_end_ms(self) -> u64 {
        self.first_sent_ms + MARGIN_MS
    }

    /// Makes a request a repeat.
    fn mark(self, request: &mut Request) {
        request.issued = request.issued.min(Hlc::from_ms(self.period_start_ms()));
        request.extension.get_or_insert_default().first_issued_max = Some(Hlc::from_ms(self.period_end_ms()));
    }
}

impl Scope {
    /// The attempt, if the caller repeats its writes.
    pub(super) fn repeat(&self) -> Option<DatedAttempt> {
        self.attempt.filter(|attempt| attempt.is_repeat)
    }

    /// Whether the caller knows that no earlier attempt has been applied.
    pub(super) fn is_first_attempt(&self) -> bool {
        self.attempt.is_some_and(|attempt| !attempt.is_repeat)
    }

    /// Keeps the timestamp of a first attempt within its period.
    pub(super) fn clamp_to_period(&self, issued: Hlc) -> Hlc {
        let Some(attempt) = self.attempt else { return issued };
        issued.clamp(Hlc::from_ms(attempt.period_start_ms() + 1), Hlc::from_ms(attempt.period_end_ms() - 1))
    }

    /// Returns the result of the first attempt, or else applies the write.
    pub(super) async fn repeat_write(
        &self,
        write: &Write,
        condition: Condition,
        shared_id: Option<RequestId>,
        repeat: DatedAttempt,
    ) -> Result<ExecuteReply, StoreError> {
        // A repeat that was recorded under a future time would make its key refuse the writes of other
        // clients, once it is evicted.
        let wait_ms = repeat.period_end_ms().saturating_sub(self.store.now_ms());
        let wait = Duration::from_millis(wait_ms.min(MARGIN_MS + CLOCK_ERROR_MAX_MS));
        if !wait.is_zero() {
            let apply_at = Instant::now() + wait;
            // A busy key would forget the result during the wait. No register applies this timestamp.
            let asking =
                self.send_write(write, condition, shared_id, |request| request.issued = Hlc::default());
            if let Ok(Ok(executed)) = timeout_at(apply_at, asking).await {
                return Ok(executed);
            }
            sleep_until(apply_at).await;
        }
        self.send_write(write, condition, shared_id, |request| repeat.mark(request)).await
    }

    /// Repeats a put as the command that a coordinator would make of it, since a put has no extension.
    pub(super) async fn repeat_put(
        &self,
        write: &Write,
        context: &ContextArg,
        shared_id: Option<RequestId>,
    ) -> Result<PutReply, StoreError> {
        let record = self.store.catalogue().shared_record().ok_or(StoreError::NotReady)?;
        let mac_key = record.mac_keys.first().ok_or(StoreError::NotReady)?;
        let refusal = |failure| StoreError::of_failure(failure, &self.keyspace.name);
        let condition =
            condition_of(context, &record.mac_keys, self.keyspace.id, &write.key).map_err(refusal)?;
        let executed = self.execute_write(write, condition, shared_id).await?;
        let ExecuteReply { replies, replicas, durable, fallbacks, ring_version } = executed;
        let revision = match replies.as_slice() {
            [Reply::Written { revision }] => Some(*revision),
            [Reply::Deleted { .. }] => None,
            [Reply::ConditionFailed { current }] => {
                return Err(refusal(Failure::RevisionMismatch(Mismatch(*current))));
            }
            _ => return Err(StoreError::Unknown(UNEXPECTED_REPLY.to_owned())),
        };
        Ok(PutReply {
            context: RevisionToken(revision).seal(mac_key, self.keyspace.id, &write.key),
            receipt: PutReceipt { replicas, durable, fallbacks, step: ring_version, level: Level::Quorum },
        })
    }
}
