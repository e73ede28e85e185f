//! The repeat of a linearizable write whose first attempt went to any node, at a time that the client gives.
//!
//! That attempt's timestamp is only known to lie in a period. Invariant (I-33): a register checks the repeat
//! against the start of the period, and records it under the end. Whichever attempt it applies, it thus
//! recognizes or refuses all others.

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

/// Covers the requests' ways to their nodes, and the difference between the nodes' clocks.
const MARGIN_MS: u64 = 1000;
/// The part of that margin by which a first attempt's timestamp may follow its arrival. A busy key refuses
/// old timestamps, so a write that has waited for admission needs some.
const WAIT_MARGIN_MS: u64 = 500;

/// The first attempt of a write that its client now repeats.
#[derive(Clone, Copy, Debug)]
pub struct RepeatedAttempt {
    /// When the client began to send it, as Unix time by this node's clock.
    pub sent_at_ms: u64,
}

impl RepeatedAttempt {
    /// The time until the end of its period. A repeat that was recorded under a future time would make its
    /// key refuse the writes of other clients, once it is evicted.
    fn time_until_latest(self, now_ms: u64) -> Duration {
        Duration::from_millis(self.sent_at_ms.saturating_add(MARGIN_MS).saturating_sub(now_ms).min(MARGIN_MS))
    }

    /// Makes a request the repeat of this attempt.
    fn mark(self, request: &mut Request) {
        let earliest = Hlc::from_ms(self.sent_at_ms.saturating_sub(MARGIN_MS));
        let latest = Hlc::from_ms(self.sent_at_ms.saturating_add(MARGIN_MS));
        request.issued = request.issued.min(earliest);
        request.extension.get_or_insert_default().first_issued_max = Some(latest);
    }
}

impl Scope {
    /// Keeps the timestamp of a write within the period that a repeat assumes, however long the write has
    /// waited at this node.
    pub(super) fn limit_to_arrival(&self, issued: Hlc) -> Hlc {
        self.arrived_ms.map_or(issued, |arrived_ms| issued.min(Hlc::from_ms(arrived_ms + WAIT_MARGIN_MS)))
    }

    /// Returns the result of the first attempt, or else applies the write.
    pub(super) async fn repeat_write(
        &self,
        write: &Write,
        condition: Condition,
        shared_id: Option<RequestId>,
        first_attempt: RepeatedAttempt,
    ) -> Result<ExecuteReply, StoreError> {
        let wait = first_attempt.time_until_latest(self.store.now_ms());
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
        self.send_write(write, condition, shared_id, |request| first_attempt.mark(request)).await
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
