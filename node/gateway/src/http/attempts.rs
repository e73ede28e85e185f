//! The parameter and the header with which a client marks the attempts of one write.
//!
//! The mark is a parameter, since a node before 0.7.0 refuses an unknown one. It would ignore a header, and
//! could then apply the write twice. The time is a header, which a client can add once its connection is
//! open.

use super::headers::{IDEMPOTENCY_KEY, single_header};
use super::problem::Problem;
use super::query::Query;
use crate::store::{DatedAttempt, Keyspace};
use axum::http::{HeaderMap, HeaderName};

static FIRST_SENT_AT: HeaderName = HeaderName::from_static("anser-first-sent-at-ms");

/// The attempt of a request that has arrived at `arrived_ms`. An available keyspace needs none.
pub(super) fn attempt_of(
    query: &mut Query,
    headers: &HeaderMap,
    keyspace: &Keyspace,
    arrived_ms: u64,
) -> Result<Option<DatedAttempt>, Problem> {
    let is_repeat = query.parsed("attempt", |text| match text {
        "first" => Ok(false),
        "repeat" => Ok(true),
        _ => Err("expected first or repeat"),
    })?;
    let time = single_header(headers, &FIRST_SENT_AT)?;
    if is_repeat.is_none() && time.is_none() {
        return Ok(None);
    }
    let (Some(is_repeat), Some(time), true) = (is_repeat, time, headers.contains_key(&IDEMPOTENCY_KEY))
    else {
        return Err(Problem::invalid("send `attempt`, Anser-First-Sent-At-Ms and Idempotency-Key together"));
    };
    let Ok(first_sent_ms) = time.parse() else {
        return Err(Problem::invalid("Anser-First-Sent-At-Ms: expected a Unix time in milliseconds"));
    };
    if !keyspace.is_linearizable {
        return Ok(None);
    }
    let attempt = DatedAttempt { is_repeat, first_sent_ms };
    if !attempt.fits_arrival(arrived_ms) {
        return Err(Problem::wrong_time(arrived_ms, is_repeat));
    }
    Ok(Some(attempt))
}
