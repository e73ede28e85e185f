//! The parts of the OpenAPI description that several routes share: parameters, errors and logins.
#![expect(dead_code, reason = "these types only describe the parameters, which `query` parses as bytes")]

use super::problem::MEDIA_TYPE;
use utoipa::openapi::path::Operation;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{Content, OpenApi, Ref, RefOr, Required, Response};
use utoipa::{IntoParams, ToSchema};

/// The errors that every route of a keyspace can return.
const COMMON_ERRORS: [(&str, &str); 6] = [
    ("400", "The input is invalid, or the keyspace does not exist. Nothing changed."),
    ("401", "A login is required, or has failed."),
    ("403", "The caller lacks a grant, or the request comes from a foreign web page."),
    ("404", "There is no such route."),
    ("500", "Data was lost, or Anser has a bug. Nothing changed."),
    ("503", "The request was not applied. Repeat it after `Retry-After`."),
];

/// Any bytes.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
pub(super) struct RawValue(Vec<u8>);

#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct KeyspacePath {
    #[param(pattern = "^[a-z0-9_-]{1,64}$", example = "default")]
    keyspace: String,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct KeyPath {
    #[param(pattern = "^[a-z0-9_-]{1,64}$", example = "default")]
    keyspace: String,
    /// Up to 16 KiB of any bytes, percent-encoded. It may contain slashes.
    #[param(min_length = 1, example = "greeting")]
    key: String,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct RequestOptions {
    /// The consistency level, by name or as a number of replicas. The default is the keyspace's.
    #[param(pattern = "^(one|two|three|quorum|all|local_one|local_quorum|each_quorum|[1-9][0-9]{0,2})$")]
    consistency: Option<String>,
    /// The time limit of each read or write, up to `5m`. The default is `2s`.
    #[param(pattern = r"^([0-9]+\.?[0-9]*|\.[0-9]+)(ms|s|m|h|d)$")]
    timeout: Option<String>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct ExpiryOption {
    /// The time after which the value expires, such as `30s`. The default is the keyspace's.
    #[param(pattern = r"^([0-9]+\.?[0-9]*|\.[0-9]+)(ms|s|m|h|d)$")]
    ttl: Option<String>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(super) struct ExpiryHeader {
    /// Instead of `ttl`: the Unix time in milliseconds at which the value expires, or `never`.
    #[param(rename = "Anser-Expires-At-Ms", nullable = false, pattern = r"^(never|\+?[0-9]{13,})$")]
    expires_at_ms: Option<String>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(super) struct ContextHeader {
    /// Supersedes only the versions that this causal context covers. `none` adds a sibling.
    #[param(rename = "Anser-Context", nullable = false)]
    context: Option<String>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(super) struct IdempotencyHeader {
    /// Identifies the write, such as by a UUID. In a linearizable keyspace, a repeat within 10 s and 128
    /// writes of the key gets the first result. In an available one, a repeat with `Anser-Context` adds no
    /// sibling.
    #[param(rename = "Idempotency-Key", nullable = false, min_length = 1)]
    idempotency_key: Option<String>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(super) struct BatchIdempotencyHeader {
    /// Identifies the batch, such as by a UUID. If it is repeated with the same body, each write is
    /// recognized like a single one. An atomic batch refuses this header.
    #[param(rename = "Idempotency-Key", nullable = false, min_length = 1)]
    idempotency_key: Option<String>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct AttemptOption {
    /// With `Idempotency-Key` and `Anser-First-Sent-At-Ms`: `first`, or `repeat` after an unknown outcome. A
    /// linearizable keyspace then applies at most one of the attempts. If a key may have forgotten another
    /// attempt, the write gets status 504.
    #[param(pattern = "^(first|repeat)$")]
    attempt: Option<String>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(super) struct AttemptHeader {
    /// With `attempt`: when the first attempt was sent, in Unix milliseconds by the nodes' clock.
    #[param(rename = "Anser-First-Sent-At-Ms", nullable = false)]
    first_sent_at_ms: Option<u64>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(super) struct ConditionHeaders {
    /// In a linearizable keyspace: the ETags of which the key must have one, or `*` if it must exist.
    #[param(rename = "If-Match", nullable = false)]
    if_match: Option<String>,
    /// In a linearizable keyspace: `*` if the key must not exist. A read also accepts ETags.
    #[param(rename = "If-None-Match", nullable = false)]
    if_none_match: Option<String>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct PageOptions {
    /// Most keys to return.
    #[param(minimum = 1, maximum = 10000, default = 1000)]
    limit: Option<u32>,
    /// The cursor of the previous page. Repeat the other parameters with it.
    cursor: Option<String>,
    /// Whether to return the values.
    values: Option<bool>,
    /// The group to list, without braces. Needs a grouped keyspace.
    #[param(pattern = "^[^}]*$")]
    group: Option<String>,
    /// Whether to list the group in descending order.
    reverse: Option<bool>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct RangeBounds {
    /// The start of the keys or, with `group`, of the rest of each key after the group.
    prefix: Option<String>,
    /// With `group`: the inclusive lower bound of that rest.
    from: Option<String>,
    /// With `group`: the exclusive upper bound of that rest.
    to: Option<String>,
}

/// Adds the logins, and the common errors of every operation.
pub(super) fn complete(mut description: OpenApi) -> OpenApi {
    let components = description.components.get_or_insert_default();
    components.add_security_scheme("password", SecurityScheme::Http(Http::new(HttpAuthScheme::Basic)));
    for path in description.paths.paths.values_mut() {
        [&mut path.get, &mut path.put, &mut path.post, &mut path.delete]
            .into_iter()
            .flatten()
            .for_each(add_errors);
        // A missing body is the empty value. Not a nullable schema, which generators do not take for bytes.
        if let Some(RefOr::T(body)) = path.put.as_mut().and_then(|put| put.request_body.as_mut()) {
            body.required = Some(Required::False);
        }
    }
    description
}

fn add_errors(operation: &mut Operation) {
    let responses = &mut operation.responses.responses;
    for (status, meaning) in COMMON_ERRORS {
        responses.entry(status.to_owned()).or_insert_with(|| Response::new(meaning).into());
    }
    for (_, response) in responses.iter_mut().filter(|(status, _)| status.starts_with(['4', '5'])) {
        if let RefOr::T(response) = response {
            response
                .content
                .insert(MEDIA_TYPE.to_owned(), Content::new(Some(Ref::from_schema_name("Problem"))).into());
        }
    }
}
