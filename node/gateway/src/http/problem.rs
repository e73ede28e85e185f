//! Errors, as `application/problem+json` (RFC 9457).
//!
//! Invariant: only status 504 means that a write may have been applied.

use crate::store::StoreError;
use anser_model::operation::Revision;
use anser_proto::client::Failure;
use anser_proto::mismatch::Mismatch;
use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::ToSchema;

pub(super) const MEDIA_TYPE: &str = "application/problem+json";

/// The reason why a request did not succeed.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Problem {
    /// The name of the status.
    title: &'static str,
    /// The HTTP status.
    status: u16,
    /// The cause and the remedy, for people.
    detail: String,
    /// After status 412, the key's current revision, if it exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<String>,
}

impl Problem {
    pub fn new(status: StatusCode, detail: impl ToString) -> Problem {
        let title = status.canonical_reason().unwrap_or_default();
        Problem { title, status: status.as_u16(), detail: detail.to_string(), revision: None }
    }

    pub fn invalid(detail: impl ToString) -> Problem {
        Problem::new(StatusCode::BAD_REQUEST, detail)
    }

    pub fn unavailable(detail: impl ToString) -> Problem {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail)
    }

    pub fn bug(detail: impl ToString) -> Problem {
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, detail)
    }

    pub fn too_large(limit: u64) -> Problem {
        Problem::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the value exceeds {limit} bytes (`[limits] max_value`); nothing was changed"),
        )
    }

    pub fn condition_failed(current: Option<Revision>) -> Problem {
        let revision = current.map(|revision| revision.to_string());
        Problem { revision, ..Problem::new(StatusCode::PRECONDITION_FAILED, Mismatch(current)) }
    }

    /// Whether the same request may succeed later.
    pub fn is_temporary(&self) -> bool {
        self.status == StatusCode::SERVICE_UNAVAILABLE
    }

    fn of_failure(failure: &Failure, text: String) -> Problem {
        if let Some(Mismatch(current)) = failure.mismatch() {
            return Problem::condition_failed(current);
        }
        match failure {
            Failure::ValueTooLarge { limit } => Problem::too_large(*limit),
            Failure::TooManySiblings => Problem::new(
                StatusCode::CONFLICT,
                "the key has too many siblings; nothing was changed; read it, and write with its Anser-Context",
            ),
            Failure::ContextNeeded => Problem::invalid(
                "the keyspace rejects blind writes; read the key, and write with its Anser-Context",
            ),
            Failure::UnmeetableLevel { asked, there } => Problem::invalid(format!(
                "the consistency level requires {asked} replicas, but the key has {there}; choose a lower level"
            )),
            Failure::BadClock { .. } | Failure::TooOld => Problem::unavailable(text),
            Failure::NotAllowed => Problem::new(StatusCode::FORBIDDEN, text),
            _ => Problem::invalid(text),
        }
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Problem {
        match error {
            StoreError::Unavailable { .. }
            | StoreError::TimedOut { .. }
            | StoreError::Overloaded
            | StoreError::NotReady
            | StoreError::ReplicasNotReady
            | StoreError::DiskFull => Problem::unavailable(error),
            StoreError::WaitedTooLong => Problem::unavailable(StoreError::Overloaded),
            StoreError::Unknown(why) => Problem::new(
                StatusCode::GATEWAY_TIMEOUT,
                format!("the write may or may not have been applied: {why}; read the key to find out"),
            ),
            StoreError::LoginExpired => Problem::new(StatusCode::UNAUTHORIZED, error),
            StoreError::Revoked(_) | StoreError::NoGrant { .. } => Problem::new(StatusCode::FORBIDDEN, error),
            StoreError::Refused(text) => Problem::invalid(text),
            StoreError::Denied(failure, text) => Problem::of_failure(&failure, text),
        }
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
