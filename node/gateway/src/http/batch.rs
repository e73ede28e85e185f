//! `POST /v1/batch/KEYSPACE`: many gets, puts and deletes in one request, optionally as one transaction.
//!
//! Invariant: no operation starts before all of them are validated and authorized. From then on, only an
//! atomic batch can fail as a whole; any other has a result for each operation.
//!
//! | module | part |
//! |---|---|
//! | `document`, `operation` | the request's JSON, and its validation |
//! | `independent`, `atomic` | the two ways to run the operations |
//! | `pace` | the operations that may run at once, and until when they may start |
//! | `read_window` | the gets that may run at once |
//! | `results` | the response and its memory |

mod atomic;
mod document;
mod independent;
mod operation;
mod pace;
mod read_window;
mod results;
#[cfg(test)]
mod tests;

use super::buffers::Buffers;
use super::call::ApiCall;
use super::expiry::EXPIRES_AT;
use super::json_text::JsonBody;
use super::keys::{CONTEXT, idempotency_header};
use super::openapi::{AttemptHeader, AttemptOption, BatchIdempotencyHeader, KeyspacePath, RequestOptions};
use super::problem::Problem;
use crate::cause::Cause;
use crate::store::Scope;
use anser_model::ring::Permission;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use document::BatchJson;
use operation::BatchOperation;
use pace::Pace;
use results::{BatchResults, ResultsJson};
use ring::digest::{SHA256, digest};
use tokio_util::sync::CancellationToken;

/// The size limit of a request's body.
const BODY_BYTES_MAX: usize = 16 << 20;

/// Run a batch
///
/// The operations on one key run in their order, and those on different keys concurrently. Unless the batch
/// is atomic, each succeeds or fails alone. An invalid batch changes nothing.
#[utoipa::path(
    post,
    path = "/v1/batch/{keyspace}",
    tag = "batches",
    params(KeyspacePath, RequestOptions, BatchIdempotencyHeader, AttemptOption, AttemptHeader),
    request_body(content = BatchJson, content_type = "application/json"),
    responses(
        (status = 200, description = "The batch has run. Check the status of each result.", body = ResultsJson),
        (status = 408, description = "The body arrived too slowly."),
        (status = 412, description = "A condition of an atomic batch does not hold. Nothing changed."),
        (status = 413, description = "The body or a value is too large. Nothing changed."),
        (status = 504, description = "All writes of an atomic batch may have been applied, or none."),
    ),
)]
pub(super) async fn run_batch(call: ApiCall) -> Result<Response, Problem> {
    let ApiCall { api, scope, query, headers, body, .. } = call;
    query.finish()?;
    check_headers(&headers)?;
    let content = run(&scope, &api.buffers, &api.stopping, idempotency_header(&headers)?, body).await?;
    Ok(content.into_response().await)
}

/// Returns the body of the response.
async fn run(
    scope: &Scope,
    buffers: &Buffers,
    stopping: &CancellationToken,
    idempotency_key: Option<&str>,
    body: Body,
) -> Result<JsonBody, Problem> {
    let (content, charge) = buffers.read(body, BODY_BYTES_MAX, too_large).await?;
    let pace = Pace::start(scope, stopping);
    // The same key with another body names another request.
    let identity =
        idempotency_key.map(|key| format!("{key}\nbatch {}", STANDARD.encode(digest(&SHA256, &content))));
    let BatchJson { atomic: is_atomic, operations } = BatchJson::parse(&content)?;
    drop(content);
    if is_atomic {
        scope.store.check_transaction(&scope.caller, &scope.keyspace)?;
        if identity.is_some() {
            return Err(Problem::invalid(
                "Idempotency-Key: an atomic batch does not support it; give an operation if_revision or \
                 if_absent instead, so that a repeat fails with 412",
            ));
        }
    }
    let validate =
        |(index, json)| BatchOperation::new(scope, index, json).map_err(|problem| problem.at(index));
    let operations: Vec<BatchOperation> =
        operations.into_iter().enumerate().map(validate).collect::<Result<_, _>>()?;
    if operations.iter().any(BatchOperation::is_write) {
        scope.store.authorize(&scope.caller, &scope.keyspace.name, Permission::Write)?;
    }
    let results = BatchResults::new(charge, operations.len())?;
    if is_atomic {
        atomic::run(scope, &pace, &operations, &results).await?;
    } else {
        independent::run(scope, &pace, &operations, identity.as_deref(), &results).await;
    }
    Ok(results.into_body())
}

fn check_headers(headers: &HeaderMap) -> Result<(), Problem> {
    for name in [&header::IF_MATCH, &header::IF_NONE_MATCH, &CONTEXT, &EXPIRES_AT] {
        if headers.contains_key(name) {
            return Err(Problem::invalid(format!("{name}: a batch takes this as a field of each operation")));
        }
    }
    // With no other media type can an HTML form send JSON, and old browsers send forms without `Origin`.
    let is_text =
        |media_type: &HeaderValue| media_type.as_bytes().to_ascii_lowercase().starts_with(b"text/plain");
    if headers.get(header::CONTENT_TYPE).is_some_and(is_text) {
        return Err(Problem::invalid("Content-Type: send a batch as application/json"));
    }
    Ok(())
}

fn too_large() -> Problem {
    let detail = format!(
        "the batch exceeds {} MiB; nothing was changed; split it, or write a large value with PUT",
        BODY_BYTES_MAX >> 20
    );
    Problem::new(Cause::ValueTooLarge, detail)
}
