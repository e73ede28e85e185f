//! Reads, writes and deletes one key.

use super::buffers::Buffers;
use super::call::ApiCall;
use super::documents::{FoundJson, WrittenJson, revision_of};
use super::etags::{Tags, etag};
use super::expiry::{EXPIRES_AT, RequestedExpiry};
use super::headers::{IDEMPOTENCY_KEY, single_header};
use super::json_text::JsonBody;
use super::json_writer::{JsonWriter, value_bytes};
use super::openapi::{
    AttemptHeader, AttemptOption, ConditionHeaders, ContextHeader, ExpiryHeader, ExpiryOption,
    IdempotencyHeader, KeyPath, RawValue, RequestOptions,
};
use super::problem::Problem;
use crate::cause::Cause;
use crate::store::{Scope, StoreError, Write};
use anser_model::token::RevisionToken;
use anser_model::types::operation::{Condition, Reply, Revision};
use anser_model::{Level, VersionBody};
use anser_proto::client::{ContextArg, GetReply, PutReceipt, PutReply, ShownVersion};
use anser_proto::consensus::register::ExecuteReply;
use anser_proto::replace;
use axum::Json;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;

pub(super) static CONTEXT: HeaderName = HeaderName::from_static("anser-context");
const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;

/// The versions that a write supersedes.
enum Guard {
    Context(ContextArg),
    /// `If-Match`.
    Matching(Tags),
    /// `If-None-Match: *`.
    Absent,
}

/// Read a key
///
/// A map, set, sorted set, list or stream is returned as JSON text. Many HTTP libraries take status 300 for a
/// success, so either check for it, or read `/v1/entry/{keyspace}/{key}`.
#[utoipa::path(
    get,
    path = "/v1/kv/{keyspace}/{key}",
    tag = "keys",
    params(KeyPath, RequestOptions, ConditionHeaders),
    responses(
        (
            status = 200,
            description = "The value. Its media type is `text/plain` if it is UTF-8.",
            // A generator of clients takes the first entry, and would corrupt bytes that it decodes as text.
            content((RawValue = "application/octet-stream"), (RawValue = "text/plain")),
            headers(
                ("Anser-Context" = String, description = "The causal context; also sent with 300 and 404."),
                ("Anser-Expires-At-Ms" = u64, description = "The Unix time at which the value expires, if any."),
                ("ETag" = String, description = "The revision, in a linearizable keyspace."),
            ),
        ),
        (status = 300, description = "The key has siblings.", body = FoundJson),
        (status = 304, description = "The key matches `If-None-Match`."),
        (status = 404, description = "The key does not exist."),
        (status = 412, description = "The key does not match `If-Match`."),
    ),
)]
pub(super) async fn get_key(call: ApiCall) -> Result<Response, Problem> {
    let key = call.key()?;
    let required = tags(&call, &header::IF_MATCH)?;
    let excluded = tags(&call, &header::IF_NONE_MATCH)?;
    let ApiCall { api, scope, query, .. } = call;
    query.finish()?;
    let GetReply { versions, context, receipt } = scope.get(&key).await?;
    let revision = revision_of(&versions).map(Revision);
    let matches = |tags: &Tags| revision.is_some_and(|revision| tags.matches(revision));
    let mut response = match versions.as_slice() {
        [] => Problem::new(Cause::KeyNotFound, "the key does not exist").into_response(),
        _ if required.is_some_and(|tags| !matches(&tags)) => {
            Problem::condition_failed(revision).into_response()
        }
        _ if excluded.is_some_and(|tags| matches(&tags)) => StatusCode::NOT_MODIFIED.into_response(),
        [version] => {
            let value = api.buffers.hold(version.value.clone())?;
            let is_text = std::str::from_utf8(&value).is_ok();
            let media_type = if is_text { "text/plain; charset=utf-8" } else { "application/octet-stream" };
            let mut response = Response::new(value.into());
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
            response
        }
        siblings => {
            let found = || FoundJson::new(&scope.keyspace.name, &key, siblings, &context, receipt);
            let body = found_body(&api.buffers, siblings, found)?;
            // Boxed, so that it does not enlarge the future of every get.
            let response = Box::pin(body.into_response()).await;
            (StatusCode::MULTIPLE_CHOICES, response).into_response()
        }
    };
    add_version_headers(response.headers_mut(), context, revision);
    if let [ShownVersion { expires_at_ms: Some(at_ms), .. }] = versions.as_slice() {
        response.headers_mut().insert(&EXPIRES_AT, HeaderValue::from(*at_ms));
    }
    Ok(response)
}

/// Read a key as a document
///
/// The response has the same status and shape whether the key is absent, has one value, or has siblings.
// A route of its own, and not a parameter: a generated client decodes each status of a route as one type.
#[utoipa::path(
    get,
    path = "/v1/entry/{keyspace}/{key}",
    tag = "keys",
    params(KeyPath, RequestOptions),
    responses((status = 200, description = "The key's versions, if any, and its context.", body = FoundJson)),
)]
pub(super) async fn get_entry(call: ApiCall) -> Result<Response, Problem> {
    let key = call.key()?;
    let ApiCall { api, scope, query, .. } = call;
    query.finish()?;
    let GetReply { versions, context, receipt } = scope.get(&key).await?;
    let found = || FoundJson::new(&scope.keyspace.name, &key, &versions, &context, receipt);
    let body = found_body(&api.buffers, &versions, found)?;
    Ok(body.into_response().await)
}

/// Builds the document of a read, once the memory for its `versions` is reserved.
fn found_body(
    buffers: &Buffers,
    versions: &[ShownVersion],
    build: impl FnOnce() -> FoundJson,
) -> Result<JsonBody, Problem> {
    let mut writer = JsonWriter::new(buffers);
    writer.reserve(value_bytes(versions))?;
    writer.text.push(build());
    writer.finish()
}

/// Write a key
///
/// The body is stored unchanged. Its `Content-Type` is ignored.
#[utoipa::path(
    put,
    path = "/v1/kv/{keyspace}/{key}",
    tag = "keys",
    params(
        KeyPath, RequestOptions, ExpiryOption, ExpiryHeader, ContextHeader, ConditionHeaders, IdempotencyHeader,
        AttemptOption, AttemptHeader,
    ),
    request_body(content = RawValue, content_type = "application/octet-stream"),
    responses(
        (status = 200, description = "The write met its consistency level.", body = WrittenJson),
        (status = 408, description = "The body arrived too slowly."),
        (status = 409, description = "The key has too many siblings."),
        (status = 412, description = "The condition does not hold."),
        (status = 413, description = "The value is too large."),
        (status = 504, description = "The write may or may not have been applied."),
    ),
)]
pub(super) async fn put_key(mut call: ApiCall) -> Result<Response, Problem> {
    let key = call.key()?;
    let guard = guard(&call)?;
    let idempotency_key = idempotency_key(&call, &guard)?;
    let expiry = RequestedExpiry::take(&mut call)?;
    // Neither header is stored, so readers would take a part or a compressed form for the value.
    if call.headers.contains_key(header::CONTENT_RANGE)
        || call.headers.get(header::CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity")
    {
        return Err(Problem::invalid(
            "Content-Range and Content-Encoding are not supported; send the whole value as it is to be stored",
        ));
    }
    let ApiCall { api, scope, query, body, .. } = call;
    query.finish()?;
    let put = async |value| {
        let expires_at_ms = expiry.at_ms(api.store.now_ms());
        write(&scope, &Write { key, body: VersionBody::Value(value), expires_at_ms, idempotency_key }, guard)
            .await
    };
    api.buffers.receive(body, api.store.config().value_bytes_max, put).await
}

/// Delete a key
///
/// Deleting a missing key succeeds.
#[utoipa::path(
    delete,
    path = "/v1/kv/{keyspace}/{key}",
    tag = "keys",
    params(KeyPath, RequestOptions, ContextHeader, ConditionHeaders, IdempotencyHeader, AttemptOption, AttemptHeader),
    responses(
        (status = 200, description = "The delete met its consistency level.", body = WrittenJson),
        (status = 409, description = "The key has too many siblings."),
        (status = 412, description = "The condition does not hold."),
        (status = 504, description = "The delete may or may not have been applied."),
    ),
)]
pub(super) async fn delete_key(call: ApiCall) -> Result<Response, Problem> {
    let key = call.key()?;
    let guard = guard(&call)?;
    let idempotency_key = idempotency_key(&call, &guard)?;
    call.query.finish()?;
    let delete = Write { key, body: VersionBody::Tombstone, expires_at_ms: None, idempotency_key };
    write(&call.scope, &delete, guard).await
}

async fn write(scope: &Scope, write: &Write, guard: Guard) -> Result<Response, Problem> {
    let executed = match guard {
        Guard::Absent => scope.put_if(write, Condition::Absent).await?,
        Guard::Matching(tags) => write_if_matching(scope, write, &tags).await?,
        Guard::Context(context) => {
            let PutReply { context, receipt } = scope.put(write, &context).await?;
            let revision = RevisionToken::peek(&context).and_then(|token| token.0);
            return Ok(written(context, revision, receipt));
        }
    };
    let ExecuteReply { replies, replicas, durable, fallbacks, ring_version } = executed;
    let receipt = PutReceipt { replicas, durable, fallbacks, step: ring_version, level: Level::Quorum };
    match replies.as_slice() {
        [Reply::Written { revision }] => Ok(written(String::new(), Some(*revision), receipt)),
        [Reply::Deleted { .. }] => Ok(written(String::new(), None, receipt)),
        [Reply::ConditionFailed { current }] => Err(Problem::condition_failed(*current)),
        _ => Err(StoreError::Unknown("the coordinator sent an unexpected reply".to_owned()).into()),
    }
}

/// A condition names one revision, so the write is repeated while the key turns out to have another listed
/// one. Revisions only increase, so each is tried at most once.
async fn write_if_matching(scope: &Scope, write: &Write, tags: &Tags) -> Result<ExecuteReply, StoreError> {
    let mut condition = tags.first_condition();
    loop {
        let executed = scope.put_if(write, condition).await?;
        match executed.replies.as_slice() {
            [Reply::ConditionFailed { current: Some(current) }] if tags.matches(*current) => {
                condition = Condition::Revision(*current);
            }
            _ => return Ok(executed),
        }
    }
}

fn written(context: String, revision: Option<Revision>, receipt: PutReceipt) -> Response {
    let document = WrittenJson::new(context.clone(), revision.map(|revision| revision.0), receipt, None);
    let mut response = Json(document).into_response();
    add_version_headers(response.headers_mut(), context, revision);
    response
}

fn add_version_headers(headers: &mut HeaderMap, context: String, revision: Option<Revision>) {
    if !context.is_empty()
        && let Ok(context) = HeaderValue::try_from(context)
    {
        headers.insert(&CONTEXT, context);
    }
    if let Some(Ok(tag)) = revision.map(|revision| HeaderValue::try_from(etag(revision))) {
        headers.insert(header::ETAG, tag);
    }
}

fn guard(call: &ApiCall) -> Result<Guard, Problem> {
    let context = single_header(&call.headers, &CONTEXT)?;
    Ok(match (context, tags(call, &header::IF_MATCH)?, tags(call, &header::IF_NONE_MATCH)?) {
        (context, None, None) => Guard::Context(parse_context("Anser-Context", context)?),
        (None, Some(required), None) => Guard::Matching(required),
        (None, None, Some(excluded)) if excluded.is_any() => Guard::Absent,
        (None, None, Some(_)) => return Err(Problem::invalid("If-None-Match: a write accepts only *")),
        _ => return Err(Problem::invalid("send only one of Anser-Context, If-Match and If-None-Match")),
    })
}

/// Parses the context of a write, from the header or field `name`.
pub(super) fn parse_context(name: &str, text: Option<&str>) -> Result<ContextArg, Problem> {
    match text {
        None => Ok(ContextArg::Blind),
        Some("none") => Ok(ContextArg::Sibling),
        Some(token) if token.is_empty() || replace::read_token(token).is_some() => {
            let detail = format!("{name}: expected the context of an earlier response, or none");
            Err(Problem::new(Cause::BadContext, detail))
        }
        Some(token) => Ok(ContextArg::Token(token.to_owned())),
    }
}

/// The result includes the whole `If-Match`, of which the store sees one revision at a time.
fn idempotency_key(call: &ApiCall, guard: &Guard) -> Result<Option<Bytes>, Problem> {
    let tags = if let Guard::Matching(tags) = guard { tags.text() } else { "" };
    Ok(idempotency_header(&call.headers)?.map(|key| format!("{key}\n{tags}").into()))
}

/// Parses `Idempotency-Key`. The quotes of a structured field are optional.
pub(super) fn idempotency_header(headers: &HeaderMap) -> Result<Option<&str>, Problem> {
    let Some(text) = single_header(headers, &IDEMPOTENCY_KEY)? else { return Ok(None) };
    let key = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
    if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) {
        return Err(Problem::invalid(format!(
            "Idempotency-Key: expected 1 to {IDEMPOTENCY_KEY_BYTES_MAX} characters, such as a UUID"
        )));
    }
    Ok(Some(key))
}

/// Parses a conditional header, which only a linearizable keyspace allows.
fn tags(call: &ApiCall, name: &HeaderName) -> Result<Option<Tags>, Problem> {
    let keyspace = &call.scope.keyspace;
    if call.headers.contains_key(name) && !keyspace.is_linearizable {
        let detail = format!(
            "{name} needs a linearizable keyspace, unlike {}; send Anser-Context instead, or create one with \
             `anser keyspace create NAME --mode linearizable`",
            keyspace.name
        );
        return Err(Problem::new(Cause::NotLinearizable, detail));
    }
    Tags::parse(&call.headers, name)
}
