//! Errors, as `application/problem+json` (RFC 9457).
//!
//! Invariant: only status 504 means that a write may have been applied.

use crate::cause::{Cause, CauseForms};
use crate::store::StoreError;
use anser_model::types::operation::Revision;
use anser_proto::client::Failure;
use anser_proto::consensus::mismatch::Mismatch;
use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::ToSchema;

pub(super) const MEDIA_TYPE: &str = "application/problem+json";
const TYPE_PREFIX: &str = "urn:anser:problem:";

/// The reason why a request did not succeed.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Problem {
    /// The cause, for programs, such as `urn:anser:problem:condition-failed`. Later releases add types.
    pub r#type: String,
    /// The name of the status.
    title: &'static str,
    /// The HTTP status.
    pub status: u16,
    /// The cause and the remedy, for people.
    pub detail: String,
    /// After status 412, the key's current revision, if it exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// The position of the operation that has failed a whole batch, from 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<u32>,
    /// After a refusal of `Anser-First-Sent-At-Ms`, when the request arrived, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    arrived_at_ms: Option<u64>,
    /// True if the key no longer remembers requests of this age, so that further repeats are useless.
    #[serde(skip_serializing_if = "Option::is_none")]
    forgotten: Option<bool>,
}

impl Problem {
    pub fn new(cause: Cause, detail: impl ToString) -> Problem {
        let CauseForms { name, status, .. } = cause.report();
        let title = StatusCode::from_u16(status).ok().and_then(|status| status.canonical_reason());
        Problem {
            r#type: format!("{TYPE_PREFIX}{name}"),
            title: title.unwrap_or_default(),
            status,
            detail: detail.to_string(),
            revision: None,
            operation: None,
            arrived_at_ms: None,
            forgotten: None,
        }
    }

    pub fn invalid(detail: impl ToString) -> Problem {
        Problem::new(Cause::InvalidRequest, detail)
    }

    /// This node cannot take the request now.
    pub fn unavailable(detail: impl ToString) -> Problem {
        Problem::new(Cause::Busy, detail)
    }

    pub fn bug(detail: impl ToString) -> Problem {
        Problem::new(Cause::Internal, detail)
    }

    pub fn too_large(limit: u64) -> Problem {
        Problem::new(
            Cause::ValueTooLarge,
            format!("the value exceeds {limit} bytes (`[limits] max_value`); nothing was changed"),
        )
    }

    pub fn condition_failed(current: Option<Revision>) -> Problem {
        let revision = current.map(|revision| revision.to_string());
        Problem { revision, ..Problem::new(Cause::ConditionFailed, Mismatch(current)) }
    }

    /// The time of an attempt does not fit its arrival.
    pub fn wrong_time(arrived_at_ms: u64, is_repeat: bool) -> Problem {
        let detail = if is_repeat {
            "Anser-First-Sent-At-Ms is ahead of this node's clock; this repeat had no effect, but an earlier \
             attempt may have been applied; repeat it later with the same time"
        } else {
            "the request was delayed, or the client's clock differs from this node's; it had no effect; \
             correct Anser-First-Sent-At-Ms by `arrived_at_ms`"
        };
        Problem { arrived_at_ms: Some(arrived_at_ms), ..Problem::new(Cause::BadClock, detail) }
    }

    /// This problem of an operation, as that of its whole batch.
    pub fn at(self, index: usize) -> Problem {
        let detail = format!("operation {index}: {}", self.detail);
        Problem { detail, operation: u32::try_from(index).ok(), ..self }
    }

    /// This problem of an operation, without the revision that an earlier one has given its key.
    pub fn after_discarded_write(self) -> Problem {
        if self.status != StatusCode::PRECONDITION_FAILED {
            return self;
        }
        let detail =
            "the condition does not hold after the batch's earlier write of the key; nothing was changed";
        Problem::new(Cause::ConditionFailed, detail)
    }

    pub fn has_cause(&self, cause: Cause) -> bool {
        self.r#type.strip_prefix(TYPE_PREFIX) == Some(cause.report().name)
    }

    /// Whether a write may have been applied.
    pub fn is_unknown(&self) -> bool {
        self.status == StatusCode::GATEWAY_TIMEOUT
    }

    /// Whether the same request may succeed later.
    pub fn is_temporary(&self) -> bool {
        self.status == StatusCode::SERVICE_UNAVAILABLE
    }
}

impl From<StoreError> for Problem {
    /// Keeps the error's text, unless its remedy is one for Redis clients.
    fn from(error: StoreError) -> Problem {
        let detail = match &error {
            StoreError::WaitedTooLong => StoreError::Overloaded.to_string(),
            StoreError::Unknown(why) => format!(
                "the write may or may not have been applied: {why}; it can still take effect later, even after \
                 a read that missed it; a repeat is a second write, except within the limits of Idempotency-Key"
            ),
            StoreError::Forgotten => return Problem { forgotten: Some(true), ..Problem::new(error.cause(), error) },
            StoreError::Denied(failure, _) if let Some(Mismatch(current)) = failure.mismatch() => {
                return Problem::condition_failed(current);
            }
            StoreError::Denied(Failure::ValueTooLarge { limit }, _) => return Problem::too_large(*limit),
            StoreError::Denied(Failure::TooManySiblings, _) => {
                "the key has too many siblings; nothing was changed; read it, and write with its Anser-Context"
                    .to_owned()
            }
            StoreError::Denied(Failure::ContextNeeded, _) => {
                "the keyspace rejects blind writes; read the key, and write with its Anser-Context".to_owned()
            }
            StoreError::Denied(Failure::UnmeetableLevel { asked, there }, _) => format!(
                "the consistency level requires {asked} replicas, but the key has {there}; choose a lower level"
            ),
            _ => error.to_string(),
        };
        Problem::new(error.cause(), detail)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, [(header::CONTENT_TYPE, MEDIA_TYPE)], Json(self)).into_response();
        let headers = response.headers_mut();
        if status == StatusCode::SERVICE_UNAVAILABLE {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        } else if status == StatusCode::UNAUTHORIZED {
            headers.insert(
                header::WWW_AUTHENTICATE,
                HeaderValue::from_static(r#"Basic realm="anser", charset="UTF-8""#),
            );
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_proto::objection::Objection;

    #[test]
    fn status_and_type_follow_the_cause_and_not_the_text() {
        let lost_in_old_node = Failure::BadContext(Objection::LostPage.to_string());
        for (failure, status, name) in [
            (Objection::LostPage.into(), 500, "data-lost"),
            (lost_in_old_node, 500, "data-lost"),
            (Objection::TooManyPages { mib: 64 }.into(), 400, "limit-exceeded"),
            (Failure::BadContext("the context was lost".into()), 400, "bad-context"),
            (Failure::BadContext(Mismatch(None).to_string()), 412, "condition-failed"),
            (Failure::TooManySiblings, 409, "too-many-siblings"),
            (Failure::TooOld, 503, "bad-clock"),
        ] {
            let problem = Problem::from(StoreError::Denied(failure, "any text".to_owned()));
            assert_eq!((problem.status, problem.r#type), (status, format!("{TYPE_PREFIX}{name}")));
        }
    }
}
