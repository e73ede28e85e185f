//! Reads the headers of a request.

use super::problem::Problem;
use axum::http::{HeaderMap, HeaderName};

pub(super) static IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The value of a header that may appear once.
pub(super) fn single_header<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> Result<Option<&'a str>, Problem> {
    let mut values = headers.get_all(name).into_iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_none()
        && let Ok(text) = value.to_str()
    {
        return Ok(Some(text));
    }
    Err(Problem::invalid(format!("{name}: expected one header, in ASCII")))
}
